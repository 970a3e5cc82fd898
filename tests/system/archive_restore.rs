//! `weir archive` and `weir restore --archive`.

use crate::cluster::archives::{Transfers, abort_kafka_transaction, files, records};
use crate::cluster::*;
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;
use weir_client::Client;
use weir_harness::{Cluster, eventually};
use weir_proto::v1;

/// A cluster with the topic `t`, and its archive.
struct Archived {
    cluster: Cluster,
    client: Client,
    folder: TempDir,
}

#[derive(PartialEq)]
enum Segments {
    Small,
    /// No test lasts until the first one is due.
    Usual,
}

impl Archived {
    async fn start(brokers: u32, partitions: u32, segments: Segments) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut builder = Cluster::builder().brokers(brokers).kafka().arg("--archive-interval=1s");
        builder = builder.arg(format!("--archive=file://{}", folder.path().display()));
        if segments == Segments::Small {
            builder = builder.env("WEIR_TEST_SMALL_ARCHIVE", "1");
        }

        let (cluster, client) = launch(builder);
        make_topic(&client, "t", partitions, brokers).await;
        Self { cluster, client, folder }
    }

    /// Waits for an exact point that has all earlier changes.
    async fn next_point(&self) -> u64 {
        let newest = async || {
            let (code, out, said) = offline("archive points -o json --max 1 URL", &self.folder);
            if code == 0 { Ok(parsed(&out)[0].clone()) } else { Err(said) }
        };
        // The next point may be under way already.
        let known = eventually("there is a point", newest).await["number"].as_u64().unwrap();
        eventually("an exact point follows", async || {
            let point = newest().await.ok()?;
            point["number"].as_u64().filter(|number| *number > known + 1 && point["exact"] == true)
        })
        .await
    }

    /// Publishes to partition 0 until it has several segments and their index.
    async fn fill_segments(&self) {
        for letter in "abcdefgh".chars() {
            let value = letter.to_string().repeat(200_000);
            good(&self.cluster, &["publish", "t", "--partition", "0"], value);
        }
        eventually("the records are in segments", async || {
            let log = &json_of(&self.cluster, "topic describe t")["assignment"][0];
            log["archivedOffset"] == log["highWatermark"]
        })
        .await;
    }

    /// Aborts a Kafka transaction in partition 0, and publishes a record after it.
    async fn abort_transaction(&self) {
        abort_kafka_transaction(&self.cluster, &self.client).await;
        good(&self.cluster, &["publish", "t", "--partition", "0", "after"], "");
    }
}

/// Splits a command line, and replaces the word `URL`.
fn words<'a>(line: &'a str, archive: &'a Path) -> Vec<&'a str> {
    line.split(' ')
        .map(|word| if word == "URL" { archive.to_str().unwrap() } else { word })
        .collect()
}

/// Runs a command that needs no cluster. Returns the exit code, the output and the notes.
fn offline(line: &str, archive: impl AsRef<Path>) -> (i32, String, String) {
    let mut weir = Command::new(weir_harness::programs().join("weir"));
    run_command(weir.args(words(line, archive.as_ref())), "")
}

/// Returns the exit code and the notes.
fn restore(cluster: &Cluster, archive: impl AsRef<Path>, options: &str) -> (i32, String) {
    let line = format!("restore --archive URL {options}");
    let (code, _, said) = run(cluster, &words(line.trim_end(), archive.as_ref()), "");
    (code, said)
}

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

fn json_of(cluster: &Cluster, line: &str) -> Value {
    parsed(&weir(cluster, &Vec::from_iter(line.split(' ').chain(["-o", "json"]))))
}

