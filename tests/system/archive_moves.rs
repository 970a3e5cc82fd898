//! A cluster with cold records gets another URL, or loses its objects.

use crate::cluster::archives::*;
use crate::cluster::*;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;
use weir_client::Client;
use weir_harness::{Cluster, eventually};
use weir_proto::v1::ArchiveState;

/// A broker whose settings name the archive `first`, where the records of `t` are cold.
struct Archived {
    folder: TempDir,
    cluster: Cluster,
    client: Client,
    published: Vec<Numbered>,
}

impl Archived {
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let settings = folder.path().join("settings.yaml");
        fs::write(&settings, "{}").unwrap();
        let (cluster, client) = launch(small(1).arg("--settings").arg(settings));
        let mut archived = Self { folder, cluster, client, published: Vec::new() };

        archived.follow("first");
        make_topic(&archived.client, "t", 1, 1).await;
        archived.add_cold(0..40).await;
        archived
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn follow(&self, name: &str) {
        let section = format!("{{url: 'file://{}', interval: 1s}}", self.path(name).display());
        fs::write(self.path("settings.yaml"), format!("archive: {section}")).unwrap();
    }

    async fn add_cold(&mut self, numbers: std::ops::Range<u64>) {
        self.published.extend(publish_numbers(&self.client, "t", 0, numbers).await);
        make_cold(&self.client, &["t"]).await;
    }

    /// Returns the whole message.
    async fn is_refused(&self, cause: &str) -> String {
        let status = status_shows(&self.client, cause, |status| {
            status.state() == ArchiveState::BucketUnsuitable && status.message.contains(cause)
        });
        status.await.message
    }
}

/// Copies a folder into another. Files that are being written may vanish meanwhile.
pub(crate) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    Command::new("cp").arg("-a").arg(from.join(".")).arg(to).status().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_complete_copy_replaces_an_archive_with_cold_records() {
    let mut at = Archived::start().await;
    let [first, second] = ["first", "second"].map(|name| at.path(name));
    copy(&first, &second);
    at.add_cold(40..80).await;
    points_continue(&at.client, 2).await;

    at.follow("empty");
    at.is_refused("such as those of default/t, are only in").await;
    at.follow("second");
    at.is_refused("its last points are missing").await;
    for name in ["journals", "points"] {
        copy(&first.join(name), &second.join(name));
    }
    at.is_refused("the object segments/").await;

    copy(&first, &second);
    points_continue(&at.client, 1).await;
    fs::remove_dir_all(first).unwrap();
    assert_eq!(read_numbers(&at.client, "t", 1).await, at.published);
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_the_archive_does_not_end_the_wait_of_a_replica_with_the_last_copy() {
    let (folder, bucket) = (tempfile::tempdir().unwrap(), Bucket::create());
    let settings = folder.path().join("settings.yaml");
    fs::write(&settings, format!("archive: {{url: '{}', interval: 3s}}", bucket.url())).unwrap();
    let (cluster, client) = launch(small(2).arg("--settings").arg(&settings));
    make_topic(&client, "t", 1, 1).await;
    let published = publish_numbers(&client, "t", 0, 0..40).await;
    points_continue(&client, 3).await;

    let (_, from) = leader(&client, "t").await;
    let to = if from == "weir-0" { "weir-1" } else { "weir-0" };
    let moves = || good(&cluster, &["cluster", "moves"], "");
    bucket.disconnect();
    let request = ["cluster", "move-replica", "t", "--partition", "0", "--from", &from, "--to", to];
    good(&cluster, &request, "");
    eventually("the move waits", async || moves().contains("has not returned")).await;

    fs::write(&settings, "{}").unwrap();
    status_shows(&client, "the removed archive is missed", |status| {
        status.state() == ArchiveState::BucketUnreachable
            && status.message.contains("not in the settings")
    })
    .await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(moves().contains("has not returned"), "{}", moves());

    bucket.connect();
    metadata_shows(&client, "it has moved", |known| {
        known.topic("t").unwrap().partitions[0].settled
    })
    .await;
    assert_eq!(read_numbers(&client, "t", 1).await, published);
    metadata_shows(&client, "it has no archive", |known| known.metadata.archive.is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_folder_replaces_an_archive_only_once_its_cold_records_are_given_up() {
    let at = Archived::start().await;
    fs::remove_file(at.path("first/archive")).unwrap();
    points_continue(&at.client, 3).await;

    let stopped = at.cluster.stop();
    fs::rename(at.folder.path().join("first"), at.folder.path().join("away")).unwrap();
    let (cluster, client) = launch(stopped);
    let at = Archived { cluster, client, ..at };
    at.is_refused("its objects are gone").await;

    let warm = publish_numbers(&at.client, "t", 0, 40..80).await;
    weir(&at.cluster, &["topic", "trim", "t", "--before", "40", "--yes"]);
    make_cold(&at.client, &["t"]).await;
    assert_eq!(read_numbers(&at.client, "t", 1).await, warm);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_from_a_snapshot_continues_in_a_copy_without_the_later_points() {
    let at = Archived::start().await;
    let [first, second, snapshot] = ["first", "second", "snapshot"].map(|name| at.path(name));
    let stopped = at.cluster.stop();
    copy(stopped.data.path(), &snapshot);
    let (cluster, client) = launch(stopped);
    points_continue(&client, 3).await;

    let (cluster, client) = launch(cluster.stop().data(snapshot));
    let at = Archived { cluster, client, ..at };
    has_state(&at.client, ArchiveState::Fenced).await;
    at.follow("second");
    let advice = at.is_refused("except the points from").await;

    let number: u64 = advice.rsplit(' ').nth(1).unwrap().parse().unwrap();
    let later = files(&first.join("points")).into_iter().filter(|file| {
        file.file_name().unwrap().to_str().unwrap().parse::<u64>().is_ok_and(|at| at >= number)
    });
    later.for_each(|file| fs::remove_file(file).unwrap());
    copy(&first, &second);

    points_continue(&at.client, 1).await;
    fs::remove_dir_all(first).unwrap();
    assert_eq!(read_numbers(&at.client, "t", 1).await, at.published);
}
