//! What the tests do with a cluster through the client: declare, read, and wait.

pub(crate) mod archives;
pub(crate) mod endpoint;
pub(crate) mod kafka_calls;
pub(crate) mod net;
pub(crate) mod power;
pub(crate) mod writer;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Instant;
use weir_client::consumer::{From, Message, read_partition};
use weir_client::producer::Producer;
use weir_client::subscriber::{Delivered, Subscriber};
use weir_client::transport::Transport;
use weir_client::{Client, Error, Record};
use weir_harness::{
    Builder, Cluster, PATIENCE, Spawned, eventually, eventually_blocking, requests,
};
use weir_proto::v1;
use weir_proto::v1::admin_client::AdminClient;

/// Returns the stores in a broker's folder that were renamed, because an empty one replaced them.
pub(crate) fn replaced_stores(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.file_name().unwrap().to_str().unwrap().starts_with("db.")).collect()
}

/// Starts a cluster. Returns a client, too.
pub(crate) fn launch(builder: Builder) -> (Cluster, Client) {
    let cluster = builder.start();
    let client = Client::new(&cluster.servers).unwrap();
    (cluster, client)
}

/// Starts a cluster without topics.
pub(crate) fn empty(brokers: u32) -> (Cluster, Client) {
    launch(Cluster::builder().brokers(brokers))
}

/// Starts a cluster with a topic `t` of one partition, which has a replica on each broker.
pub(crate) async fn start(brokers: u32) -> (Cluster, Client) {
    start_with_partitions(brokers, 1).await
}

pub(crate) async fn start_with_partitions(brokers: u32, partitions: u32) -> (Cluster, Client) {
    let (cluster, client) = empty(brokers);
    make_topic(&client, "t", partitions, brokers).await;
    (cluster, client)
}

/// Returns the administrator's client of a secure cluster.
pub(crate) fn administrator(cluster: &Cluster) -> Client {
    let client = Client::builder().ca_file(cluster.file("ca_file"));
    client.token_file(cluster.file("admin_token_file")).build(&cluster.servers).unwrap()
}

pub(crate) async fn make_topic(client: &Client, name: &str, partitions: u32, replicas: u32) {
    make_topic_of(client, name, v1::TopicSpec { partitions, replicas, ..Default::default() }).await;
}

pub(crate) async fn make_topic_of(client: &Client, name: &str, spec: v1::TopicSpec) {
    client.connect(PATIENCE).await.unwrap();
    let request = requests::topic(name, spec);
    change(client, async |mut admin| admin.apply_topic(request.clone()).await).await.unwrap();
    metadata_shows(client, "the topic has leaders", |known| {
        known.topic(name).is_some_and(|t| t.partitions.iter().all(|p| p.leader != 0))
    })
    .await;
}

/// Waits until the metadata meets a condition, and returns it.
pub(crate) async fn metadata_shows(
    client: &Client,
    what: &str,
    holds: impl Fn(&weir_client::Cluster) -> bool,
) -> Arc<weir_client::Cluster> {
    eventually(what, async || match client.refresh().await {
        Ok(known) if holds(&known) => Ok(known),
        other => Err(other.map(|known| known.metadata.clone())),
    })
    .await
}

/// Returns id and name of the broker that leads a topic's first partition, once there is one.
pub(crate) async fn leader(client: &Client, topic: &str) -> (u64, String) {
    eventually("the topic has a leader", async || {
        let known = refreshed(client).await;
        let id = known.topic(topic)?.partitions[0].leader;
        known.metadata.brokers.iter().find(|b| b.id == id).map(|b| (id, b.name.clone()))
    })
    .await
}

/// Waits until the preferred replicas lead a topic, or all topics. Leadership returns to them some
/// seconds after a start, and messages are delivered again whose acknowledgements were on their way.
pub(crate) async fn preferred_replicas_lead(client: &Client, topic: Option<&str>) {
    metadata_shows(client, "the preferred replicas lead", |known| {
        let is_meant = |t: &&v1::Topic| topic.is_none_or(|name| t.name == client.full_name(name));
        let topics = known.metadata.topics.iter().filter(is_meant);
        let mut partitions = topics.flat_map(|t| &t.partitions).peekable();
        partitions.peek().is_some() && partitions.all(|p| p.replicas.first() == Some(&p.leader))
    })
    .await;
}

