//! Clusters that continue another one from its archive: recoveries, switches and rehearsals.

use crate::cluster::archives::*;
use crate::cluster::*;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use tempfile::TempDir;
use weir_amqp_client::methods::BasicGet;
use weir_amqp_client::{Client as AmqpClient, short};
use weir_client::subscriber::Subscriber;
use weir_client::{Client, Error};
use weir_harness::{Cluster, eventually, eventually_is, requests};
use weir_proto::v1::publisher_client::PublisherClient;
use weir_proto::v1::subscriber_client::SubscriberClient;
use weir_proto::v1::{self, ArchiveRole, ArchiveState, ArchiveStatus};

/// Points after which one has all earlier changes: the status may lag, and a point may be under way.
const LATER_POINTS: u64 = 3;

/// A cluster whose settings a test changes.
struct Site {
    cluster: Cluster,
    client: Client,
    id: String,
    /// URL of its own bucket.
    url: String,
    folder: TempDir,
}

/// Adds the bucket to `sections`, and replaces the settings in one step.
fn write_settings(folder: &Path, url: &str, mut sections: Value) {
    sections["archive"]["url"] = json!(url);
    sections["archive"]["interval"] = json!("1s");
    std::fs::write(folder.join("next.yaml"), sections.to_string()).unwrap();
    std::fs::rename(folder.join("next.yaml"), folder.join("settings.yaml")).unwrap();
}

impl Site {
    async fn start(brokers: u32, bucket: &Bucket, sections: Value) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let url = bucket.url();
        write_settings(folder.path(), &url, sections);

        let builder = small(brokers).args(["--kafka=0", "--amqp=0", "--settings"]);
        let (cluster, client) = launch(builder.arg(folder.path().join("settings.yaml")));
        let id = refreshed(&client).await.metadata.cluster_id.clone();
        Self { cluster, client, id, url, folder }
    }

    /// Starts a cluster whose topic `t` has one partition, with a replica on up to three brokers.
    async fn primary(brokers: u32, bucket: &Bucket) -> Self {
        let site = Self::start(brokers, bucket, json!({})).await;
        make_topic(&site.client, "t", 1, brokers.min(3)).await;
        site
    }

    async fn standby(brokers: u32, bucket: &Bucket, source: &Self) -> Self {
        Self::start(brokers, bucket, json!({"standby": {"source": {"url": source.url}}})).await
    }

    fn restart(self) -> Self {
        let (cluster, client) = launch(self.cluster.kill_all());
        Self { cluster, client, id: self.id, url: self.url, folder: self.folder }
    }

    fn configure(&self, sections: Value) {
        write_settings(self.folder.path(), &self.url, sections);
    }

    fn remove_archive(&self) {
        std::fs::write(self.folder.path().join("settings.yaml"), "{}").unwrap();
    }

    fn promote(&self, source: &Self, point: &str, replaces: Option<&str>) {
        let mut standby = json!({"source": {"url": source.url}, "promote": point});
        if let Some(id) = replaces {
            standby["replaces"] = json!(id);
        }
        self.configure(json!({"standby": standby}));
    }

    async fn demote(&self) {
        self.configure(json!({"archive": {"demoted": true}}));
        status_shows(&self.client, "the final point exists", |status| {
            status.role() == ArchiveRole::Demoted && status.is_final
        })
        .await;
    }

    async fn has_role(&self, role: ArchiveRole) -> ArchiveStatus {
        status_shows(&self.client, role.as_str_name(), |status| status.role() == role).await
    }

    /// Waits until this standby has an exact point with all earlier changes of its source.
    async fn catches_up_with(&self, source: &Self) {
        points_continue(&source.client, LATER_POINTS).await;
        let known = status_shows(&source.client, "a point", |status| status.newest_exact.is_some());
        let wanted = known.await.newest_exact.unwrap().number;

        let status = status_shows(&self.client, "the standby has the point", |status| {
            status.source_cluster_id == source.id
                && status.newest_exact.is_some_and(|point| point.number >= wanted)
        });
        assert_eq!(status.await.role(), ArchiveRole::Standby);
        assert!(refreshed(&self.client).await.metadata.topics.is_empty());
    }

    /// Waits until every broker knows the leaders of all recovered partitions.
    async fn serves(&self) {
        for server in self.cluster.addresses("client") {
            metadata_shows(&Client::new(&server).unwrap(), "the cluster serves", |known| {
                let role = known.metadata.archive.as_ref().map(ArchiveStatus::role);
                let mut partitions = known.metadata.topics.iter().flat_map(|t| &t.partitions);
                role == Some(ArchiveRole::Primary)
                    && known.topic("t").is_some()
                    && partitions.all(|partition| partition.leader != 0)
            })
            .await;
        }
        refreshed(&self.client).await;
    }

    async fn refuses_promotion(&self, cause: &str) -> ArchiveStatus {
        status_shows(&self.client, cause, |status| {
            status.state() == ArchiveState::PromotionRefused && status.message.contains(cause)
        })
        .await
    }

    /// Publishes to `t` in one request. The number is also the id, so a repetition is stored once.
    async fn try_publish(&self, number: u64) -> Result<(), Error> {
        let message = v1::Message { value: Some(number.to_string().into()), ..Default::default() };
        let request = v1::PublishRequest {
            message_id: number.to_string(),
            ..requests::publish("t", vec![message])
        };
        PublisherClient::new(self.client.any_broker().await?).publish(request).await?;
        Ok(())
    }

    async fn publish(&self, number: u64) {
        eventually("a publish succeeds", async || self.try_publish(number).await).await;
    }

    /// Returns false if the cluster refuses the number because of its role.
    async fn accepts(&self, number: u64) -> bool {
        eventually("a publish is decided", async || match self.try_publish(number).await {
            Ok(()) => Ok(true),
            Err(error) if error.reason() == "STANDBY" => Ok(false),
            Err(error) => Err(error),
        })
        .await
    }

    async fn numbers(&self) -> Vec<u64> {
        read_numbers(&self.client, "t", 1).await.iter().map(|record| record.number).collect()
    }

    /// Repeats a command until it succeeds, and returns its output.
    async fn command(&self, line: &str) -> String {
        let arguments = Vec::from_iter(line.split(' '));
        eventually(line, async || match run(&self.cluster, &arguments, "") {
            (0, out, _) => Ok(out),
            (_, _, said) => Err(said),
        })
        .await
    }

    async fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.command(&format!("{line} -o json")).await).unwrap()
    }

    async fn amqp(&self) -> AmqpClient {
        AmqpClient::connect(&self.cluster.addresses("amqp")[0]).await.unwrap()
    }
}

