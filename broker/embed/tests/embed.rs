//! A bus as a program uses it, in the process and through sockets.

use std::time::Duration;
use tokio::time::{sleep, timeout};
use weir_embed::weir_client::{Client, proto as v1};
use weir_embed::{Bus, Error};

const PATIENCE: Duration = Duration::from_secs(30);
/// Time without progress after which a call counts as waiting.
const STILL: Duration = Duration::from_secs(1);
const LARGE_BYTES: usize = 64 << 10;

async fn soon<T>(future: impl Future<Output = Result<T, Error>>) -> T {
    timeout(PATIENCE, future).await.expect("it ends in time").unwrap()
}

async fn open(address: &str) -> Bus {
    soon(Bus::open(address)).await
}

async fn text(bus: &Bus, queue: &str) -> String {
    String::from_utf8(soon(bus.receive(queue)).await.body().to_vec()).unwrap()
}

fn large(number: u32) -> Vec<u8> {
    number.to_be_bytes().repeat(LARGE_BYTES / 4)
}

fn unix(folder: &tempfile::TempDir) -> String {
    format!("unix:{}", folder.path().join("bus").display())
}

/// Sends from `near` to `far` in each pattern.
async fn use_every_pattern(near: &Bus, far: &Bus) {
    soon(near.send("jobs", "hello")).await;
    assert_eq!(text(far, "jobs").await, "hello");

    let mut prices = soon(far.subscribe("prices")).await;
    soon(near.publish("prices", "3.20")).await;
    assert_eq!(soon(prices.receive()).await.body(), "3.20");

    let serve = async {
        let request = soon(far.receive("upper")).await;
        assert!(request.is_request());
        soon(far.reply(&request, request.body().to_ascii_uppercase())).await;
    };
    let (reply, ()) = tokio::join!(soon(near.request("upper", "quiet", PATIENCE)), serve);
    assert_eq!(reply.body(), "QUIET");
}