/// Makes an administrative call, and repeats it while there is no metadata leader. Afterwards this
/// client has the changed metadata. Other brokers may receive it a moment later.
pub(crate) async fn change(
    client: &Client,
    call: impl AsyncFn(
        AdminClient<Transport>,
    ) -> Result<tonic::Response<v1::ApplyResponse>, tonic::Status>,
) -> Result<(), Error> {
    let applied =
        eventually("the call is available", async || match call(client.admin().await?).await {
            Err(status) if status.code() == tonic::Code::Unavailable => Err(Error::from(status)),
            result => Ok(result),
        });
    let version = applied.await?.into_inner().version;
    client.refresh_to(version, PATIENCE).await.map(drop)
}

/// Returns new metadata from any broker, however long that takes.
pub(crate) async fn refreshed(client: &Client) -> Arc<weir_client::Cluster> {
    client.connect(PATIENCE).await.unwrap()
}

/// Creates a subscription from the beginning of a topic, and waits until it has a position in every
/// partition.
pub(crate) async fn make_subscription(
    client: &Client,
    name: &str,
    topic: &str,
    mode: v1::SubscriptionMode,
) {
    subscribe(client, name, spec(topic, mode)).await.unwrap();
}

/// Returns the spec of a subscription from the beginning of a topic.
pub(crate) fn spec(topic: &str, mode: v1::SubscriptionMode) -> v1::SubscriptionSpec {
    v1::SubscriptionSpec {
        topic: topic.into(),
        from_earliest: true,
        mode: mode.into(),
        ..Default::default()
    }
}

/// Creates a subscription.
pub(crate) async fn subscribe(
    client: &Client,
    name: &str,
    spec: v1::SubscriptionSpec,
) -> Result<(), Error> {
    let request = requests::subscription(name, spec);
    change(client, async |mut admin| admin.apply_subscription(request.clone()).await).await
}

/// Deletes a topic.
pub(crate) async fn delete_topic(client: &Client, name: &str) {
    let request = v1::DeleteRequest { name: name.into(), ..Default::default() };
    change(client, async |mut admin| admin.delete_topic(request.clone()).await).await.unwrap();
}

/// Deletes a subscription.
pub(crate) async fn delete_subscription(client: &Client, name: &str) {
    let request = v1::DeleteRequest { name: name.into(), ..Default::default() };
    change(client, async |mut admin| admin.delete_subscription(request.clone()).await)
        .await
        .unwrap();
}

/// Returns the number of unacknowledged messages of a subscription. It waits until the leaders of
/// all partitions of these topics have reported, because a leader that is slow to answer is missing
/// from the result.
pub(crate) async fn backlog(client: &Client, subscription: &str, topics: &[&str]) -> u64 {
    let full = client.full_name(subscription);
    eventually("all leaders report their backlog", async || {
        let cluster = refreshed(client).await;
        let partitions = topics
            .iter()
            .map(|t| cluster.topic(t).map_or(0, |t| t.partitions.len()))
            .sum::<usize>();
        let names: Vec<String> = topics.iter().map(|t| (*t).to_owned()).collect();
        let statuses = client.describe(&names).await.map_err(|e| e.to_string())?;
        let of_each =
            statuses.iter().filter_map(|p| p.subscriptions.iter().find(|s| s.subscription == full));
        let of_each: Vec<u64> = of_each.map(|s| s.backlog).collect();
        if of_each.len() == partitions {
            Ok(of_each.iter().sum::<u64>())
        } else {
            Err(format!("{} of {partitions}", of_each.len()))
        }
    })
    .await
}

