//! Metadata of thousands of topics and subscriptions. It exceeds the default message limit of gRPC
//! clients, so it is sent in pages.

use prost::Message as _;
use std::cell::RefCell;
use std::path::Path;
use std::process::Command as Process;
use tonic::transport::Channel;
use weir_broker::Running;
use weir_core::machine::metadata::command::{
    ApplySubscription, ApplyTopic, Command, CommandKind, Placement,
};
use weir_core::machine::metadata::state::{Broker, MetadataState, SubscriptionSpec, TopicSpec};
use weir_harness::{PATIENCE, broker_config, eventually, eventually_is, program};
use weir_peer::formation::Identity;
use weir_proto::v1::metadata_client::MetadataClient;
use weir_proto::{digests, pages, v1};

const TOPICS: usize = 3_000;
const SUBSCRIPTIONS: usize = 2_000;
/// Number of partitions of the topic that the subscriptions read.
const PARTITIONS: usize = 8;
const PAGE_BYTES_MAX: usize = 3 << 20;
/// Default message limit of gRPC clients.
const USUAL_BYTES_MAX: usize = 4 << 20;

fn name(at: usize) -> String {
    format!("shop/n{at:0>250}")
}

/// Creates initial metadata of a cluster: topics, one of which has more partitions than the others,
/// and its subscriptions.
fn metadata() -> MetadataState {
    let me = Broker { id: 1, name: "weir-0".into(), ..Default::default() };
    let mut state = MetadataState::form("pages", &[me]);
    let mut apply = |kind: CommandKind| {
        state.apply(&Command::from(kind)).expect("it is applied");
    };
    for at in 0..TOPICS {
        let partitions = if at == 0 { PARTITIONS as u32 } else { 1 };
        let spec = TopicSpec { partitions, replicas: 1, ..Default::default() };
        let placements = (0..partitions).map(|_| Placement { brokers: vec![1] }).collect();
        let owner_uid = "u".repeat(128);
        apply(CommandKind::ApplyTopic(ApplyTopic {
            name: name(at),
            spec,
            owner_uid,
            generation: 1,
            placements,
        }));
    }
    for at in 0..SUBSCRIPTIONS {
        let filter = format!("key != '{}'", "x".repeat(1_900));
        let spec = SubscriptionSpec { topic: name(0), filter, ..Default::default() };
        apply(CommandKind::ApplySubscription(ApplySubscription {
            name: name(at),
            spec,
            ..Default::default()
        }));
    }
    state
}

/// Starts a broker of a cluster that has this metadata.
async fn broker(data: &Path, state: &MetadataState) -> Running {
    let store = weir_store::rocks::RocksStore::open(&data.join("db")).unwrap();
    let state = state.encode_to_vec().into();
    let identity = Identity { cluster_id: "pages".into(), broker_id: 1, active: true, state };
    store.put_own(weir_store::keys::incarnations::IDENTITY, &identity.encode_to_vec()).unwrap();
    drop(store);
    let running = weir_broker::start_within(broker_config(data, &[]), weir_harness::MEMORY_LIMIT)
        .await
        .unwrap();
    running.ready().await;
    running
}

/// Requests all pages with a client that has the default limit, and checks their sizes.
async fn get(client: &MetadataClient<Channel>) -> v1::GetMetadataResponse {
    let sizes = RefCell::new(Vec::new());
    let page = async |request| {
        let page = client.clone().get(request).await?.into_inner();
        sizes.borrow_mut().push(page.encoded_len());
        Ok(page)
    };
    let whole = pages::metadata(Default::default(), page).await.unwrap();
    assert!(sizes.borrow().iter().all(|size| *size <= PAGE_BYTES_MAX), "{sizes:?}");
    whole
}

async fn describe(client: &MetadataClient<Channel>) -> v1::DescribeResponse {
    let sizes = RefCell::new(Vec::new());
    let page = async |request| {
        let page = client.clone().describe(request).await?.into_inner();
        sizes.borrow_mut().push(page.encoded_len());
        Ok(page)
    };
    let whole = pages::describe(Default::default(), page).await.unwrap();
    assert!(sizes.borrow().iter().all(|size| *size <= PAGE_BYTES_MAX), "{sizes:?}");
    whole
}

async fn check_that_known_answers_are_not_repeated(client: &MetadataClient<Channel>) {
    let ask = async |version, known_digest| {
        let known_version = Some(version);
        let request = v1::GetMetadataRequest { known_version, known_digest, ..Default::default() };
        client.clone().get(request).await.unwrap().into_inner()
    };
    let (digest, short) = eventually("the metadata rests", async || {
        let known = get(client).await;
        let digest = digests::metadata(&known);
        let answer = ask(known.version, digest).await;
        if answer.unchanged { Ok((digest, answer)) } else { Err(answer.version) }
    })
    .await;
    assert_eq!((short.brokers.len(), short.topics.len(), short.subscriptions.len()), (1, 0, 0));
    assert!(!ask(short.version - 1, digest).await.unchanged);
    assert!(!ask(short.version, !digest).await.unchanged);
}

