//! What holds for a folder in every store.

use super::*;
use bytes::Bytes;
use std::time::Duration;
use weir_bucket::Folder;
use weir_harness::eventually;
use weir_harness::s3::S3;

fn folder(url: &str, variables: &[(&str, &str)]) -> Folder {
    let folder = Client::new(variables.iter().copied()).folder(&url.parse().unwrap());
    folder.unwrap().with_patience(Duration::from_secs(20))
}

fn folder_at(url: &str, endpoint: &str) -> Folder {
    folder(url, &variables_for(endpoint))
}

fn local_folder(path: &std::path::Path) -> Folder {
    folder(&format!("file://{}", path.display()), &[])
}

async fn create(folder: &Folder, key: &str, text: &str) -> Result<bool, Failure> {
    folder.create(key, vec![text.to_owned().into()]).await
}

async fn keys(folder: &Folder, prefix: &str) -> Vec<String> {
    Vec::from_iter(folder.list(prefix).await.unwrap().into_iter().map(|(key, _)| key))
}

async fn reads_and_creations_fail(folder: &Folder, kind: FailureKind, words: &str) {
    let (created, read, listed) =
        tokio::join!(create(folder, "a/b", "1"), folder.get("a/b", Some(0..1)), folder.list("a"));
    for outcome in [created.map(drop), read.map(drop), listed.map(drop)] {
        assert_fails(outcome.map_err(Into::into), kind, words);
    }
}

async fn all_requests_fail(folder: Folder, kind: FailureKind, words: &str) {
    let ((), deleted) =
        tokio::join!(reads_and_creations_fail(&folder, kind, words), folder.delete("a/b"));
    assert_fails(deleted.map_err(Into::into), kind, words);
}

/// `parent` is empty, and `folder` is its folder `archive`.
async fn objects_are_immutable(parent: Folder, folder: Folder) {
    let large = Bytes::from(vec![7; 5 << 20]);
    assert!(folder.create("large", vec![large.clone()]).await.unwrap());
    assert!(folder.get("large", None).await.unwrap() == Some(large));

    let key = "a/b/c d+ü%20";
    assert!(folder.create(key, vec!["01".into(), "234".into()]).await.unwrap());
    assert!(folder.create(key, vec!["0123".into(), "4".into()]).await.unwrap());
    for other in ["01235", "0123", "012345", ""] {
        assert!(!create(&folder, key, other).await.unwrap(), "{other}");
    }

    for (range, bytes) in
        [(1..3, "12"), (3..9, "34"), (0..u64::MAX, "01234"), (2..2, ""), (5..6, ""), (8..9, "")]
    {
        assert_eq!(
            folder.get(key, Some(range.clone())).await.unwrap().unwrap(),
            bytes,
            "{range:?}"
        );
    }
    assert!(folder.create("a/b/0/empty", Vec::new()).await.unwrap());
    for range in [None, Some(0..1), Some(0..0)] {
        assert_eq!(folder.get("a/b/0/empty", range.clone()).await.unwrap().unwrap(), "");
        assert_eq!(folder.get("missing", range).await.unwrap(), None);
    }

    assert!(create(&folder, "a/bc/1", "1").await.unwrap());
    assert!(create(&parent, "archive2/1", "1").await.unwrap());
    assert_eq!(folder.list("a/b").await.unwrap(), [("a/b/0/empty".into(), 0), (key.into(), 5)]);
    assert_eq!(keys(&folder, "").await, ["a/b/0/empty", key, "a/bc/1", "large"]);
    assert_eq!(keys(&parent, "archive/a/bc").await, ["archive/a/bc/1"]);
    assert_eq!(folder.list("missing").await.unwrap(), []);

    for _ in 0..2 {
        folder.delete(key).await.unwrap();
        assert_eq!(folder.get(key, None).await.unwrap(), None);
    }
    assert_eq!(keys(&folder, "a/b").await, ["a/b/0/empty"]);

    for invalid in ["", "/", "../archive2/1", "a//b"] {
        let deleted = folder.delete(invalid).await.map_err(Into::into);
        assert_fails(deleted, FailureKind::Permanent, "not a valid key");
    }
    a_race_has_one_winner(&folder).await;
}