/// Returns the output of the command line, which must succeed.
pub(crate) fn weir(cluster: &Cluster, args: &[&str]) -> String {
    // a killed broker may have been the metadata leader
    let output = eventually_blocking("the metadata has a leader", || {
        let output = cluster.weir().args(args).output().unwrap();
        let lacks_leader = String::from_utf8_lossy(&output.stderr).contains("metadata leader");
        if lacks_leader && !output.status.success() { Err(output) } else { Ok(output) }
    });
    assert!(output.status.success(), "weir {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Runs the command line with this input. Returns exit code, standard output and standard error.
pub(crate) fn run(
    cluster: &Cluster,
    args: &[&str],
    input: impl AsRef<[u8]>,
) -> (i32, String, String) {
    run_command(cluster.weir().args(args), input)
}

/// [`run`] for a prepared command.
pub(crate) fn run_command(weir: &mut Command, input: impl AsRef<[u8]>) -> (i32, String, String) {
    weir.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut weir = Spawned::new(weir);
    give_input(&mut weir, input.as_ref());
    let output = weir.output();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

/// Writes the standard input of a command and closes it. One that needs none may have ended.
pub(crate) fn give_input(child: &mut Child, input: &[u8]) {
    if let Err(error) = child.stdin.take().unwrap().write_all(input) {
        assert_eq!(error.kind(), std::io::ErrorKind::BrokenPipe);
    }
}

/// Returns the standard output of a [`run`] that must succeed.
pub(crate) fn good(cluster: &Cluster, args: &[&str], input: impl AsRef<[u8]>) -> String {
    let (code, out, err) = run(cluster, args, input);
    assert_eq!(code, 0, "weir {args:?}: {err}");
    out
}

/// Sends all records at once, and waits for their acknowledgements.
pub(crate) async fn publish_all(
    client: &Client,
    topic: &str,
    records: impl IntoIterator<Item = Record>,
) -> Result<(), Error> {
    let producer = Producer::open(client, topic, Default::default()).await?;
    let mut receipts = Vec::new();
    for record in records {
        receipts.push(producer.send(record).await?);
    }
    futures::future::try_join_all(receipts).await.map(drop)
}

/// Returns the next message of a subscription.
pub(crate) async fn next(subscriber: &mut Subscriber) -> Delivered {
    let next = tokio::time::timeout(PATIENCE, subscriber.next()).await.expect("a message arrives");
    next.expect("the subscription is open").unwrap()
}

/// Returns the number that is the value of a message.
pub(crate) fn number(message: &Message) -> u64 {
    std::str::from_utf8(message.record.value.as_ref().unwrap()).unwrap().parse().unwrap()
}

/// Returns all messages of a topic by partition, from the beginning to the current end.
pub(crate) async fn read_all(client: &Client, topic: &str, partitions: u32) -> Vec<Message> {
    let mut out = Vec::new();
    for partition in 0..partitions {
        read(client, topic, partition, |message| out.push(message)).await;
    }
    out
}

/// Reads the messages of a partition, from the beginning to the current end.
async fn read(client: &Client, topic: &str, partition: u32, mut take: impl FnMut(Message)) {
    let (mut from, end) = (From::Earliest, Instant::now() + PATIENCE);
    loop {
        let (sender, mut receiver) = tokio::sync::mpsc::channel(16);
        tokio::spawn(read_partition(
            client.clone(),
            topic.to_owned(),
            partition,
            from,
            true,
            sender,
        ));
        let mut ended = Ok(());
        while let Some(read) = receiver.recv().await {
            match read {
                Ok(messages) => messages.into_iter().for_each(|message| {
                    from = From::Offset(message.offset + 1);
                    take(message);
                }),
                Err(error) => ended = Err(error),
            }
        }
        match ended {
            Ok(()) => return,
            // killed brokers may need more time to start than a call waits
            Err(Error::Deadline { .. }) if Instant::now() < end => {}
            Err(error) => panic!("{topic}/{partition}: {error}"),
        }
    }
}

/// Waits until all partitions of a topic have this number of replicas, and all of them are in sync.
pub(crate) async fn in_sync(client: &Client, topic: &str, replicas: usize) {
    eventually("all replicas in sync", async || {
        let seen = client.describe(&[topic.to_owned()]).await.map_err(|e| e.to_string())?;
        let whole = |p: &v1::PartitionStatus| {
            p.replicas.iter().filter(|r| r.in_sync && r.voter).count() == replicas
        };
        let settled = client
            .refresh()
            .await
            .is_ok_and(|c| c.topic(topic).is_some_and(|t| t.partitions.iter().all(|p| p.settled)));
        if settled && !seen.is_empty() && seen.iter().all(whole) {
            Ok(())
        } else {
            Err(format!("{seen:?}"))
        }
    })
    .await;
}
