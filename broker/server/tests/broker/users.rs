//! A broker under an arbitrary user id, as on OpenShift: the user has no entry in the user
//! database, its group is 0, it has no home, and it may only write to the data folder, through
//! group 0.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use weir_harness::{Broker, Need, requires};

/// A user id from the range of a namespace on OpenShift.
const CHOSEN: u32 = 1_000_680_000;
/// Owner of the data folder, as in the image.
const USER: u32 = 65_532;

fn allow(path: &Path, mode: u32) {
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_runs_under_any_user_of_group_0_without_a_home() {
    requires(Need::Root);
    let folder = tempfile::tempdir().unwrap();
    let (path, data) = (folder.path().join("weir-broker"), folder.path().join("data"));
    // The program is copied to a place that this user may read. If this process wrote it, the child
    // of another test could inherit the open file, and the program could not be started meanwhile.
    let copied = Command::new("cp").arg(env!("CARGO_BIN_EXE_weir-broker")).arg(&path).status();
    assert!(copied.unwrap().success());
    std::fs::create_dir(&data).unwrap();
    let program = || {
        let mut program = Command::new(&path);
        program.env_clear().current_dir("/").uid(CHOSEN).gid(0);
        program
    };
    for path in [folder.path(), &path] {
        allow(path, 0o755);
    }
    chown(&data, Some(USER), Some(0)).unwrap();
    allow(&data, 0o775);
    Broker::start(program(), &data).await.stop();
    // a second start, with the files of the first
    Broker::start(program(), &data).await.stop();
    let owner = std::fs::metadata(data.join("db")).unwrap().uid();
    assert_eq!(owner, CHOSEN, "the broker did not run as the chosen user");
}
