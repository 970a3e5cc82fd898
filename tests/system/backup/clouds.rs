//! The commands with `gs://`, `az://` and `file://`. `lib/bucket/tests` tests the stores themselves.

use super::*;
use std::os::unix::fs::PermissionsExt as _;
use weir_harness::azurite::Azurite;
use weir_harness::gcs::{self, Gcs};
use weir_harness::mock_http::{MockHttp, header, response};

/// Restores a full backup and an increment from below `prefix`. The commands inherit no variable,
/// so they find no credentials of this machine.
async fn round_trip(prefix: &str, variables: &[(&str, &str)]) {
    let weir = |cluster: &Cluster, args: &[&str]| {
        let mut weir = cluster.weir();
        for (name, _) in std::env::vars().filter(|(name, _)| !name.starts_with("WEIR_")) {
            weir.env_remove(name);
        }
        weir.envs(variables.iter().copied()).args(args).args(["-o", "json"]);

        let done = weir.output().unwrap();
        serde_json::from_slice::<Value>(&done.stdout)
            .map_err(|_| String::from_utf8_lossy(&done.stderr).into_owned())
    };

    let (from, source) = source().await;
    let taken = weir(&from, &["backup", prefix]).unwrap();
    let full = taken["backup"].as_str().unwrap();
    publish(&source, "t", None).await.unwrap();
    let next = &format!("{prefix}next");
    weir(&from, &["backup", next, "--since", full]).unwrap();
    assert_eq!(weir(&from, &["backup", "inspect", next]).unwrap()["topics"][0]["records"], 1);

    let said = weir(&from, &["backup", full, "--since", next]).unwrap_err();
    assert!(said.contains("cannot replace the full backup"), "{said}");

    let (to, copy) = empty(1);
    weir(&to, &["restore", full, next]).unwrap();
    assert_equal_logs(&source, &copy, "t", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_are_restored_from_gcs_with_the_identity_of_a_pod() {
    let store = Gcs::start().await;
    let token = serde_json::json!({"access_token": gcs::TOKEN, "expires_in": 3600});
    let issuer = MockHttp::start(move |request| match header(request, "metadata-flavor") {
        Some("Google") => response(200, token.to_string()),
        _ => response(403, ""),
    })
    .await;

    // The client falls back from the host to the IP address, so both must name the mock.
    let host = issuer.url.trim_start_matches("http://");
    let variables =
        [("GOOGLE_BASE_URL", &*store.url), ("GCE_METADATA_HOST", host), ("GCE_METADATA_IP", host)];
    round_trip("gs://backups/weir/", &variables).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Azurite: make backup"]
async fn backups_are_restored_from_azure() {
    let store = Azurite::start();
    round_trip("az://backups/weir/", &store.variables()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_are_restored_from_file_urls_and_only_their_owner_can_read_them() {
    let folder = tempfile::tempdir().unwrap();
    round_trip(&format!("file://{}/", folder.path().display()), &[]).await;

    assert_eq!(folder.path().join("next").metadata().unwrap().permissions().mode() & 0o077, 0);
}