async fn a_race_has_one_winner(folder: &Folder) {
    let mut race = tokio::task::JoinSet::new();
    for text in ["1", "2", "3", "4"] {
        let folder = folder.clone();
        race.spawn(async move { create(&folder, "race/1", text).await.unwrap().then_some(text) });
    }

    let winners = Vec::from_iter(race.join_all().await.into_iter().flatten());
    assert_eq!(winners, [folder.get("race/1", None).await.unwrap().unwrap()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_in_a_local_folder_are_immutable() {
    let temporary = tempfile::tempdir().unwrap();
    let path = temporary.path().join("new");
    let folder = local_folder(&path.join("archive/"));

    assert_eq!(folder.list("").await.unwrap(), []);
    assert_eq!(folder.get("a/b", None).await.unwrap(), None);
    folder.delete("a/b").await.unwrap();
    assert!(!path.exists());

    objects_are_immutable(local_folder(&path), folder).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_of_the_file_system_names_the_path() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = local_folder(temporary.path());
    assert!(create(&folder, "a/file", "1").await.unwrap());

    let file = temporary.path().join("a/file");
    all_requests_fail(local_folder(&file), FailureKind::Permanent, file.to_str().unwrap()).await;
    let created = create(&folder, "a", "1").await.map_err(Into::into);
    assert_fails(created, FailureKind::Permanent, "/a: is a directory");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SeaweedFS: make backup"]
async fn objects_in_an_s3_folder_are_immutable() {
    let store = S3::start("127.0.0.1");
    let mut variables = Vec::from_iter(store.variables());
    let parent = folder("s3://backups", &variables);
    eventually("SeaweedFS starts", async || create(&parent, "first", "1").await.ok()).await;

    objects_are_immutable(parent, folder("s3://backups/archive/", &variables)).await;

    // SeaweedFS would create the bucket with its first object.
    let missing = folder("s3://missing", &variables);
    assert_eq!(missing.get("a", None).await.unwrap_err().kind, FailureKind::NoBucket);
    assert_eq!(missing.list("a").await.unwrap_err().kind, FailureKind::NoBucket);

    variables.push(("AWS_SECRET_ACCESS_KEY", "wrong-secret"));
    all_requests_fail(folder("s3://backups", &variables), FailureKind::Forbidden, "403").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_in_a_gcs_folder_are_immutable() {
    let store = Gcs::start().await;
    let at = |url| folder_at(url, &store.url);
    objects_are_immutable(at("gs://backups"), at("gs://backups/archive")).await;

    all_requests_fail(at("gs://missing"), FailureKind::NoBucket, "create the bucket").await;
    let variables = [("GOOGLE_BASE_URL", &*store.url), ("GOOGLE_BEARER_TOKEN", "wrong-secret")];
    let refused = folder("gs://backups", &variables);
    all_requests_fail(refused, FailureKind::Unauthenticated, "401").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Azurite: make backup"]
async fn objects_in_an_azure_folder_are_immutable() {
    let store = Azurite::start();
    let at = |url| folder_at(url, &store.endpoint);
    objects_are_immutable(at("az://backups/"), at("az://backups/archive")).await;

    let missing = at("az://missing");
    reads_and_creations_fail(&missing, FailureKind::NoBucket, "create the container").await;
    let mut variables = store.variables().to_vec();
    variables.push(("AZURE_STORAGE_KEY", "secretAA"));
    all_requests_fail(folder("az://backups", &variables), FailureKind::Forbidden, "403").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_creation_outlasts_a_conflict_without_an_object_and_a_lost_response() {
    let mut contents = Gcs::default();
    let mut puts = 0;
    let store = MockHttp::start(move |request| {
        puts += u32::from(request.method() == "PUT");
        match (request.method().as_str(), puts) {
            ("PUT", 1) => response(409, ""),
            ("PUT", 2) => {
                contents.answer(request);
                response(503, "")
            }
            _ => contents.answer(request),
        }
    })
    .await;

    let folder = folder_at("gs://backups", &store.url);
    assert!(create(&folder, "key", "1").await.unwrap());
    assert_eq!(folder.get("key", None).await.unwrap().unwrap(), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn patience_ends_the_requests_to_a_silent_or_failing_store() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = format!("http://{}", listener.local_addr().unwrap());
    let failing = MockHttp::start(|_| response(503, "")).await;

    let mut cases = tokio::task::JoinSet::new();
    for url in ["s3://backups", "gs://backups", "az://backups"] {
        let at = |endpoint| folder_at(url, endpoint).with_patience(Duration::from_secs(3));
        cases.spawn(all_requests_fail(at(&failing.url), FailureKind::Transient, "503"));
        cases.spawn(all_requests_fail(at(&silent), FailureKind::Unanswered, "within 3 s"));

        let folder = at(&silent);
        cases.spawn(async move {
            let created = folder.create("large", vec![vec![0; 5 << 20].into()]).await;
            assert_fails(created.map_err(Into::into), FailureKind::Unanswered, "within 3 s");
        });
    }
    cases.join_all().await;
}

#[test]
fn a_url_needs_no_key_and_is_shown_without_credentials() {
    for (text, shown) in [
        ("s3://b", "s3://b/"),
        ("s3://b/k?X-Amz-Signature=secret", "s3://b/k"),
        ("file:///a%23b", "file:///a%23b"),
    ] {
        assert_eq!(text.parse::<Url>().unwrap().to_string(), shown);
    }
    assert!("s3://id:secret@b".parse::<Url>().is_err());
}