/// Acknowledges the even offsets of `t` in a new subscription `s`.
async fn acknowledge_even_offsets(client: &Client, count: u64) {
    make_subscription(client, "s", "t", v1::SubscriptionMode::Shared).await;
    let mut subscriber = Subscriber::open(client, "s", Default::default()).await.unwrap();
    let mut held = Vec::new();
    let acknowledge = async {
        loop {
            let delivered = next(&mut subscriber).await;
            if delivered.message.offset.is_multiple_of(2) {
                delivered.ack();
            } else {
                held.push(delivered);
            }
        }
    };

    let remaining = async || backlog(client, "s", &["t"]).await;
    tokio::select! {
        () = eventually_is("the odd offsets remain", count / 2, remaining) => {}
        () = acknowledge => {}
    }
}

/// Creates the compacted topic `table`, in which one key is changed and one is deleted.
async fn fill_table(site: &Site) {
    let cleanup = v1::Cleanup {
        policy: v1::CleanupPolicy::Compact.into(),
        max_lag_ms: Some(1_000),
        delete_retention_ms: Some(1_000),
        ..Default::default()
    };
    let compacted =
        v1::TopicSpec { partitions: 1, replicas: 3, cleanup: Some(cleanup), ..Default::default() };
    make_topic_of(&site.client, "table", compacted).await;

    let lines = "kept:1\nchanged:1\ndeleted:1\nchanged:2\n";
    good(&site.cluster, &["publish", "table", "--key-separator", ":"], lines);
    good(&site.cluster, &["publish", "table", "--key", "deleted", "--tombstone"], "");
}

async fn check_table(client: &Client) {
    let mut latest = BTreeMap::new();
    for message in read_all(client, "table", 1).await {
        let key = String::from_utf8(message.record.key.as_ref().unwrap().to_vec()).unwrap();
        latest.insert(key, message.record.value.is_some().then(|| number(&message)));
    }
    latest.retain(|_, value| value.is_some());
    assert_eq!(json!(latest), json!({"changed": 2, "kept": 1}));

    let is_local = |log: &v1::PartitionStatus| log.local_start_offset == log.start_offset;
    logs_show(client, "table", "the compacted topic is on the disks", is_local).await;
}

/// Returns the offset of the group `billing`, and the scheduled messages.
async fn group_and_schedule(site: &Site) -> Value {
    let group = site.json("group describe billing").await;
    let scheduled = site.json("scheduled list t").await;
    json!({
        "group": group["partitions"][0]["offset"],
        "scheduled": [scheduled[0]["value"], scheduled[0]["deliverAtMs"], scheduled[1]],
    })
}

