//! A client in the process of its broker.

use crate::node::{connect, make_topic, subscribe};
use std::path::Path;
use std::time::Duration;
use weir_broker::config::Config;
use weir_client::producer::Producer;
use weir_client::subscriber::Subscriber;
use weir_client::{Client, Error, Record};
use weir_harness::{PATIENCE, broker_config, connections, eventually_is};
use weir_proto::v1;

fn config(data: &Path) -> Config {
    Config { inproc: true, ..broker_config(data, &["--name=here", "--connections-max=100"]) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_of_the_same_process_is_reached_without_a_socket() {
    let folder = tempfile::tempdir().unwrap();
    let running = weir_broker::start(config(&folder.path().join("one"))).await.unwrap();
    running.ready().await;
    let admin = connect(running.client).await;
    make_topic(admin.clone(), "t", 2).await;
    subscribe(
        admin,
        "s",
        v1::SubscriptionSpec { topic: "t".into(), from_earliest: true, ..Default::default() },
    )
    .await;
    eventually_is("the administrator has left", 0, async || connections(running.client)).await;

    let client = Client::new("inproc:here").unwrap();
    client.connect(PATIENCE).await.unwrap();
    let producer = Producer::open(&client, "t", Default::default()).await.unwrap();
    let mut subscriber = Subscriber::open(&client, "s", Default::default()).await.unwrap();
    for at in 0..10u8 {
        let record = Record { value: Some(vec![at].into()), ..Default::default() };
        producer.send(record).await.unwrap().await.unwrap();
        let delivered = subscriber.next().await.unwrap().unwrap();
        assert_eq!(delivered.message.record.value.as_deref(), Some(&[at][..]));
        delivered.ack();
    }
    subscriber.close().await;
    drop(producer);
    assert_eq!(connections(running.client), 0, "it went over TCP");
    let twin = weir_broker::start(config(&folder.path().join("two"))).await;
    assert!(
        twin.err()
            .unwrap()
            .to_string()
            .contains("another broker in this process has the name 'here'")
    );
    running.stop().await;
    let gone = Client::new("inproc:here").unwrap().connect(Duration::from_millis(200)).await;
    assert!(matches!(gone, Err(Error::Deadline { .. })), "{gone:?}");
}
