//! The tests of `make backup`.

use super::*;
use weir_harness::s3::S3;
use weir_harness::setting;

const PARTITIONS: u32 = 6;

/// Starts a command of `weir` whose output does not matter.
fn in_background(cluster: &Cluster, args: &[&str]) -> Spawned {
    Spawned::new(cluster.weir().args(args).stdin(Stdio::null()).stdout(Stdio::null()))
}

/// Runs a command to its end, and returns its peak memory in MiB.
fn peak_mib(mut command: Spawned) -> f64 {
    let mut peak = 0f64;
    while command.runs() {
        peak = peak.max(command.process().peak_mib());
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    assert!(command.output().status.success());
    peak
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "copies BACKUP_MIB (1024) of records: make backup"]
async fn a_backup_under_load_is_restored_with_equal_offsets_and_records() {
    let mib = setting("BACKUP_MIB", 1_024);
    let (from, source) = start_with_partitions(3, PARTITIONS).await;
    make_subscription(&source, "s", "t", v1::SubscriptionMode::Shared).await;
    let produce = ["bench", "produce", "--topic", "t", "--size", "1024", "--records"];
    publish_mib(&from, mib);
    let before = bounds(&source, "t", 0).await.1;
    good(&from, &["subscription", "seek", "s", "--to", "latest"], "");
    let load = [
        in_background(&from, &[&produce[..], &["10000000", "--rate", "2000"]].concat()),
        in_background(&from, &["consume", "--subscription", "s"]),
    ];
    eventually("the load runs", async || bounds(&source, "t", 0).await.1 > before).await;
    let backup = file(&from, "full");
    let peak = peak_mib(in_background(&from, &["backup", &backup]));
    assert!(peak <= 100.0, "the backup took {peak} MiB");
    drop(load);

    let (to, copy) = empty(3);
    let peak = peak_mib(in_background(&to, &["restore", &backup]));
    assert!(peak <= 100.0, "the restore took {peak} MiB");
    let contents = json(&from, &["backup", "inspect", &backup]);
    assert!(contents["topics"][0]["records"].as_u64() > Some((mib as u64) << 10));
    for partition in 0..PARTITIONS {
        let end = contents["topics"][0]["partitions"][partition as usize]["end"].as_u64().unwrap();
        assert_eq!(bounds(&copy, "t", partition).await, (0, end));
        assert!(
            batches(&copy, "t", partition, end).await
                == batches(&source, "t", partition, end).await
        );
    }
    let positions = async |client: &Client| {
        let described = client.describe(&["t".to_owned()]).await.unwrap();
        let all: Vec<_> = described
            .iter()
            .filter_map(|p| Some((p.subscriptions.first()?.position, p.high_watermark)))
            .collect();
        (all.len() == PARTITIONS as usize).then_some(all)
    };
    let restored = eventually("all positions exist", async || positions(&copy).await).await;
    let original = eventually("all positions exist", async || positions(&source).await).await;
    for ((position, end), (later, _)) in restored.into_iter().zip(original) {
        assert!(0 < position && position <= end.min(later), "{position} of {end}, later {later}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SeaweedFS: make backup"]
async fn backups_are_written_to_s3_and_restored_from_there() {
    let s3 = S3::start("127.0.0.1");
    let with_s3 = |cluster: &Cluster, secret: &str, args: &[&str]| {
        let mut weir = weir_without_aws_settings(cluster);
        weir.envs(s3.variables()).env("AWS_SECRET_ACCESS_KEY", secret);
        let done = weir.args(args).args(["-o", "json"]).output().unwrap();
        serde_json::from_slice::<Value>(&done.stdout)
            .map_err(|_| String::from_utf8_lossy(&done.stderr).into_owned())
    };

    let (from, source) = source().await;
    // more than two parts of an upload
    publish_mib(&from, 48);
    let full = eventually("S3 takes a backup", async || {
        with_s3(&from, "secret", &["backup", "s3://backups/weir/"])
    })
    .await;
    let full = full["backup"].as_str().unwrap();
    publish(&source, "t", None).await.unwrap();
    let next = "s3://backups/next";
    assert_eq!(with_s3(&from, "secret", &["backup", next, "--since", full]).unwrap()["records"], 1);
    assert!(
        with_s3(&from, "secret", &["backup", "inspect", full]).unwrap()["bytes"].as_u64()
            > Some(32 << 20)
    );
    assert!(
        with_s3(&from, "wrong", &["backup", "s3://backups/refused"]).unwrap_err().contains("403")
    );

    assert!(
        with_s3(&from, "secret", &["backup", full, "--since", next])
            .unwrap_err()
            .contains("cannot replace")
    );

    let (to, copy) = empty(1);
    assert!(
        with_s3(&to, "secret", &["restore", "s3://backups/refused"])
            .unwrap_err()
            .contains("not found")
    );
    with_s3(&to, "secret", &["restore", full, next]).unwrap();
    assert_equal_logs(&source, &copy, "t", 1).await;
}