/// Waits until `ledger` has the transfers from 1 to at least `count_min`, each whole and once.
/// Transactions that were decided at the point are still being applied at first.
async fn check_ledger(client: &Client, count_min: u64) {
    eventually("the ledger has whole transfers", async || {
        let mut amounts: [Vec<i64>; 3] = [Vec::new(), Vec::new(), Vec::new()];
        for message in read_all(client, "ledger", 3).await {
            let text = std::str::from_utf8(message.record.value.as_ref().unwrap()).unwrap();
            amounts[message.partition as usize].push(text.parse::<i64>().unwrap());
        }

        let balance: i64 = amounts.iter().flatten().sum();
        let count = amounts[0].len() as i64;
        let is_complete = amounts[1].iter().copied().eq(1..=count) && amounts[1] == amounts[2];
        if balance == 0 && is_complete && count as u64 >= count_min {
            Ok(())
        } else {
            Err((balance, amounts.map(|list| list.len())))
        }
    })
    .await;
}

async fn recover_in_place(lost_brokers: u32) {
    let bucket = Bucket::create();
    let lost = Site::primary(lost_brokers, &bucket).await;
    make_topic(&lost.client, "ledger", 3, 3).await;
    fill_table(&lost).await;

    lost.amqp().await.declare("jobs", &[]).await.unwrap();
    lost.command("exchange create events").await;
    lost.command("exchange bind events jobs --key job").await;
    lost.command("exchange publish events before --routing-key job --message-id 1").await;

    let mut published = publish_numbers(&lost.client, "t", 0, 0..30).await;
    make_cold(&lost.client, &["t"]).await;
    published.extend(publish_numbers(&lost.client, "t", 0, 30..34).await);
    acknowledge_even_offsets(&lost.client, 34).await;
    lost.command("group reset billing --topic t --to 7").await;
    lost.command("publish t later --delay 1h").await;
    let positions = group_and_schedule(&lost).await;
    assert!(positions["group"] == 7 && positions["scheduled"][0] == "later", "{positions}");

    let transfers = Transfers::start(&lost.client, "ledger").await;
    eventually("transfers are committed", async || transfers.committed() >= 20).await;
    let committed = transfers.committed();
    let entries = records(&lost.client, "ledger", 3).await;
    points_continue(&lost.client, LATER_POINTS).await;

    let volumes = lost.cluster.data.path().to_owned();
    drop(lost.cluster.kill_all());
    drop(transfers);
    assert!(!volumes.exists());

    let recovery = json!({"standby": {"promote": "exact", "replaces": lost.id}});
    let site = Site::start(3, &bucket, recovery).await;
    site.serves().await;
    check_ledger(&site.client, committed).await;
    let recovered = records(&site.client, "ledger", 3).await;
    assert!(entries.iter().all(|entry| recovered.binary_search(entry).is_ok()), "offsets differ");

    assert_eq!(read_numbers(&site.client, "t", 1).await, published);
    logs_show(&site.client, "t", "old records stay cold", |log| log.local_start_offset >= 30).await;
    let odd = Vec::from_iter(published.iter().copied().skip(1).step_by(2));
    assert_eq!(consume_numbers(&site.client, "s", odd.len(), None).await, odd);
    assert_eq!(group_and_schedule(&site).await, positions);
    check_table(&site.client).await;

    site.command("exchange publish events after --routing-key job --message-id 2").await;
    let mut amqp = site.amqp().await;
    amqp.consume("jobs", 10).await.unwrap();
    for body in ["before", "after"] {
        assert_eq!(amqp.next().await.unwrap().body, body.as_bytes());
    }

    published.extend(publish_numbers(&site.client, "t", 0, 34..36).await);
    assert_eq!(published[35].offset, 35);
    let site = site.restart();
    site.serves().await;
    published.extend(publish_numbers(&site.client, "t", 0, 36..38).await);
    assert_eq!(read_numbers(&site.client, "t", 1).await, published);
    check_table(&site.client).await;

    points_continue(&site.client, LATER_POINTS).await;
    let verdict = weir(&site.cluster, &["archive", "verify", &site.url]);
    assert!(verdict.contains("is intact"), "{verdict}");

    std::fs::write(bucket.objects().join("archive"), "damaged").unwrap();
    let (code, verdict, _) = run(&site.cluster, &["archive", "verify", &site.url], "");
    assert!(code == 1 && verdict.contains("the archive's id"), "{verdict}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_cluster_is_recovered_with_whole_transactions_and_all_positions() {
    recover_in_place(3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts eight brokers: make archive"]
async fn five_lost_brokers_are_recovered_into_three() {
    recover_in_place(5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_cannot_be_recovered_names_its_object_and_waits_for_it() {
    let bucket = Bucket::create();
    let lost = Site::primary(3, &bucket).await;
    fill_table(&lost).await;
    logs_show(&lost.client, "table", "it has segments", |log| log.archived_offset > 0).await;
    points_continue(&lost.client, 8).await; // until a new base leaves the records to the segments
    let group = refreshed(&lost.client).await.topic("table").unwrap().partitions[0].group;
    drop(lost.cluster.kill_all());

    let folder = bucket.objects().join(format!("segments/{group}"));
    let away = bucket.path().with_extension("away");
    std::fs::rename(&folder, &away).unwrap();
    let recovery = json!({"standby": {"promote": "exact", "replaces": lost.id}});
    let site = Site::start(3, &bucket, recovery).await;
    status_shows(&site.client, "the cause", |status| {
        status.message.contains("put the object back")
    })
    .await;

    std::fs::rename(&away, &folder).unwrap();
    site.serves().await;
}

/// Switches while the numbers from `first` on are published. Returns the number after the last one.
async fn switch(old: &Site, new: &Site, first: u64) -> u64 {
    new.catches_up_with(old).await;
    assert!(!new.accepts(first).await);

    let publish = async {
        let mut number = first;
        while old.accepts(number).await {
            number += 1;
        }
        number
    };
    let demote = async {
        let is_under_way = |log: &v1::PartitionStatus| log.high_watermark >= first + 20;
        logs_show(&old.client, "t", "records are published", is_under_way).await;
        old.demote().await;
    };
    let (refused, ()) = tokio::join!(publish, demote);

    new.promote(old, "final", Some(&old.id));
    new.serves().await;
    assert_eq!(new.numbers().await, Vec::from_iter(0..refused));
    assert_eq!(old.has_role(ArchiveRole::Fenced).await.state(), ArchiveState::Fenced);
    assert!(!old.accepts(refused).await);

    // A publisher that has missed the last acknowledgement repeats that record.
    new.publish(refused - 1).await;
    new.publish(refused).await;
    assert_eq!(new.numbers().await, Vec::from_iter(0..=refused));
    refused + 1
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_to_a_standby_and_back_loses_and_duplicates_no_record() {
    let west_bucket = Bucket::create();
    let east_bucket = Bucket::create();
    let west = Site::primary(3, &west_bucket).await;
    let east = Site::standby(3, &east_bucket, &west).await;

    let own = v1::TopicSpec { partitions: 1, replicas: 3, ..Default::default() };
    let request = requests::topic("own", own);
    eventually("the standby refuses a topic", async || {
        match east.client.admin().await?.apply_topic(request.clone()).await.map_err(Error::from) {
            Ok(_) => panic!("the standby has created a topic"),
            Err(error) if error.reason() == "STANDBY" => Ok(()),
            Err(error) => Err(error),
        }
    })
    .await;
    let count = switch(&west, &east, 0).await;

    drop(west);
    let west = Site::standby(3, &west_bucket, &east).await;
    switch(&east, &west, count).await;
    points_continue(&west.client, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_an_undone_demotion_nor_a_rehearsal_stops_the_source() {
    let buckets = [Bucket::create(), Bucket::create()];
    let source = Site::primary(1, &buckets[0]).await;
    let rehearsal = Site::standby(1, &buckets[1], &source).await;
    source.publish(0).await;

    source.demote().await;
    assert!(!source.accepts(99).await);
    status_shows(&rehearsal.client, "the final point is copied", |status| status.is_final).await;

    source.configure(json!({}));
    source.publish(1).await;
    rehearsal.catches_up_with(&source).await;
    rehearsal.promote(&source, "final", Some(&source.id));
    rehearsal.refuses_promotion("no final point").await;

    rehearsal.promote(&source, "exact", None);
    rehearsal.serves().await;
    rehearsal.publish(2).await;
    points_continue(&rehearsal.client, 1).await;
    points_continue(&source.client, LATER_POINTS).await;
    assert!(source.accepts(3).await);
    assert_eq!(rehearsal.numbers().await, [0, 1, 2]);
    assert_eq!(source.numbers().await, [0, 1, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rehearsal_in_the_bucket_of_another_cluster_is_refused() {
    let [east, west] = [(); 2].map(|()| Bucket::create());
    let primary = Site::primary(1, &east).await;
    let standby = Site::standby(1, &west, &primary).await;
    standby.catches_up_with(&primary).await;
    primary.demote().await;
    status_shows(&standby.client, "it has the final point", |status| status.is_final).await;

    for (bucket, source) in [(&east, &standby), (&west, &primary)] {
        let sections = json!({"standby": {"source": {"url": source.url}, "promote": "latest"}});
        let rehearsal = Site::start(1, bucket, sections).await;
        rehearsal.refuses_promotion("give a rehearsal an empty url").await;
    }
}

async fn subscribe_pushed(source: &Site) {
    let endpoint = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}/", endpoint.local_addr().unwrap());
    let push = Some(v1::Push { endpoint, ..Default::default() });
    let pushed = v1::SubscriptionSpec { push, ..spec("t", v1::SubscriptionMode::Shared) };
    subscribe(&source.client, "s", pushed).await.unwrap();
}

async fn withholds_pushes(site: &Site) -> Option<bool> {
    let logs = site.client.describe(&["t".to_owned()]).await.unwrap_or_default();
    let status = logs.iter().flat_map(|log| &log.subscriptions).next();
    status.map(|status| status.push_refusal.contains("rehearsal"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rehearsal_calls_no_push_endpoint_until_it_is_kept() {
    let buckets = [Bucket::create(), Bucket::create()];
    let source = Site::primary(1, &buckets[0]).await;
    subscribe_pushed(&source).await;

    let rehearsal = Site::standby(1, &buckets[1], &source).await;
    rehearsal.catches_up_with(&source).await;
    for command in [&["backup", "-"][..], &["publish", "t", "x"]] {
        let (code, _, error) = run(&rehearsal.cluster, command, "");
        assert!(code != 0 && error.contains("is a standby"), "{error}");
    }
    rehearsal.promote(&source, "exact", None);
    rehearsal.serves().await;

    let is_withheld = async || withholds_pushes(&rehearsal).await;
    eventually_is("the rehearsal refuses", Some(true), is_withheld).await;
    rehearsal.configure(json!({"standby": {"source": {"url": source.url}}}));
    rehearsal.refuses_promotion("so it is no standby").await;
    assert_eq!(is_withheld().await, Some(true));

    rehearsal.promote(&source, "exact", Some(&source.id));
    let is_refused = |status: &ArchiveStatus| status.message.contains("without replacing");
    let refused = status_shows(&rehearsal.client, "its fence is refused", is_refused).await;
    let later = refused.newest.map_or(0, |point| point.number) + LATER_POINTS;
    let has_gone_on = |status: &ArchiveStatus| status.newest.is_some_and(|at| at.number >= later);
    status_shows(&rehearsal.client, "its points continue", has_gone_on).await;
    assert_eq!(is_withheld().await, Some(true));

    rehearsal.configure(json!({}));
    eventually_is("it is an ordinary cluster", Some(false), is_withheld).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_calls_the_push_endpoints_of_the_cluster_that_it_replaces() {
    let buckets = [Bucket::create(), Bucket::create()];
    let source = Site::primary(1, &buckets[0]).await;
    subscribe_pushed(&source).await;
    let successor = Site::standby(1, &buckets[1], &source).await;
    successor.catches_up_with(&source).await;

    successor.promote(&source, "exact", Some(&source.id));
    successor.serves().await;
    points_continue(&successor.client, LATER_POINTS).await;
    eventually_is("it pushes", Some(false), async || withholds_pushes(&successor).await).await;

    successor.promote(&source, "exact", None);
    points_continue(&successor.client, LATER_POINTS).await;
    assert_eq!(withholds_pushes(&successor).await, Some(false));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fenced_cluster_that_is_meant_to_be_a_standby_does_not_serve_at_an_empty_url() {
    let [east, west, empty] = [(); 3].map(|()| Bucket::create());
    let old = Site::primary(1, &east).await;
    let new = Site::standby(1, &west, &old).await;
    new.catches_up_with(&old).await;
    new.promote(&old, "exact", Some(&old.id));
    has_state(&old.client, ArchiveState::Fenced).await;

    write_settings(
        old.folder.path(),
        &empty.url(),
        json!({"standby": {"source": {"url": new.url}}}),
    );
    let is_explained = |status: &ArchiveStatus| {
        status.url == empty.url() && status.message.contains("a standby needs empty volumes")
    };
    status_shows(&old.client, "it says what is missing", is_explained).await;
    assert!(!old.accepts(0).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_demoted_cluster_tells_its_consumers_why_they_get_nothing() {
    let bucket = Bucket::create();
    let site = Site::primary(3, &bucket).await;
    site.amqp().await.declare("jobs", &[]).await.unwrap();

    // Two of these brokers forward to the leader.
    let addresses = site.cluster.addresses("amqp");
    let mut consumers = Vec::new();
    for address in &addresses {
        let mut consumer = AmqpClient::connect(address).await.unwrap();
        consumer.consume("jobs", 1).await.unwrap();
        consumers.push(consumer);
    }
    site.demote().await;

    for (address, mut earlier) in addresses.iter().zip(consumers) {
        let mut later = AmqpClient::connect(address).await.unwrap();
        let mut getter = AmqpClient::connect(address).await.unwrap();
        let get = BasicGet { queue: short("jobs"), ..Default::default() };

        for closed in [
            earlier.next().await.unwrap_err(),
            later.consume("jobs", 1).await.unwrap_err(),
            getter.call(get).await.unwrap_err(),
        ] {
            assert!(closed.1.contains("was demoted"), "{closed:?}");
        }
    }

    let pull = v1::PullMessagesRequest { subscription: "jobs".into(), ..Default::default() };
    let mut service = SubscriberClient::new(site.client.any_broker().await.unwrap());
    assert_eq!(Error::from(service.pull(pull).await.unwrap_err()).reason(), "STANDBY");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_promotion_names_its_cause_and_does_not_fence_the_source() {
    let buckets = [Bucket::create(), Bucket::create()];
    let source = Site::primary(3, &buckets[0]).await;
    let waiting = json!({"standby": {"source": {"url": source.url}, "replaces": source.id}});
    let standby = Site::start(1, &buckets[1], waiting).await;
    standby.catches_up_with(&source).await;

    let wrong_id = format!("belongs to the cluster {}", source.id);
    for (point, replaces, cause) in [
        ("exact", standby.id.as_str(), wrong_id.as_str()),
        ("final", source.id.as_str(), "no final point"),
        ("999999", source.id.as_str(), "point 999999 does not exist yet"),
        // Its three replicas need three brokers.
        ("exact", source.id.as_str(), "the topic default/t"),
    ] {
        standby.promote(&source, point, Some(replaces));
        assert_eq!(standby.refuses_promotion(cause).await.role(), ArchiveRole::Standby);
    }
    points_continue(&source.client, LATER_POINTS).await;
    assert!(source.accepts(0).await);
    assert!(!standby.accepts(0).await);

    source.configure(json!({"standby": {"promote": "exact", "replaces": source.id}}));
    assert_eq!(source.refuses_promotion("has had topics").await.role(), ArchiveRole::Primary);
    assert!(source.accepts(1).await);
    assert_eq!(source.numbers().await, [0, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_serves_its_copies_after_a_lost_region_and_fences_the_source_later() {
    let buckets = [Bucket::create(), Bucket::create()];
    let source = Site::primary(1, &buckets[0]).await;
    let standby = Site::standby(1, &buckets[1], &source).await;
    publish_numbers(&source.client, "t", 0, 0..30).await;
    make_cold(&source.client, &["t"]).await;
    source.publish(30).await;
    standby.catches_up_with(&source).await;

    buckets[0].disconnect();
    has_state(&source.client, ArchiveState::BucketUnreachable).await;
    source.publish(98).await;
    standby.promote(&source, "exact", Some(&source.id));
    standby.serves().await;
    has_state(&standby.client, ArchiveState::SourceNotFenced).await;
    standby.publish(31).await;
    assert_eq!(standby.numbers().await, Vec::from_iter(0..32));

    buckets[0].connect();
    source.has_role(ArchiveRole::Fenced).await;
    assert!(!source.accepts(99).await);
    points_continue(&standby.client, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_that_fails_when_its_cluster_leaves_is_marked_once_it_returns() {
    let [earlier, later] = [(); 2].map(|()| Bucket::create());
    let site = Site::primary(1, &earlier).await;
    points_continue(&site.client, 1).await;

    earlier.disconnect();
    write_settings(site.folder.path(), &later.url(), json!({}));
    let has_moved = |status: &ArchiveStatus| {
        status.url == later.url() && status.state() == ArchiveState::Current
    };
    status_shows(&site.client, "it continues at the new url", has_moved).await;
    let _restarted = site.restart();

    earlier.connect();
    let is_left = async || !files(&earlier.objects().join("departures")).is_empty();
    eventually("the archive is marked", is_left).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_named_point_is_promoted_from_an_archive_that_its_cluster_has_left() {
    for has_new_url in [true, false] {
        let [earlier, later, own] = [(); 3].map(|()| Bucket::create());
        let source = Site::primary(1, &earlier).await;
        let standby = Site::standby(1, &own, &source).await;
        source.publish(0).await;
        standby.catches_up_with(&source).await;

        later.disconnect();
        match has_new_url {
            true => write_settings(source.folder.path(), &later.url(), json!({})),
            false => source.remove_archive(),
        }
        let is_left = async || !files(&earlier.objects().join("departures")).is_empty();
        eventually("the archive is marked", is_left).await;
        source.publish(1).await;

        standby.promote(&source, "exact", Some(&source.id));
        let advice = standby.refuses_promotion("has left the source").await.message;

        earlier.disconnect();
        standby.configure(json!({"standby": {"source": {"url": source.url}}}));
        has_state(&standby.client, ArchiveState::BucketUnreachable).await;
        standby.promote(&source, "latest", Some(&source.id));
        standby.refuses_promotion("has left the source").await;

        earlier.connect();
        standby.promote(&source, advice.rsplit(' ').next().unwrap(), Some(&source.id));
        standby.serves().await;
        assert_eq!(standby.numbers().await, [0]);
        status_shows(&standby.client, "the source still runs", |status| {
            status.state() == ArchiveState::SourceNotFenced && status.message.contains("has left")
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_returns_to_its_archive_is_fenced_there_and_says_so_without_it() {
    let [bucket, own] = [(); 2].map(|()| Bucket::create());
    let source = Site::primary(3, &bucket).await;
    let standby = Site::standby(3, &own, &source).await;
    standby.catches_up_with(&source).await;

    source.remove_archive();
    let is_left = async || !files(&bucket.objects().join("departures")).is_empty();
    eventually("the archive is marked", is_left).await;
    source.configure(json!({}));
    standby.catches_up_with(&source).await;
    standby.promote(&source, "exact", Some(&source.id));
    source.has_role(ArchiveRole::Fenced).await;

    source.remove_archive();
    for server in source.cluster.addresses("client") {
        status_shows(&Client::new(&server).unwrap(), "the fence is shown", |status| {
            status.role() == ArchiveRole::Fenced && status.message.contains("that was promoted")
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_with_swapped_urls_fences_the_cluster_whose_bucket_it_takes() {
    let [east, west] = [(); 2].map(|()| Bucket::create());
    let primary = Site::primary(1, &east).await;
    primary.publish(0).await;
    points_continue(&primary.client, LATER_POINTS).await;

    let standby =
        json!({"source": {"url": west.url()}, "promote": "exact", "replaces": primary.id});
    let successor = Site::start(1, &east, json!({"standby": standby})).await;
    successor.serves().await;
    primary.has_role(ArchiveRole::Fenced).await;
    assert!(!primary.accepts(1).await);
    assert_eq!(successor.numbers().await, [0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_that_ends_with_the_fence_of_another_standby_is_not_promoted_silently() {
    let [east, west, north] = [(); 3].map(|()| Bucket::create());
    let old = Site::primary(1, &east).await;
    let new = Site::standby(1, &west, &old).await;
    let forgotten = Site::standby(1, &north, &old).await;
    switch(&old, &new, 0).await;
    forgotten.refuses_promotion("continues elsewhere").await;
    drop(old);

    for point in ["final", "exact"] {
        let sections = json!({"standby": {"promote": point, "replaces": new.id}});
        Site::start(1, &east, sections).await.refuses_promotion("continues elsewhere").await;
    }

    let advice = forgotten.refuses_promotion("continues elsewhere").await.message;
    let point = advice.rsplit(' ').next().unwrap();
    let standby = json!({"source": {"url": east.url()}, "promote": point, "replaces": new.id});
    forgotten.configure(json!({"standby": standby}));
    forgotten.serves().await;
    status_shows(&forgotten.client, "the other one is named", |status| {
        status.state() == ArchiveState::SourceNotFenced && status.message.contains(&new.id)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_primary_that_gets_the_url_of_its_successor_is_fenced() {
    let [east, west] = [(); 2].map(|()| Bucket::create());
    let old = Site::primary(1, &east).await;
    let new = Site::standby(1, &west, &old).await;
    new.catches_up_with(&old).await;

    east.disconnect();
    new.promote(&old, "exact", Some(&old.id));
    new.serves().await;
    write_settings(old.folder.path(), &west.url(), json!({}));
    old.has_role(ArchiveRole::Fenced).await;
    assert!(!old.accepts(0).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_takes_neither_the_bucket_of_its_standby_nor_that_of_a_rehearsal() {
    let [east, west] = [(); 2].map(|()| Bucket::create());
    let primary = Site::primary(1, &east).await;
    let other = Site::standby(1, &west, &primary).await;
    other.catches_up_with(&primary).await;

    write_settings(primary.folder.path(), &west.url(), json!({}));
    let is_named = |status: &ArchiveStatus| status.message.contains("the copy of a standby");
    status_shows(&primary.client, "the standby is named", is_named).await;
    primary.configure(json!({}));
    other.catches_up_with(&primary).await;

    other.promote(&primary, "exact", None);
    other.serves().await;
    write_settings(primary.folder.path(), &west.url(), json!({}));
    has_state(&primary.client, ArchiveState::ArchiveInUse).await;
    assert!(primary.accepts(0).await);
    primary.configure(json!({}));
    points_continue(&primary.client, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_without_its_source_does_not_claim_to_have_fenced_it() {
    let [east, west] = [(); 2].map(|()| Bucket::create());
    let old = Site::primary(1, &east).await;
    let replaced = Site::standby(1, &west, &old).await;
    replaced.catches_up_with(&old).await;
    drop(replaced);
    let new = Site::standby(1, &west, &old).await;
    old.demote().await;
    status_shows(&new.client, "it has the final point", |status| status.is_final).await;

    east.disconnect();
    new.promote(&old, "final", Some(&old.id));
    new.refuses_promotion(&format!("set replaces to {}", old.id)).await;

    new.configure(json!({"standby": {"promote": "final", "replaces": old.id}}));
    new.refuses_promotion("only a copy").await;
    new.configure(json!({"standby": {"promote": "exact", "replaces": old.id}}));
    new.serves().await;
    has_state(&new.client, ArchiveState::SourceNotFenced).await;

    east.connect();
    new.promote(&old, "exact", Some(&old.id));
    old.has_role(ArchiveRole::Fenced).await;
    points_continue(&new.client, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fence_in_the_bucket_of_another_standby_does_not_count() {
    let [east, west, north] = [(); 3].map(|()| Bucket::create());
    let old = Site::primary(1, &east).await;
    let middle = Site::standby(1, &west, &old).await;
    let new = Site::standby(1, &north, &middle).await;
    new.catches_up_with(&old).await;

    new.promote(&middle, "final", Some(&old.id));
    new.refuses_promotion("only a copy").await;
    drop(middle.cluster);
    let source = json!({"url": middle.url});
    new.configure(json!({"standby": {"source": source, "promote": "exact", "replaces": old.id}}));
    new.serves().await;
    status_shows(&new.client, "the source is not fenced", |status| {
        status.state() == ArchiveState::SourceNotFenced && status.message.contains("only a copy")
    })
    .await;

    new.promote(&old, "exact", Some(&old.id));
    old.has_role(ArchiveRole::Fenced).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_demoted_cluster_does_not_resume_in_a_copy_of_its_archive() {
    let [east, copy] = [(); 2].map(|()| Bucket::create());
    let site = Site::primary(1, &east).await;
    site.demote().await;

    crate::archive_moves::copy(&east.objects(), &copy.objects());
    write_settings(site.folder.path(), &copy.url(), json!({}));
    status_shows(&site.client, "the copy is refused", |status| {
        status.message.contains("may still take the final point")
    })
    .await;
    assert!(!site.accepts(0).await);

    site.configure(json!({}));
    site.publish(0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promoted_cluster_changes_its_url_and_is_recovered_from_its_own_archive() {
    let [east, west, later] = [(); 3].map(|()| Bucket::create());
    let old = Site::primary(1, &east).await;
    let new = Site::standby(1, &west, &old).await;
    switch(&old, &new, 0).await;
    points_continue(&new.client, LATER_POINTS).await;

    let section = |replaces: &str| json!({"standby": {"source": {"url": old.url}, "promote": "exact", "replaces": replaces}});
    write_settings(new.folder.path(), &later.url(), section(&old.id));
    status_shows(&new.client, "the new archive is current", |status| {
        status.url == later.url() && status.state() == ArchiveState::Current
    })
    .await;

    let recovery = Site::start(1, &west, section(&new.id)).await;
    recovery.refuses_promotion("continues the source").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_demotion_ends_although_the_bucket_with_the_cold_records_is_empty() {
    let bucket = Bucket::create();
    let site = Site::primary(1, &bucket).await;
    publish_numbers(&site.client, "t", 0, 0..30).await;
    make_cold(&site.client, &["t"]).await;
    site.demote().await;

    let away = tempfile::tempdir().unwrap();
    std::fs::rename(bucket.objects(), away.path().join("objects")).unwrap();
    std::fs::create_dir_all(bucket.objects()).unwrap();
    site.configure(json!({}));
    site.command("topic trim t --before 30 --yes").await;
    site.publish(30).await;
    has_state(&site.client, ArchiveState::Current).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_that_takes_no_segments_is_not_current() {
    let bucket = Bucket::create();
    std::fs::write(bucket.objects().join("segments"), "").unwrap();
    let site = Site::primary(1, &bucket).await;
    publish_numbers(&site.client, "t", 0, 0..30).await;
    let is_named = |status: &ArchiveStatus| status.message.contains("no segment can be uploaded");
    status_shows(&site.client, "the failure is named", is_named).await;

    std::fs::remove_file(bucket.objects().join("segments")).unwrap();
    has_state(&site.client, ArchiveState::Current).await;
}
