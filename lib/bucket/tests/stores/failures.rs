//! Wrong settings, wrong addresses and outages.

use super::*;
use std::collections::HashSet;

const BUCKETS: [&str; 3] = ["s3://backups", "gs://backups", "az://backups"];

#[test]
fn a_wrong_setting_is_named_without_its_value() {
    let damaged_key =
        r#"{"private_key": "-----BEGIN secret\n", "private_key_id": "1", "client_email": "a"}"#;
    for (name, value, words) in [
        ("GOOGLE_BASE_URL", "secret:9000", "must be a URL"),
        ("GOOGLE_BEARER_TOKEN", "secret\n", "line break"),
        ("GOOGLE_SERVICE_ACCOUNT_KEY", r#""a quoted secret""#, "JSON key"),
        ("GOOGLE_SERVICE_ACCOUNT_KEY", damaged_key, "JSON key"),
        ("GOOGLE_APPLICATION_CREDENTIALS", damaged_key, "cannot read"),
        ("GOOGLE_APPLICATION_CREDENTIALS", "Cargo.toml", "JSON key"),
        ("GCE_METADATA_HOST", "", "HOST:PORT"),
        ("AZURE_STORAGE_ACCOUNT", "", "no storage account"),
        ("AZURE_STORAGE_ACCOUNT", "secret==", "only letters"),
        ("AZURE_STORAGE_KEY", "secret!", "Base64"),
        ("AZURE_STORAGE_ENDPOINT", "http://127.0.0.1/?sig=secret", "without a query"),
        ("AZURE_STORAGE_SAS_TOKEN", "http://127.0.0.1/?sv=1&sig=secret", "only the query"),
        ("AZURE_STORAGE_CONNECTION_STRING", "secret", "needs AccountKey"),
        ("AZURE_STORAGE_CONNECTION_STRING", "AccountKey=secretAA", "needs AccountName"),
        ("AZURE_CLIENT_SECRET", "secret", "AZURE_TENANT_ID"),
        ("AZURE_TENANT_ID", "a secret", "only letters"),
    ] {
        // Opening a bucket makes no request.
        let url = if name.starts_with("AZURE") { "az://backups" } else { "gs://backups" };
        let opened = open(url, &[("AZURE_STORAGE_ACCOUNT", "weir"), (name, value)]);

        let error = format!("{:#}", opened.err().expect(name));
        assert!(error.contains(name) && error.contains(words), "{name}: {error}");
        assert!(!error.contains("secret"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_that_refuses_or_is_silent_is_given_up_before_anything_is_uploaded() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let refusing = tokio::net::TcpSocket::new_v4().unwrap();
    refusing.bind(([127, 0, 0, 1], 0).into()).unwrap();

    let mut cases = tokio::task::JoinSet::new();
    for (address, words) in [
        (silent.local_addr().unwrap(), "has not answered within 15 s"),
        (refusing.local_addr().unwrap(), "Connection refused"),
    ] {
        for url in BUCKETS {
            let bucket = bucket_at(url, &format!("http://{address}"));
            cases.spawn(async move {
                assert_fails(Upload::begin(bucket, "key").await, FailureKind::Unanswered, words);
            });
        }
    }
    cases.join_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_shows_neither_the_password_of_the_endpoint_nor_a_repeated_token() {
    let body =
        "<Error><Code>Denied</Code><Message>No\nId: 1</Message><Token>secret</Token></Error>";
    let store = MockHttp::start(move |_| response(403, body)).await;

    for url in BUCKETS {
        let bucket = bucket_at(url, &store.url.replace("//", "//user:secret@"));
        let words = "/backups/key: 403 Forbidden: Denied: No";
        assert_fails(write(&bucket, "key", b"1").await, FailureKind::Forbidden, words);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_is_repeated_after_a_server_error() {
    let mut contents = Gcs::default();
    let mut seen = HashSet::new();
    let store = MockHttp::start(move |request| {
        let is_first = seen.insert((request.method().clone(), request.uri().to_string()));
        if is_first { response(503, "") } else { contents.answer(request) }
    })
    .await;

    let bucket = bucket_at("gs://backups", &store.url);
    write(&bucket, "key", b"1").await.unwrap();
    assert_eq!(read(&bucket, "key").unwrap(), b"1");
}