async fn check_that_routes_are_small(client: &MetadataClient<Channel>, whole_bytes: usize) {
    let topics = vec![name(7), name(TOPICS), name(0)];
    let request = v1::GetMetadataRequest { topics, only_routes: true, ..Default::default() };
    let routes = client.clone().get(request).await.unwrap().into_inner();

    assert_eq!(Vec::from_iter(routes.topics.iter().map(|t| t.name.clone())), [name(0), name(7)]);
    assert_eq!((routes.brokers.len(), routes.subscriptions.len()), (1, 0));
    println!("routes have {} of {whole_bytes} bytes", routes.encoded_len());
    assert!(routes.encoded_len() < whole_bytes / 1_000);
}

fn names<'a>(all: impl Iterator<Item = &'a String>) -> Vec<&'a str> {
    let mut names: Vec<&str> = all.map(String::as_str).collect();
    names.sort_unstable();
    names
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_of_thousands_of_topics_and_subscriptions_reaches_clients_with_default_limits() {
    let data = tempfile::tempdir().unwrap();
    let state = metadata();
    let running = broker(data.path(), &state).await;
    let address = running.client.to_string();
    let client = MetadataClient::connect(format!("http://{address}")).await.unwrap();
    let got = get(&client).await;
    assert_eq!(names(got.topics.iter().map(|t| &t.name)), names(state.topics.keys()));
    assert_eq!(names(got.subscriptions.iter().map(|s| &s.name)), names(state.subscriptions.keys()));
    assert!(got.encoded_len() > USUAL_BYTES_MAX, "one page would be enough: {}", got.encoded_len());
    // each partition and each position appears once
    let described = eventually("all are described", async || {
        let described = describe(&client).await;
        let positions: usize = described.partitions.iter().map(|p| p.subscriptions.len()).sum();
        let counts = (described.partitions.len(), positions);
        let is_whole = counts == (TOPICS + PARTITIONS, PARTITIONS * SUBSCRIPTIONS);
        if is_whole { Ok(described) } else { Err(counts) }
    })
    .await;
    assert!(
        described.encoded_len() > USUAL_BYTES_MAX,
        "one page would be enough: {}",
        described.encoded_len()
    );
    for partition in described.partitions.iter().filter(|p| p.topic == name(0)) {
        assert_eq!(
            names(partition.subscriptions.iter().map(|s| &s.subscription)),
            names(state.subscriptions.keys()),
            "{}",
            partition.partition
        );
    }
    let groups: std::collections::BTreeSet<u64> =
        described.partitions.iter().map(|p| p.group).collect();
    assert_eq!(groups.len(), described.partitions.len());

    let request = v1::DescribeRequest { only_unhealthy: true, ..Default::default() };
    let unhealthy = client.clone().describe(request).await.unwrap().into_inner();
    let digest = digests::sum(described.partitions.iter().map(digests::members));
    assert_eq!((unhealthy.partitions.len(), unhealthy.healthy_digest), (0, Some(digest)));
    check_that_known_answers_are_not_repeated(&client).await;
    check_that_routes_are_small(&client, got.encoded_len()).await;

    // the same through the client library and the command line
    let weir = weir_client::Client::new(&address).unwrap();
    let cluster = weir.connect(PATIENCE).await.unwrap();
    assert_eq!(
        (cluster.metadata.topics.len(), cluster.metadata.subscriptions.len()),
        (TOPICS, SUBSCRIPTIONS)
    );
    // without a list of topics, the metadata group is not included
    for (topics, count) in [
        (vec![], described.partitions.len()),
        ((0..TOPICS).map(name).collect(), TOPICS + PARTITIONS - 1),
    ] {
        // partitions are missing while their broker has not announced its address or does not
        // answer in time
        let seen = async || weir.describe(&topics).await.map(|statuses| statuses.len()).ok();
        eventually_is("all are described", Some(count), seen).await;
    }
    for (kind, count) in [("topic", TOPICS), ("subscription", SUBSCRIPTIONS)] {
        let list =
            Process::new(program()).args(["--server", &address, kind, "list"]).output().unwrap();
        let list = String::from_utf8_lossy(&list.stdout).into_owned();
        assert_eq!(list.lines().filter(|line| line.contains("shop/n")).count(), count, "{kind}");
    }
    for wrong in ["x", "subscription"] {
        let request = v1::GetMetadataRequest { page_token: wrong.into(), ..Default::default() };
        assert_eq!(
            client.clone().get(request).await.unwrap_err().code(),
            tonic::Code::InvalidArgument
        );
        let request = v1::DescribeRequest { page_token: wrong.into(), ..Default::default() };
        assert_eq!(
            client.clone().describe(request).await.unwrap_err().code(),
            tonic::Code::InvalidArgument
        );
    }
    running.stop().await;
}
