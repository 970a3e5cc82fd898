//! Which users of the machine can read a broker's data.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use weir_broker::data_dir::{database, is_public};
use weir_harness::broker_config;

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}

async fn run_in(data: &Path) {
    let running = crate::node::begin(broker_config(data, &[])).await.unwrap();
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_data_folder_is_private() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("weir/b1");
    run_in(&data).await;
    assert_eq!(mode(&data), 0o700);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_store_is_private_in_an_existing_folder_and_keeps_the_group_of_a_volume() {
    for (given, is_shared) in [(0o755, false), (0o2775, true)] {
        let data = tempfile::tempdir().unwrap();
        std::fs::set_permissions(&data, Permissions::from_mode(given)).unwrap();
        run_in(data.path()).await;
        assert_eq!(mode(data.path()), given & 0o777);
        // the umask may remove further bits
        let probe = data.path().join("probe");
        std::fs::create_dir(&probe).unwrap();
        let allowed = if is_shared { 0o770 } else { 0o700 };
        assert_eq!(mode(&database(data.path())), mode(&probe) & allowed);
        assert!(!is_public(data.path()));
        std::fs::set_permissions(database(data.path()), Permissions::from_mode(0o755)).unwrap();
        assert_eq!(is_public(data.path()), !is_shared);
    }
}