#[tokio::test]
async fn every_pattern_works_in_a_process_with_one_thread() {
    use_every_pattern(&open("inproc:one").await, &open("inproc:one").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_pattern_works_through_a_unix_socket() {
    let folder = tempfile::tempdir().unwrap();
    let host = open("inproc:unix").await;
    let address = soon(host.listen(&unix(&folder))).await;
    let guest = open(&address).await;
    use_every_pattern(&guest, &open(&address).await).await;
    assert_eq!(guest.client().cluster().address(1), Some(address), "it leads nowhere else");
    soon(host.close()).await;
    assert_eq!(folder.path().read_dir().unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_pattern_works_through_tcp() {
    let host = open("inproc:tcp").await;
    let address = soon(host.listen("127.0.0.1:0")).await;
    let guest = open(&address).await;
    use_every_pattern(&host, &guest).await;
    assert_eq!(guest.client().cluster().address(1), Some(address), "it leads nowhere else");
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_messages_arrive_once_and_in_order() {
    let bus = open("inproc:order").await;
    let sender = bus.clone();
    let sending = tokio::spawn(async move {
        for number in 0..20_000 {
            sender.send("jobs", number.to_string()).await?;
        }
        sender.flush().await
    });
    for number in 0..20_000 {
        assert_eq!(text(&bus, "jobs").await, number.to_string());
    }
    sending.await.unwrap().unwrap();
    assert!(timeout(STILL, bus.receive("jobs")).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_queue_makes_send_wait_and_loses_nothing() {
    let bus = open("inproc:full").await;
    soon(bus.send("jobs", large(0))).await;
    let mut accepted = 1;
    while let Ok(sent) = timeout(STILL, bus.send("jobs", large(accepted))).await {
        sent.unwrap();
        accepted += 1;
        assert!(accepted as usize * LARGE_BYTES < 12 << 20, "the queue has no limit");
    }
    // more than the memory of a topic, which must be freed meanwhile
    let all = 600;
    let send = async {
        for number in accepted..all {
            soon(bus.send("jobs", large(number))).await;
        }
        soon(bus.flush()).await;
    };
    let receive = async {
        for number in 0..all {
            assert!(*soon(bus.receive("jobs")).await.body() == large(number), "not {number}");
        }
    };
    tokio::join!(send, receive);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receiver_that_closes_leaves_the_rest_to_the_next() {
    let (first, second) = (open("inproc:rest").await, open("inproc:rest").await);
    for body in ["a", "b", "c"] {
        soon(first.send("jobs", body)).await;
    }
    assert_eq!(text(&first, "jobs").await, "a");
    soon(first.close()).await;
    assert_eq!([text(&second, "jobs").await, text(&second, "jobs").await], ["b", "c"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn buses_that_use_a_name_at_once_share_one_queue() {
    let mut senders = tokio::task::JoinSet::new();
    let bus = open("inproc:race").await;
    for number in 0..8 {
        senders.spawn(async move {
            let bus = open("inproc:race").await;
            soon(bus.send("jobs", number.to_string())).await;
            soon(bus.close()).await;
        });
    }
    senders.join_all().await;
    let mut received = Vec::new();
    for _ in 0..8 {
        received.push(text(&bus, "jobs").await);
    }
    received.sort();
    assert_eq!(received.concat(), "01234567");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_subscriber_gets_what_is_published_while_it_exists() {
    let bus = open("inproc:fan").await;
    soon(bus.publish("news", "early")).await;
    soon(bus.flush()).await;
    let mut both = [soon(bus.subscribe("news")).await, soon(bus.subscribe("news")).await];
    soon(bus.publish("news", "late")).await;
    for subscription in &mut both {
        assert_eq!(soon(subscription.receive()).await.body(), "late");
    }
    drop(both);
    soon(async {
        while !bus.client().refresh().await?.metadata.subscriptions.is_empty() {
            sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_subscriber_loses_old_messages_and_stops_no_publisher() {
    let bus = open("inproc:slow").await;
    let mut slow = soon(bus.subscribe("news")).await;
    let all = 6_000;
    for _ in 0..all {
        soon(bus.publish("news", vec![0; 4 << 10])).await;
    }
    soon(bus.publish("news", "last")).await;
    soon(bus.flush()).await;
    let mut received = 0;
    while soon(slow.receive()).await.body() != "last" {
        received += 1;
    }
    assert!((1..all).contains(&received), "{received}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_ends_with_its_last_bus() {
    let bus = open("inproc:end").await;
    soon(bus.send("jobs", "old")).await;
    soon(bus.flush()).await;
    let plain = Client::builder().build("inproc:end").unwrap();
    assert!(soon(plain.refresh()).await.topic("jobs").unwrap().spec.as_ref().unwrap().memory);
    drop(bus);
    assert!(plain.refresh().await.is_err());
    let bus = open("inproc:end").await;
    soon(bus.send("jobs", "new")).await;
    assert_eq!(text(&bus, "jobs").await, "new");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_of_the_program_is_none_of_the_broker() {
    let failing = tokio::spawn(async {
        let bus = open("inproc:panic").await;
        soon(bus.send("jobs", "old")).await;
        panic!("injected fault");
    });
    assert!(failing.await.unwrap_err().is_panic());
    let bus = open("inproc:panic").await;
    assert!(soon(bus.client().refresh()).await.topic("jobs").is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn senders_and_receivers_continue_with_a_broker_that_has_restarted() {
    let folder = tempfile::tempdir().unwrap();
    let host = open("inproc:restart").await;
    let address = soon(host.listen(&unix(&folder))).await;
    let (sender, receiver) = (open(&address).await, open(&address).await);
    soon(sender.send("jobs", "before")).await;
    soon(sender.flush()).await;
    assert_eq!(text(&receiver, "jobs").await, "before");
    soon(host.close()).await;
    soon(sender.send("jobs", "between")).await;
    let host = open("inproc:restart").await;
    soon(host.listen(&address)).await;
    soon(sender.send("jobs", "after")).await;
    soon(sender.flush()).await;
    assert_eq!(
        [text(&receiver, "jobs").await, text(&receiver, "jobs").await],
        ["between", "after"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_work_is_refused_at_once() {
    assert!(matches!(Bus::open("inproc:").await, Err(Error::Address(_))));
    assert!(matches!(Bus::open("no port").await, Err(Error::Address(_))));
    let bus = open("inproc:refusals").await;
    let taken = soon(bus.listen("127.0.0.1:0")).await;
    for address in [&taken, "inproc:other", "unix:", "0.0.0.0:0"] {
        assert!(matches!(bus.listen(address).await, Err(Error::Setup(_))), "{address}");
    }
    assert!(matches!(open(&taken).await.listen("127.0.0.1:0").await, Err(Error::Setup(_))));
    assert!(matches!(bus.send("..", "").await, Err(Error::Refused { .. })));
    assert_eq!(bus.send("jobs", vec![0; 2 << 20]).await.unwrap_err().reason(), "TOO_LARGE");
    soon(bus.send("jobs", vec![0; 1_048_460])).await;
    soon(bus.flush()).await;
    let plain = soon(bus.receive("jobs")).await;
    assert_eq!(bus.reply(&plain, "").await.unwrap_err().reason(), "NO_REPLY_TO");
    let unanswered = bus.request("nobody", "", Duration::from_millis(50)).await;
    assert!(matches!(unanswered, Err(Error::Deadline { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_of_another_client_is_used_as_it_is_and_becomes_no_queue() {
    let bus = open("inproc:declared").await;
    let spec = v1::TopicSpec { partitions: 2, replicas: 1, ..Default::default() };
    let request =
        v1::ApplyTopicRequest { name: "log".into(), spec: Some(spec), ..Default::default() };
    soon(bus.client().admin()).await.apply_topic(request).await.unwrap();
    assert_eq!(bus.send("log", "").await.unwrap_err().reason(), "CONFLICT");
    let mut log = soon(bus.subscribe("log")).await;
    soon(bus.publish("log", "line")).await;
    assert_eq!(soon(log.receive()).await.body(), "line");
    assert_eq!(bus.client().cluster().topic("log").unwrap().partitions.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bus_that_has_stopped_receiving_keeps_no_message_and_stops_no_sender() {
    const COUNT: u32 = 400; // three times what a queue holds
    let [idle, busy] = [open("inproc:idle").await, open("inproc:idle").await];
    soon(idle.send("jobs", "first")).await;
    assert_eq!(text(&idle, "jobs").await, "first");
    let sending = async {
        for number in 0..COUNT {
            soon(idle.send("jobs", large(number))).await;
        }
    };
    let receiving = async {
        for _ in 0..COUNT {
            soon(busy.receive("jobs")).await;
        }
    };
    tokio::join!(sending, receiving);
}
