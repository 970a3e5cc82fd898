//! Each kind of credentials of GCS and Azure. `tests/system/backup/clouds.rs` has Google's metadata
//! server, whose address only the environment of a process can set.

use super::*;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use serde_json::json;
use weir_harness::{Need, requires};

/// Starts a store without objects, which refuses all but some tokens.
async fn empty_store(accepts: impl Fn(&str) -> bool + Send + 'static) -> MockHttp {
    MockHttp::start(move |request| {
        let token = header(request, "authorization").and_then(|text| text.strip_prefix("Bearer "));
        response(if token.is_some_and(&accepts) { 404 } else { 401 }, "")
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn gcs_tells_a_wrong_token_from_missing_rights() {
    let store = Gcs::start().await;
    for (token, kind, words) in [
        ("wrong-secret", FailureKind::Unauthenticated, "401 Unauthorized"),
        (gcs::READ_ONLY_TOKEN, FailureKind::Forbidden, "AccessDenied; grant a role"),
    ] {
        let variables = [("GOOGLE_BASE_URL", &*store.url), ("GOOGLE_BEARER_TOKEN", token)];
        let bucket = open("gs://backups", &variables).unwrap();
        assert_fails(write(&bucket, "key", b"1").await, kind, words);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs OpenSSL: make backup"]
async fn the_key_of_a_google_service_account_signs_its_tokens() {
    requires(Need::Program("openssl"));
    let folder = tempfile::tempdir().unwrap();
    let openssl = |line: &str| {
        let mut command = std::process::Command::new("openssl");
        command.args(line.split(' ')).current_dir(&folder).output().unwrap().stdout
    };
    openssl("genpkey -algorithm RSA -out key.pem");
    let public_key = openssl("rsa -in key.pem -RSAPublicKey_out -outform DER");
    let public_key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, public_key);
    let store = empty_store(move |token| {
        let (message, signature) = token.rsplit_once('.').unwrap();
        let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).unwrap();
        public_key.verify(message.as_bytes(), &signature).is_ok()
    })
    .await;

    let private_key = std::fs::read_to_string(folder.path().join("key.pem")).unwrap();
    let key = json!({"type": "service_account", "private_key": private_key,
        "private_key_id": "1", "client_email": "weir@example.com"});
    let key = format!("{key:#}\n");
    let file = folder.path().join("key.json");
    std::fs::write(&file, &key).unwrap();

    for variable in [
        ("GOOGLE_SERVICE_ACCOUNT_KEY", &*key),
        ("GOOGLE_APPLICATION_CREDENTIALS", file.to_str().unwrap()),
    ] {
        let bucket = open("gs://backups", &[("GOOGLE_BASE_URL", &store.url), variable]).unwrap();
        assert_fails(read(&bucket, "key"), FailureKind::NotFound, "404");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Azurite: make backup"]
async fn azure_takes_keys_and_signatures_and_refuses_wrong_ones() {
    let store = Azurite::start();
    let connect = |credentials: &str| {
        let text = format!("BlobEndpoint={}/;{credentials}", store.endpoint);
        open("az://backups", &[("AZURE_STORAGE_CONNECTION_STRING", &text)]).unwrap()
    };
    let with_key = |key| connect(&format!("AccountName={};AccountKey={key}", azurite::ACCOUNT));
    let reader = connect(&format!("SharedAccessSignature={}", azurite::signature("r")));
    let token = format!("?{}", azurite::signature("w"));
    let variables =
        [("AZURE_STORAGE_ENDPOINT", &*store.endpoint), ("AZURE_STORAGE_SAS_TOKEN", &token)];
    let writer = open("az://backups", &variables).unwrap();

    write(&writer, "key", b"1").await.unwrap();
    assert_eq!(read(&reader, "key").unwrap(), b"1");
    assert_eq!(read(&with_key(azurite::KEY), "key").unwrap(), b"1");

    assert_fails(read(&writer, "key"), FailureKind::Forbidden, "403");
    for refused in [reader, with_key("secretAA")] {
        assert_fails(write(&refused, "key", b"2").await, FailureKind::Forbidden, "check the key");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_identity_in_azure_is_exchanged_for_a_token() {
    let store = empty_store(|token| token == "issued-secret").await;
    let issuer = MockHttp::start(|request| {
        let form = str::from_utf8(request.body()).unwrap();
        let is_known = match request.uri().path() {
            "/tenant/oauth2/v2.0/token" => {
                form.contains("client_secret=app-secret") || form.contains("assertion=pod-secret")
            }
            path => path == "/machine",
        };
        if !is_known {
            let refusal = json!({"error": "invalid_client", "error_description": "No\r\nId: 1"});
            return response(403, refusal.to_string());
        }
        let token = json!({"access_token": "issued-secret", "expires_in": 3600, "expires_on": "4102444800"});
        response(200, token.to_string())
    })
    .await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "pod-secret").unwrap();

    let read_with = |name: &str, value: &str| {
        let variables = [
            ("AZURE_STORAGE_ENDPOINT", &*store.url),
            ("AZURE_AUTHORITY_HOST", &format!("{}/", issuer.url)),
            ("IDENTITY_ENDPOINT", &format!("{}/no-machine", issuer.url)),
            ("AZURE_TENANT_ID", "tenant"),
            ("AZURE_CLIENT_ID", "client"),
            (name, value),
        ];
        read(&open("az://backups", &variables).unwrap(), "key")
    };
    for (name, value) in [
        ("AZURE_CLIENT_SECRET", "app-secret"),
        ("AZURE_FEDERATED_TOKEN_FILE", file.path().to_str().unwrap()),
        ("IDENTITY_ENDPOINT", &format!("{}/machine", issuer.url)),
    ] {
        assert_fails(read_with(name, value), FailureKind::NotFound, "404");
    }

    // The issuer's 403 says nothing about the rights to an object.
    let refused = read_with("AZURE_CLIENT_SECRET", "wrong-secret");
    assert_fails(refused, FailureKind::Unauthenticated, "403 Forbidden: invalid_client: No; check");
    let unread = read_with("AZURE_FEDERATED_TOKEN_FILE", "missing");
    assert_fails(unread, FailureKind::Unauthenticated, "cannot get a token");
}