fn flip_byte(file: &Path) {
    let mut bytes = std::fs::read(file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(file, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_topic_returns_from_an_earlier_point_with_all_its_positions() {
    let archived = Archived::start(3, 2, Segments::Small).await;
    let Archived { cluster, client, folder } = &archived;
    make_topic(client, "other", 1, 3).await;
    make_subscription(client, "s", "t", v1::SubscriptionMode::Shared).await;
    good(cluster, &["publish", "t", "--partition", "1"], "a\nb\nc\nd\n");
    weir(cluster, &["consume", "--subscription", "s", "--max", "3"]);
    archived.abort_transaction().await;
    weir(cluster, &["group", "reset", "billing", "--topic", "t", "--to", "latest"]);
    archived.fill_segments().await;
    good(cluster, &["publish", "t", "--delay", "1h"], "cancelled\nkept\n");
    let first = &json_of(cluster, "scheduled list t")[0];
    let [partition, offset] = ["partition", "offset"].map(|field| first[field].to_string());
    weir(cluster, &["scheduled", "cancel", "t", &partition, &offset]);
    let point = archived.next_point().await;

    let positions = || {
        let scheduled = json_of(cluster, "scheduled list t");
        json!({
            "offsets": json_of(cluster, "topic offsets t"),
            "backlog": json_of(cluster, "subscription describe s")["backlog"],
            "group": json_of(cluster, "group describe billing")["partitions"][0]["offset"],
            "scheduled": [scheduled[0]["value"], scheduled[0]["deliverAtMs"], scheduled[1]],
        })
    };
    let before = positions();
    let stored = records(client, "t", 2).await;
    assert_eq!(stored.len(), 13);
    let described = offline(&format!("archive describe URL --point {point} -o json"), folder);
    let described = parsed(&described.1);
    let logs = &described["topics"][1]["partitions"];
    assert_eq!(logs[0]["end"], before["offsets"][0]["highWatermark"], "{described}");
    assert_eq!(described["subscriptions"][1]["position"], 3, "{described}");
    assert_eq!(described["groups"][0]["offset"], before["group"], "{described}");

    delete_subscription(client, "s").await;
    delete_topic(client, "t").await;
    archived.next_point().await;
    let (code, said) = restore(cluster, folder, "--topic t");
    assert!(code == 1 && said.contains("has no topic default/t; for a deleted topic"), "{said}");

    let (code, said) = restore(cluster, folder, &format!("--topic t --point {point}"));
    assert!(code == 0 && said.lines().count() == 1, "{said}");
    assert_eq!(records(client, "t", 2).await, stored);
    weir_harness::eventually_is("the positions are back", before, async || positions()).await;

    let as_of = format!("--topic t --as copy --as-of {}", described["timeMs"]);
    let (code, said) = restore(cluster, folder, &as_of);
    assert!(code == 0 && said.contains(&format!("reading point {point} ")), "{said}");
    assert_eq!(records(client, "copy", 2).await, stored);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_are_only_in_journals_are_restored_unless_they_are_aborted() {
    let archived = Archived::start(1, 1, Segments::Usual).await;
    let Archived { cluster, client, folder } = &archived;
    good(cluster, &["publish", "t"], "a\nb\n");
    archived.next_point().await;
    archived.abort_transaction().await;
    archived.next_point().await;
    assert!(files(&folder.path().join("segments")).is_empty());

    let (other, copy) = empty(1);
    let (code, said) = restore(&other, folder, "");
    assert_eq!(code, 0, "{said}");
    let restored = records(&copy, "t", 1).await;
    assert_eq!(restored.len(), 3);
    assert_eq!(restored, records(client, "t", 1).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exact_point_has_whole_transactions_also_while_they_are_under_way() {
    let archived = Archived::start(3, 3, Segments::Usual).await;
    let Archived { cluster, client, folder } = &archived;
    let _transfers = Transfers::start(client, "t").await;

    for _ in 0..3 {
        let point = archived.next_point().await;
        let name = format!("point-{point}");
        let (code, said) =
            restore(cluster, folder, &format!("--point {point} --topic t --as {name}"));
        assert_eq!(code, 0, "{said}");

        let restored = records(client, &name, 3).await;
        let counts = [0, 1, 2].map(|at| restored.iter().filter(|record| record.0 == at).count());
        assert!(counts[0] > 0 && counts == [counts[0]; 3], "{counts:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_and_missing_objects_are_named_and_fail_a_restore_that_needs_them() {
    let archived = Archived::start(1, 1, Segments::Small).await;
    make_topic(&archived.client, "other", 1, 1).await;
    archived.fill_segments().await;
    archived.next_point().await;
    let Archived { cluster, folder, .. } = archived;
    let _down = cluster.stop();
    let (code, out, _) = offline("archive verify URL", &folder);
    assert!(code == 0 && out.contains("is intact"), "{out}");

    let (other, client) = empty(1);
    let key = |file: &Path| file.strip_prefix(&folder).unwrap().display().to_string();
    let mut segments = files(&folder.path().join("segments"));
    segments.retain(|file| file.metadata().unwrap().len() > 200_000);
    let [flipped, .., deleted] = &segments[..] else { panic!("{segments:?}") };
    let faults = [
        format!("default/t/0: the object {} is missing (offsets ", key(deleted)),
        format!(
            "default/t/0: the object {} is damaged: a checksum does not match (offsets ",
            key(flipped)
        ),
    ];

    let original = std::fs::read(flipped).unwrap();
    flip_byte(flipped);
    let (code, said) = restore(&other, &folder, "--topic t");
    assert!(code == 1 && said.contains(&faults[1]) && said.contains("earlier point"), "{said}");
    std::fs::remove_file(deleted).unwrap();
    let (code, out, _) = offline("archive verify URL", &folder);
    assert!(code == 1 && faults.iter().all(|fault| out.contains(fault)), "{out}");
    assert!(out.contains("has 2 faults"), "{out}");

    std::fs::write(flipped, original).unwrap();
    let (code, said) = restore(&other, &folder, "--topic t");
    assert!(code == 1 && said.contains(&faults[0]), "{said}");
    assert!(refreshed(&client).await.metadata.topics.is_empty());
    assert_eq!(restore(&other, &folder, "--topic other").0, 0);

    std::fs::remove_dir_all(folder.path().join("journals")).unwrap();
    let (code, out, _) = offline("archive verify URL -o json", &folder);
    assert!(code == 1 && parsed(&out)["faults"][0]["subject"] == "the metadata", "{out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_point_that_cannot_be_used_is_refused_with_the_reason() {
    let archived = Archived::start(1, 1, Segments::Usual).await;
    archived.next_point().await;
    let Archived { cluster, folder, .. } = archived;
    let down = cluster.stop();
    let refuses = |line: &str, archive: &Path, reason: &str| {
        let (code, _, said) = offline(line, archive);
        assert!(code == 1 && said.contains(reason), "{line}: {said}");
    };
    refuses("archive points URL", down.data.path(), "is not an archive");
    refuses("archive verify URL --point 0", folder.path(), "before the archive's horizon");
    refuses("archive describe URL --point 999", folder.path(), "beyond the newest point");

    let list = |options: &str| {
        parsed(&offline(&format!("archive points URL -o json {options}"), &folder).1)
    };
    let all = list("--max 999");
    assert_eq!(list(&format!("--max 2 --around {}", all[0]["timeMs"])), json!([all[0], all[1]]));

    let number = all.as_array().unwrap().last().unwrap()["number"].as_u64().unwrap();
    let newest = folder.path().join(format!("points/{number:020}"));
    flip_byte(&newest);
    refuses("archive verify URL", folder.path(), &format!("cannot use point {number}: the object"));
    assert_eq!(list("--max 1"), json!([{"number": number, "timeMs": null, "exact": null}]));
    let (code, _, said) = offline(&format!("archive verify URL --point {}", number - 1), &folder);
    assert!(code == 0 && said.contains("is damaged"), "{said}");

    std::fs::write(&newest, b"WEIRARC\x63").unwrap();
    refuses("archive points URL", folder.path(), "has format 99");
}
