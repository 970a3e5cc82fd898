//! Network faults between real processes. Each broker runs in its own network namespace.

use crate::cluster;
use crate::cluster::net::{Net, inside};
use crate::cluster::writer::{Writer, check};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use weir_client::{Client, proto as v1};
use weir_harness::{PATIENCE, eventually, requests};

/// Returns broker id and term if the broker at this index leads the only partition of `t`.
async fn claim(client: &Client, at: usize) -> Option<(u64, u64)> {
    let channel = client.channel(&Net::client_address(at)).unwrap();
    let mut metadata = v1::metadata_client::MetadataClient::new(channel);
    let asked =
        metadata.describe(v1::DescribeRequest { topics: vec!["t".into()], ..Default::default() });
    let answer = tokio::time::timeout(Duration::from_secs(1), asked).await.ok()?.ok()?.into_inner();
    let led = answer.partitions.iter().find(|p| p.topic.ends_with('t'))?;
    Some((answer.broker, led.term))
}

/// Returns the index of the leader's broker, and its term.
async fn leader(client: &Client, among: &[usize]) -> (usize, u64) {
    eventually("the partition has a leader", async || {
        for at in among {
            if let Some((_, term)) = claim(client, *at).await {
                return Some((*at, term));
            }
        }
        None
    })
    .await
}

/// Starts three or five brokers, and a writer to one partition.
async fn begin(count: usize, replicas: u32) -> (Net, Client, Writer) {
    let net = Net::start(count);
    let client = Client::new(&net.servers()).unwrap();
    let spec = v1::TopicSpec { partitions: 1, replicas, ..Default::default() };
    cluster::make_topic_of(&client, "t", spec).await;
    let writer = Writer::start_on(&client, "t").await;
    cluster::in_sync(&client, "t", replicas as usize).await;
    writer.surge().await;
    (net, client, writer)
}

/// Restores the network, and checks that records are acknowledged again and no acknowledged one is
/// lost.
async fn end(net: Net, client: Client, writer: Writer, replicas: usize) {
    net.heal();
    writer.wait_for_acks(1_001).await;
    let (seen, unknown) = writer.finish().await;
    println!("{} acknowledged, {unknown} unknown", seen.acknowledged());
    cluster::in_sync(&client, "t", replicas).await;
    check(&client, "t", 1, &seen).await;
}

async fn wait_for_more_acks(writer: &Writer) -> Duration {
    let begun = Instant::now();
    writer.wait_for_acks(241).await;
    begun.elapsed()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_cut_from_its_followers_acknowledges_nothing_and_steps_down() {
    if !inside() {
        return;
    }
    let (net, client, writer) = begin(3, 3).await;
    let (old, _) = leader(&client, &[0, 1, 2]).await;
    let others: Vec<usize> = (0..3).filter(|at| *at != old).collect();
    let mut publisher = v1::publisher_client::PublisherClient::new(
        client.channel(&Net::client_address(old)).unwrap(),
    );
    others.iter().for_each(|other| net.cut(old, *other));
    let cut = Instant::now();
    let messages = vec![v1::Message { value: Some("900-0".into()), ..Default::default() }];
    let mut request = tonic::Request::new(requests::publish("t", messages));
    request.set_timeout(Duration::from_secs(5));
    publisher
        .publish(request)
        .await
        .expect_err("a leader without its followers acknowledged a record");
    eventually("the old leader steps down", async || claim(&client, old).await.map_or(Ok(()), Err))
        .await;
    println!("the old leader stepped down {:?} after the cut", cut.elapsed());
    let (new, _) = leader(&client, &others).await;
    wait_for_more_acks(&writer).await;
    println!("weir-{new} leads; acknowledgements resumed {:?} after the cut", cut.elapsed());
    end(net, client, writer, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_one_way_cut_there_is_one_leader_and_terms_grow_slowly() {
    if !inside() {
        return;
    }
    let (net, client, writer) = begin(3, 3).await;
    let (_, first) = leader(&client, &[0, 1, 2]).await;
    let mut terms = vec![first];
    for to_followers in [true, false] {
        let (old, _) = leader(&client, &[0, 1, 2]).await;
        for other in (0..3).filter(|at| *at != old) {
            if to_followers { net.cut_one_way(old, other) } else { net.cut_one_way(other, old) }
        }
        let cut = Instant::now();
        wait_for_more_acks(&writer).await;
        println!(
            "a one-way cut, from the leader: {to_followers}; \
             acknowledgements resumed {:?} after it",
            cut.elapsed()
        );
        tokio::time::sleep(Duration::from_secs(8)).await;
        let others: Vec<usize> = (0..3).filter(|at| *at != old).collect();
        terms.push(leader(&client, &others).await.1);
        net.heal();
        wait_for_more_acks(&writer).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    terms.push(leader(&client, &[0, 1, 2]).await.1);
    println!("terms: {terms:?}");
    assert!(terms[terms.len() - 1] - first < 12, "terms grow without limit: {terms:?}");
    end(net, client, writer, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_a_bridge_between_two_sides_each_term_has_one_leader_and_one_side_commits() {
    if !inside() {
        return;
    }
    let (net, client, writer) = begin(5, 5).await;
    // 0 and 1 are on one side, 3 and 4 on the other, and 2 reaches all
    [(0, 3), (0, 4), (1, 3), (1, 4)].into_iter().for_each(|(one, other)| net.cut(one, other));
    let cut = Instant::now();
    wait_for_more_acks(&writer).await;
    println!("a bridge; acknowledgements resumed {:?} after it", cut.elapsed());
    let mut leaders: BTreeMap<u64, u64> = BTreeMap::new();
    let before = writer.acknowledged();
    while cut.elapsed() < Duration::from_secs(15) || writer.acknowledged() <= before + 1_000 {
        assert!(cut.elapsed() < PATIENCE, "no side commits, although one has a majority");
        for at in 0..5 {
            let Some((broker, term)) = claim(&client, at).await else { continue };
            assert_eq!(
                *leaders.entry(term).or_insert(broker),
                broker,
                "two brokers lead in term {term}"
            );
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    println!("leaders by term: {leaders:?}");
    assert!(leaders.len() < 8, "leadership does not settle: {leaders:?}");
    end(net, client, writer, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lossy_or_slow_network_delays_records_and_loses_none() {
    if !inside() {
        return;
    }
    let (net, client, writer) = begin(3, 3).await;
    net.lose(0.05);
    let lossy = wait_for_more_acks(&writer).await;
    tokio::time::sleep(Duration::from_secs(6)).await;
    let with_loss = writer.take_gap();
    net.heal();
    // 12 keys with 20 records of 1 KiB in flight to two followers: more than the links carry in 100
    // ms
    net.slow(20, 100);
    writer.surge_for(Duration::from_secs(6));
    let slow = wait_for_more_acks(&writer).await;
    tokio::time::sleep(Duration::from_secs(6)).await;
    println!(
        "first acks after {lossy:?} with loss (longest gap {with_loss:?}), \
         {slow:?} over slow links (longest gap {:?})",
        writer.take_gap()
    );
    end(net, client, writer, 3).await;
}
