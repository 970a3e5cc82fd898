//! Schemas from a registry.

use crate::{assert_refused, recorded, recorded_values};
use axum::http::{HeaderMap, StatusCode, Uri};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::net::TcpListener;
use weir_schemas::{Registry, RegistryOptions, schema_id};

/// Serves subjects below `/api`, to `ann:p@ss` and the token `secret`. Returns its address, and the
/// number of its calls.
async fn serve(subjects: Value) -> (String, Arc<AtomicUsize>) {
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = calls.clone();
    let answer = move |uri: Uri, headers: HeaderMap| {
        counter.fetch_add(1, Ordering::Relaxed);
        std::future::ready(match headers.get("authorization").map(|value| value.as_bytes()) {
            Some(b"Basic YW5uOnBAc3M=" | b"Bearer secret") => {
                find(&subjects, uri.path()).map(Value::to_string).ok_or(StatusCode::NOT_FOUND)
            }
            _ => Err(StatusCode::UNAUTHORIZED),
        })
    };

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("{}/api/", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(answer)).into_future());
    (address, calls)
}

fn find<'a>(subjects: &'a Value, path: &str) -> Option<&'a Value> {
    match Vec::from_iter(path.strip_prefix("/api/")?.split('/'))[..] {
        ["schemas", "ids", id] => {
            subjects.as_object()?.values().find(|stored| stored["id"].as_u64() == id.parse().ok())
        }
        ["subjects", name, "versions", "1" | "latest"] => subjects.get(name.replace("%2F", "/")),
        _ => None,
    }
}

fn client(address: &str) -> Registry {
    let url = format!("http://ann:p%40ss@{address}");
    Registry::new(RegistryOptions { url, ..Default::default() }).unwrap()
}

async fn decode(registry: &Registry, bytes: &[u8]) -> anyhow::Result<String> {
    registry.load(schema_id(bytes).unwrap()).await;
    registry.decode(bytes)
}

#[tokio::test]
async fn values_have_the_same_bytes_as_with_confluents_serializers() {
    let (address, _) = serve(recorded()["subjects"].take()).await;
    let registry = client(&address);

    for (subject, json, bytes) in recorded_values() {
        assert_eq!(decode(&registry, &bytes).await.unwrap(), json);
        let codec = registry.codec(&subject).await.unwrap();
        assert_eq!(codec.encode(json.as_bytes()).unwrap(), bytes, "{subject}");
    }
    assert_refused(registry.codec("protobuf-value").await, "#shop.Order, #shop.Refund");
    assert_refused(registry.codec("protobuf-value#Customer").await, "only imports shop.Customer");
}

#[tokio::test]
async fn a_damaged_value_is_refused_or_becomes_valid_json() {
    let (address, _) = serve(recorded()["subjects"].take()).await;
    let registry = client(&address);

    for (_, _, bytes) in recorded_values() {
        decode(&registry, &bytes).await.unwrap();
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            for json in [&flipped[..], &bytes[..bit / 8]].iter().flat_map(|b| registry.decode(b)) {
                assert!(serde_json::from_str::<Value>(&json).is_ok(), "{json}");
            }
        }
    }
}

#[tokio::test]
async fn a_schema_is_fetched_once_and_a_missing_one_is_named() {
    let (address, calls) = serve(json!({"a": {"id": 1, "schema": "\"int\""}})).await;
    let registry = client(&address);

    for _ in 0..3 {
        assert_eq!(decode(&registry, &[0, 0, 0, 0, 1, 14]).await.unwrap(), "7");
    }
    assert_eq!(calls.load(Ordering::Relaxed), 1);
    assert_refused(decode(&registry, &[0, 0, 0, 0, 9]).await, "schema 9: the registry does not");
    assert_refused(registry.codec("b").await, "subject b: the registry does not have it");
}

#[tokio::test]
async fn a_cycle_of_references_is_refused() {
    let references = json!([{"name": "a.proto", "subject": "a", "version": 1}]);
    let schema = "import 'a.proto';";
    let stored =
        json!({"id": 1, "schemaType": "PROTOBUF", "schema": schema, "references": references});
    let (address, _) = serve(json!({"a": stored})).await;
    assert_refused(client(&address).codec("a").await, "a.proto -> a.proto");
}

#[tokio::test]
async fn credentials_are_read_from_a_file() {
    let (address, _) = serve(recorded()["subjects"].take()).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let call = async |credentials: &str| {
        std::fs::write(&file, credentials).unwrap();
        let options = RegistryOptions {
            url: format!("http://{address}"),
            credentials_file: Some(file.path().to_owned()),
            ..Default::default()
        };
        Registry::new(options)?.codec("avro-value").await
    };

    call("\u{feff}ann:p@ss\r\n").await.unwrap();
    call("secret\n").await.unwrap();
    assert_refused(call("ann:wrong").await, "401 Unauthorized; check");
    assert_refused(call("\n").await, "write one line");
}

#[tokio::test]
async fn an_unreachable_registry_is_reported_without_its_credentials() {
    let refusing = tokio::net::TcpSocket::new_v4().unwrap();
    refusing.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let registry = client(&refusing.local_addr().unwrap().to_string());

    let error = format!("{:#}", decode(&registry, &[0, 0, 0, 0, 1]).await.unwrap_err());
    assert!(error.contains("the registry is unreachable") && !error.contains("ann:"), "{error}");
}
