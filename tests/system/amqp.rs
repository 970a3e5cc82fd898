//! Publishers and consumers of AMQP 0-9-1 at each of three brokers, while the leaders of their
//! queue are killed or paused.

use crate::cluster;
use futures::future::join_all;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use weir_amqp_client::methods::{BasicAck, BasicNack, ConfirmSelect};
use weir_amqp_client::{Client, Closed, LOST, Method, Properties, Value};
use weir_checker::{Event, History, Log};
use weir_harness::{Cluster, Signal, eventually, eventually_is, setting};
use weir_proto::v1;

const QUEUE: &str = "jobs";
/// Limit of the unconfirmed messages of a publisher, and of the unacknowledged ones of a consumer.
const WINDOW: u16 = 50;
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Default)]
struct Run {
    history: RefCell<History<u64>>,
    last_value: Cell<u64>,
    confirmed: RefCell<BTreeSet<u64>>,
    delivered: RefCell<BTreeSet<u64>>,
    /// by broker
    kills: [Cell<u32>; 3],
    is_ending: Cell<bool>,
    publishers: Cell<u32>,
}

fn value(body: &[u8]) -> u64 {
    u64::from_be_bytes(body.try_into().unwrap())
}

impl Run {
    /// Runs a program at a broker, and again whenever that was killed.
    async fn at(
        &self,
        broker: usize,
        address: &str,
        program: impl AsyncFn(Client) -> Result<(), Closed>,
    ) {
        let mut losses = 0;
        loop {
            let client =
                eventually("a broker accepts clients", async || Client::connect(address).await)
                    .await;
            let Err(Closed(code, text)) = program(client).await else { return };
            losses += 1;
            assert!(
                code == LOST && losses <= self.kills[broker].get(),
                "broker {broker} has closed a connection: {code} {text}"
            );
        }
    }

    async fn publish(&self, mut client: Client) -> Result<(), Closed> {
        client.call(ConfirmSelect::default()).await?;
        let producer = self.last_value.replace(self.last_value.get() + 1);
        let mut open = BTreeMap::new();
        let mut number = 0;
        while !self.is_ending.get() || !open.is_empty() {
            while open.len() < WINDOW.into() && !self.is_ending.get() {
                let value = self.last_value.replace(self.last_value.get() + 1);
                self.history.borrow_mut().push(Event::Offered { producer, value });
                number += 1;
                open.insert(number, value);
                client.publish(("", QUEUE), Properties::default(), &value.to_be_bytes()).await;
            }
            let (last, multiple, is_stored) = match client.next().await?.method() {
                Method::BasicAck(BasicAck { delivery_tag, multiple }) => {
                    (delivery_tag, multiple, true)
                }
                Method::BasicNack(BasicNack { delivery_tag, multiple, .. }) => {
                    (delivery_tag, multiple, false)
                }
                other => panic!("{other:?}"),
            };
            assert!(open.contains_key(&last), "message {last} has two outcomes");
            for (_, value) in open.extract_if(if multiple { 0 } else { last }..=last, |_, _| true) {
                if is_stored {
                    self.history.borrow_mut().push(Event::Stored { value });
                    self.confirmed.borrow_mut().insert(value);
                }
            }
            if is_stored {
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    async fn consume(&self, mut client: Client) -> Result<(), Closed> {
        client.consume(QUEUE, WINDOW).await?;
        while self.publishers.get() > 0
            || !self.confirmed.borrow().is_subset(&self.delivered.borrow())
        {
            while let Ok(message) = timeout(10 * PAUSE, client.receive()).await {
                let message = message?;
                let (tag, is_redelivered) = message.delivery();
                let is_new = self.delivered.borrow_mut().insert(value(&message.body));
                assert!(is_new || is_redelivered, "a second delivery is not marked");
                client.ack(tag).await;
            }
        }
        // its answer waits for the acknowledgements
        client.send(weir_amqp_client::methods::ChannelClose::default()).await;
        while !matches!(client.next().await?.method(), Method::ChannelCloseOk(_)) {}
        Ok(())
    }

    async fn kill_leaders(&self, brokers: &Cluster, admin: &weir_client::Client, kills: u32) {
        for _ in 0..kills {
            let before = self.confirmed.borrow().len();
            eventually_is("messages are confirmed", true, async || {
                self.confirmed.borrow().len() > before + 300
            })
            .await;
            let (_, name) = cluster::leader(admin, QUEUE).await;
            let kills = &self.kills[name.strip_prefix("weir-").unwrap().parse::<usize>().unwrap()];
            kills.set(kills.get() + 1);
            let process = brokers.process(&name);
            brokers.kill(&name);
            brokers.started_again(&name, process).await;
            cluster::in_sync(admin, QUEUE, 3).await;
        }
        self.is_ending.set(true);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_leaders_lose_no_confirmed_message_and_close_no_other_connection() {
    let (brokers, admin) = cluster::launch(Cluster::builder().brokers(3).arg("--amqp=0"));
    let addresses = brokers.addresses("amqp");
    let arguments = [("x-queue-type", Value::Text(b"quorum"))];
    Client::connect(&addresses[0]).await.unwrap().declare(QUEUE, &arguments).await.unwrap();
    // it keeps the acknowledged messages for the checker
    cluster::subscribe(&admin, "kept", cluster::spec(QUEUE, v1::SubscriptionMode::Shared))
        .await
        .unwrap();

    let run = &Run { publishers: 3.into(), ..Run::default() };
    let clients = addresses.iter().enumerate().map(async |(broker, address)| {
        let publishing = async {
            run.at(broker, address, async |client| run.publish(client).await).await;
            run.publishers.set(run.publishers.get() - 1);
        };
        tokio::join!(publishing, run.at(broker, address, async |client| run.consume(client).await));
    });
    let kills = setting("KILLS", 3);
    tokio::join!(join_all(clients), run.kill_leaders(&brokers, &admin, kills));

    let stored = cluster::read_all(&admin, QUEUE, 1).await;
    let records =
        stored.iter().map(|one| (one.offset, value(one.record.value.as_ref().unwrap()))).collect();
    run.history
        .borrow()
        .check(&[Log { of: QUEUE.into(), partition: 0, start: 0, records }])
        .assert_clean();
    println!(
        "{kills} leaders killed; {} messages confirmed, {} stored",
        run.confirmed.borrow().len(),
        stored.len()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_temporary_queue_is_deleted_for_a_publisher_only_while_its_broker_is_silent() {
    let (brokers, _) = cluster::launch(Cluster::builder().brokers(3).arg("--amqp=0"));
    let addresses = brokers.addresses("amqp");
    let mut owners = Vec::new();
    for address in &addresses[..2] {
        let mut owner = Client::connect(address).await.unwrap();
        let queue = owner.declare_temporary("").await.unwrap();
        owner.bind(&queue, "amq.fanout", "").await.unwrap();
        owner.consume(&queue, WINDOW).await.unwrap();
        owners.push(owner);
    }

    let mut publisher = Client::connect(&addresses[2]).await.unwrap();
    brokers.signal("weir-0", Signal::STOP);
    assert!(publisher.store(("amq.fanout", ""), Properties::default(), b"kept").await.unwrap());
    assert_eq!(&owners[1].receive().await.unwrap().body[..], b"kept");

    brokers.signal("weir-0", Signal::CONT);
    let Closed(code, text) = loop {
        if let Err(closed) = owners[0].next().await {
            break closed;
        }
    };
    assert_eq!(code, 506, "{text}");
}
