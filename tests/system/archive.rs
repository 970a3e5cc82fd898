//! Brokers that upload their cluster to an archive.

use crate::cluster::archives::{
    Bucket, archiving, has_state, points_continue, small, status_shows, sum,
};
use crate::cluster::writer::{Writer, check};
use crate::cluster::{launch, make_topic, metadata_shows, refreshed};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::process::Command;
use weir_client::Client;
use weir_harness::s3::S3;
use weir_harness::{Builder, Cluster, eventually};
use weir_proto::v1::{ArchiveState, ArchiveStatus};

const SEGMENT_BYTES: &str = r#"weir_archive_uploaded_bytes_total{kind="segment"}"#;

async fn all_is_in_segments(cluster: &Cluster) {
    eventually("all records are in segments", async || {
        sum(cluster, "weir_archive_stored_bytes").await > 0.0
            && sum(cluster, "weir_archive_pending_bytes").await == 0.0
    })
    .await;
}

/// Publishes while points are taken, and while the controller is killed.
async fn follows_load_and_failover(builder: Builder) {
    let (cluster, client) = launch(builder.env("WEIR_SHARDS", "2"));
    let writer = Writer::start(&client, "t", 4).await;
    points_continue(&client, 3).await;
    eventually("segments appear", async || sum(&cluster, SEGMENT_BYTES).await > 0.0).await;
    for server in cluster.addresses("client") {
        has_state(&Client::new(&server).unwrap(), ArchiveState::Current).await;
    }

    let known = metadata_shows(&client, "a controller", |c| c.metadata.controller != 0).await;
    let controller = known.metadata.brokers.iter().find(|b| b.id == known.metadata.controller);
    let name = &controller.unwrap().name;
    let killed = cluster.process(name);
    cluster.kill(name);
    cluster.started_again(name, killed).await;
    points_continue(&client, 5).await;

    let (seen, _) = writer.finish().await;
    check(&client, "t", 4, &seen).await;
    all_is_in_segments(&cluster).await;
    assert!(sum(&cluster, "weir_archive_pause_seconds_count").await > 0.0);
    assert_eq!(sum(&cluster, "weir_archive_damaged_total").await, 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_follows_three_brokers_through_a_failover() {
    let folder = tempfile::tempdir().unwrap();
    follows_load_and_failover(archiving(3, &folder)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_follows_five_brokers_through_a_failover() {
    let folder = tempfile::tempdir().unwrap();
    follows_load_and_failover(archiving(5, &folder)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SeaweedFS: make backup"]
async fn seaweedfs_follows_three_brokers_and_refuses_a_wrong_key() {
    let s3 = S3::start("127.0.0.1").with_bucket("archives");
    let with_s3 = |builder: Builder| {
        let builder = builder.env("NO_PROXY", "127.0.0.1");
        s3.variables().fold(builder, |builder, (name, value)| builder.env(name, value))
    };
    follows_load_and_failover(with_s3(archiving(3, "s3://archives/first"))).await;

    let stranger = with_s3(archiving(1, "s3://archives/second"));
    let (_cluster, client) = launch(stranger.env("AWS_SECRET_ACCESS_KEY", "wrong"));
    let status = has_state(&client, ArchiveState::BucketUnreachable).await;
    assert!(status.message.contains("SignatureDoesNotMatch"), "{status:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_address_is_named_and_the_broker_serves() {
    let builder = archiving(1, "s3://archives/weir").env("AWS_ENDPOINT_URL", "no address");
    let builder = builder.env("AWS_ACCESS_KEY_ID", "weir").env("AWS_SECRET_ACCESS_KEY", "secret");
    let (cluster, client) = launch(builder);

    let status = has_state(&client, ArchiveState::BucketUnreachable).await;
    assert_eq!(status.url, "s3://archives/weir");
    assert!(status.message.contains("AWS_ENDPOINT_URL"), "{status:?}");
    make_topic(&client, "t", 1, 1).await;
    assert!(cluster.metric(0, r#"weir_archive_point_age_seconds{exact="false"}"#).await > 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_brokers_user_can_enter_a_folder_that_they_create() {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("archives/first");
    let (_cluster, client) = launch(archiving(3, &folder));

    has_state(&client, ArchiveState::Current).await;
    assert_eq!(folder.metadata().unwrap().mode() & 0o777, 0o700);
}

#[test]
fn serve_names_the_flag_with_an_invalid_value() {
    let folder = tempfile::tempdir().unwrap();
    for (builder, flag) in [
        (archiving(1, "ftp://archives"), "--archive: "),
        (archiving(1, "s3:/archives"), "a URL has :// after its scheme"),
        (archiving(1, &folder).arg("--archive-history=1s"), "--archive-history: "),
    ] {
        let (code, said) = builder.refused();
        assert!(code == 2 && said.contains(flag), "{code}: {said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archive_of_another_cluster_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let (_owner, client) = launch(archiving(1, &folder));
    has_state(&client, ArchiveState::Current).await;

    let (_second, second) = launch(archiving(1, &folder));
    let status = has_state(&second, ArchiveState::ArchiveInUse).await;
    assert!(status.message.contains(&refreshed(&client).await.metadata.cluster_id), "{status:?}");
    points_continue(&client, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn publishing_continues_while_the_bucket_is_away_and_the_archive_catches_up() {
    let bucket = Bucket::create();
    let (cluster, client) = launch(archiving(3, bucket.path()));
    let writer = Writer::start(&client, "t", 2).await;
    points_continue(&client, 1).await;

    bucket.disconnect();
    has_state(&client, ArchiveState::BucketUnreachable).await;
    writer.wait_for_acks(3_000).await;
    let (seen, _) = writer.finish().await;
    eventually("records wait", async || sum(&cluster, "weir_archive_pending_bytes").await > 0.0)
        .await;

    bucket.connect();
    points_continue(&client, 1).await;
    all_is_in_segments(&cluster).await;
    check(&client, "t", 2, &seen).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_from_a_snapshot_marks_the_archive_that_it_leaves() {
    let folder = tempfile::tempdir().unwrap();
    let [earlier, later, copy] = ["earlier", "later", "copy"].map(|name| folder.path().join(name));
    let (original, client) = launch(archiving(1, &earlier));
    has_state(&client, ArchiveState::Current).await;
    let stopped = original.stop();
    crate::archive_moves::copy(stopped.data.path(), &copy);
    let (original, client) = launch(stopped);
    points_continue(&client, 3).await;
    drop(original);

    let _restored = archiving(1, &later).data(&copy).start();
    eventually("it is marked", async || earlier.join("departures").is_dir()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clone_of_a_volume_is_fenced() {
    let folder = tempfile::tempdir().unwrap();
    let [bucket, copy] = ["bucket", "copy"].map(|name| folder.path().join(name));
    let (original, client) = launch(archiving(1, &bucket));
    has_state(&client, ArchiveState::Current).await;
    let stopped = original.stop();
    let copied = Command::new("cp").arg("-a").arg(stopped.data.path()).arg(&copy).status();
    assert!(copied.unwrap().success());

    let (_original, client) = launch(stopped);
    points_continue(&client, 3).await;
    let clone = archiving(1, &bucket).data(&copy).start();

    // The clone names the original's address at first, and a client would stay with that.
    eventually("the clone is fenced", async || {
        let fresh = weir_client::Client::new(&clone.servers).unwrap();
        let status = refreshed(&fresh).await.metadata.archive.clone();
        status.is_some_and(|status| status.state() == ArchiveState::Fenced)
    })
    .await;
    points_continue(&client, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_adds_replaces_and_removes_the_archive() {
    let folder = tempfile::tempdir().unwrap();
    let settings = folder.path().join("settings.yaml");
    fs::write(&settings, "{}").unwrap();
    let (cluster, client) = launch(small(3).arg("--settings").arg(&settings));
    let writer = Writer::start(&client, "t", 2).await;
    let has_no_archive = async || {
        let has_status = refreshed(&client).await.metadata.archive.is_some();
        !has_status && !cluster.metrics(0).await.contains("weir_archive_")
    };
    assert!(has_no_archive().await);

    for name in ["first", "second"] {
        let bucket = folder.path().join(name);
        let url = format!("file://{}", bucket.display());
        fs::write(&settings, format!("archive: {{url: '{url}', interval: 1s}}")).unwrap();
        let is_current = |s: &ArchiveStatus| s.url == url && s.state() == ArchiveState::Current;
        status_shows(&client, "the archive is current", is_current).await;
        eventually("segments appear", async || bucket.join("segments").exists()).await;
        assert_eq!(cluster.metric(0, "weir_archive_interval_seconds").await, 1.0);
    }

    fs::write(&settings, "{}").unwrap();
    eventually("the archive is removed", has_no_archive).await;
    writer.wait_for_acks(100).await;
    writer.abandon().await;
}
