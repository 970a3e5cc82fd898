//! The command line as users and scripts run it, against an embedded broker with a folder of
//! manifests.

use crate::cluster::{give_input, good, run};
use serde_json::Value;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::Stdio;
use std::time::Duration;
use weir_client::transaction::HalfMessage;
use weir_client::{Client, Record};
use weir_harness::command_lines::{COMMANDS, PATH};
use weir_harness::{Cluster, Signal, Spawned, eventually_blocking};

fn json_of(cluster: &Cluster, args: &[&str]) -> Value {
    let out = good(cluster, args, "");
    serde_json::from_str(&out).unwrap_or_else(|e| panic!("weir {args:?}: {e}: {out}"))
}

const ORDERS: &str = "apiVersion: weir.dev/v1alpha1\nkind: Topic\nmetadata: {name: orders}\n\
    spec: {partitions: 1, retention: {time: 1h}}\n";
const ADDRESSES: &str = "apiVersion: weir.dev/v1alpha1\nkind: Topic\nmetadata: {name: addresses}\n\
    spec: {partitions: 1, cleanup: {policy: compact}}\n";
const MAIL: &str = "apiVersion: weir.dev/v1alpha1\nkind: Subscription\nmetadata: {name: mail}\n\
    spec: {topic: orders, start: earliest}\n";

#[test]
fn every_command_succeeds_and_has_output_for_scripts() {
    let manifests = tempfile::tempdir().unwrap();
    std::fs::write(manifests.path().join("a.yaml"), format!("{ORDERS}---\n{MAIL}")).unwrap();
    let served = Cluster::builder().manifests(&manifests).start();
    assert_eq!(served.printed["brokers"][0]["id"], 1);
    eventually_blocking("the manifests are applied", || {
        run(&served, &["subscription", "describe", "mail", "-o", "json"], "").0 == 0
    });
    // publishing
    let file = served.data.path().join("cat.png");
    std::fs::write(&file, "picture\nof two lines").unwrap();
    good(
        &served,
        &[
            "publish",
            "orders",
            "--key",
            "alice",
            "--header",
            "kind=greeting",
            "--header",
            "lang=en",
        ],
        "hello\nagain\n",
    );
    good(&served, &["publish", "orders", "--file", file.to_str().unwrap()], "");
    let out = good(&served, &["publish", "orders", "--delay", "1h", "-o", "json"], "later\n");
    let later: Value = serde_json::from_str(&out).unwrap();
    let offset = later["offset"].to_string();
    let (_, _, said) =
        run(&served, &["scheduled", "cancel", "orders", "0", &offset, "--topic-id", "999999"], "");
    assert!(said.contains("re-created"), "it is the id of another topic: {said}");
    let id = later["topicId"].to_string();
    good(&served, &["topic", "apply", "-f", "-"], ORDERS.replace("orders", "plain"));
    let (code, _, said) = run(&served, &["scheduled", "cancel", "plain", "0", "0"], "");
    assert!(code == 1 && said.contains("of default/plain: nothing was scheduled there"), "{said}");
    assert!(
        good(&served, &["scheduled", "cancel", "orders", "0", &offset, "--topic-id", &id], "")
            .contains("cancelled")
    );
    for (partition, offset, reason, says) in [
        ("0", "0", "NOT_SCHEDULED", "it was published or cancelled"),
        (
            "0",
            "7",
            "NEVER_SCHEDULED",
            "at offset 7 of partition 0 of default/orders: use an offset from 0 to 0",
        ),
        ("0", "18446744073709551615", "NEVER_SCHEDULED", "use an offset from 0 to 0"),
        ("1", "0", "NO_PARTITION", "topic default/orders has no partition 1; use 0"),
    ] {
        let (code, _, said) =
            run(&served, &["scheduled", "cancel", "orders", partition, offset, "-o", "json"], "");
        let error: Value = serde_json::from_str(&said).unwrap();
        assert_eq!((code, &error["error"]["reason"]), (1, &reason.into()), "{error}");
        assert!(error["error"]["message"].as_str().unwrap().contains(says), "{error}");
    }
    let (code, _, said) = run(&served, &["scheduled", "cancel", "nope", "0", "0"], "");
    assert!(code == 1 && said.ends_with("topic nope does not exist\n"), "{said}");
    // consuming
    let read = |args: &[&str]| good(&served, &[&["consume"], args].concat(), "");
    let first = read(&["--topic", "orders", "--from", "earliest", "--max", "1", "-o", "json"]);
    let first: Value = serde_json::from_str(&first).unwrap();
    assert_eq!(
        (&first["key"], &first["value"], &first["offset"]),
        (&"alice".into(), &"hello".into(), &0.into())
    );
    let headers =
        serde_json::json!([{"name": "kind", "value": "greeting"}, {"name": "lang", "value": "en"}]);
    assert_eq!(first["headers"], headers);
    assert_eq!(read(&["--topic", "orders", "--from", "1", "--max", "1", "-o", "raw"]), "again\n");
    assert_eq!(
        read(&["--topic", "orders", "--from", "1000000000001", "--max", "1", "-o", "raw"]),
        "hello\n"
    );
    assert_eq!(
        read(&["--subscription", "mail", "--max", "3", "-o", "raw"]),
        "hello\nagain\npicture\nof two lines\n"
    );
    // listing
    assert!(good(&served, &["topic", "list"], "").contains("default/orders"));
    let topic = json_of(&served, &["topic", "describe", "orders", "-o", "json"]);
    assert_eq!(
        (&topic["partitions"], &topic["assignment"][0]["highWatermark"]),
        (&1.into(), &3.into())
    );
    assert!(good(&served, &["subscription", "list"], "").contains("default/mail"));
    eventually_blocking("the acknowledgements are stored", || {
        json_of(&served, &["subscription", "describe", "mail", "-o", "json"])["backlog"] == 0
    });
    let status = json_of(&served, &["cluster", "status", "-o", "json"]);
    assert_eq!(
        (&status["leaderless"], &status["brokers"][0]["name"]),
        (&0.into(), &"weir-0".into())
    );
    assert!(good(&served, &["cluster", "status"], "").contains("weir-0"));
    for shell in ["bash", "zsh", "fish"] {
        assert!(good(&served, &["completions", shell], "").contains("weir"), "{shell}");
    }
    // benchmarks
    for args in [
        vec![
            "bench",
            "produce",
            "--topic",
            "orders",
            "--records",
            "500",
            "--producers",
            "2",
            "--compression",
            "lz4",
        ],
        vec![
            "bench",
            "produce",
            "--topic",
            "orders",
            "--records",
            "50",
            "--rate",
            "1000",
            "--size",
            "10",
        ],
        vec!["bench", "consume", "--topic", "orders", "--records", "500"],
        vec!["bench", "latency", "--topic", "orders", "--records", "20", "--rate", "200"],
    ] {
        let found = json_of(&served, &[args.as_slice(), &["-o", "json"]].concat());
        for field in ["records", "bytes", "seconds", "records_per_second", "megabytes_per_second"] {
            assert!(found[field].as_f64().is_some_and(|n| n > 0.0), "{args:?}: {found}");
        }
        for field in ["p50", "p99", "p999", "max"] {
            assert!(found["latency_us"][field].is_u64(), "{args:?}: {found}");
        }
    }
    assert!(good(&served, &["topic", "delete", "orders"], "").contains("deleted"));
    // errors have an exit code and a remedy
    assert_eq!(run(&served, &["publish", "nowhere"], "x\n").0, 1);
    assert_eq!(
        run(&served, &["bench", "produce", "--topic", "t", "--producers", "0"], "").0,
        2,
        "an invalid command line"
    );
    let (code, _, said) = run(&served, &["--server", "127.0.0.1:1", "topic", "list"], "");
    assert!(code != 0 && said.contains("127.0.0.1:1"), "{said}");
}

#[test]
fn queues_and_queue_policies_wait_for_their_dead_letter_exchange() {
    let with_exchange = |exchange: &str| {
        let queue = "topic: q, mode: shared, queue: {deadLetterExchange: dead}";
        let all = [
            ("Topic", "q", "partitions: 1"),
            ("Subscription", "q", queue),
            ("Exchange", "dead", exchange),
            ("QueuePolicy", "p", "pattern: q, definition: {max-length: 1}"),
        ];
        let manifests = all.map(|(kind, name, spec)| {
            let head = "---\napiVersion: weir.dev/v1alpha1";
            format!("{head}\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n")
        });
        manifests.concat()
    };

    for wrong in ["type: fanout, bindings: [{topic: missing}]", "type: unknown"] {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("a.yaml");
        std::fs::write(&file, with_exchange(wrong)).unwrap();
        let log = tempfile::NamedTempFile::new().unwrap();
        let served = Cluster::builder().manifests(&folder).log(&log).start();
        let exists = |kind: &str, name: &str| run(&served, &[kind, "describe", name], "").0 == 0;

        eventually_blocking("the queue is skipped", || {
            std::fs::read_to_string(log.path()).unwrap().contains("subscription default/q: skipped")
        });
        let (code, _, said) = run(&served, &["apply", "-f", "-"], with_exchange(wrong));
        assert!(code == 1 && said.contains("subscription default/q is skipped"), "{said}");
        assert!(!exists("subscription", "q") && !exists("queue-policy", "p"));

        std::fs::write(&file, with_exchange("type: fanout")).unwrap();
        eventually_blocking("the policy is applied", || exists("queue-policy", "p"));
        eventually_blocking("the queue is applied", || exists("subscription", "q"));
    }
}

#[test]
fn changed_manifests_are_applied_and_an_invalid_one_does_not_affect_the_others() {
    let manifests = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(manifests.path().join(name), text).unwrap();
    write("a.yaml", ORDERS);
    let log = tempfile::NamedTempFile::new().unwrap();
    let served = Cluster::builder().manifests(&manifests).log(&log).start();
    let retention =
        || json_of(&served, &["topic", "describe", "orders", "-o", "json"])["retentionMs"].as_u64();
    eventually_blocking("applied", || run(&served, &["topic", "describe", "orders"], "").0 == 0);
    assert_eq!(retention(), Some(3_600_000));
    // changed and changed back
    write("a.yaml", &ORDERS.replace("1h", "2h"));
    eventually_blocking("changed", || retention() == Some(7_200_000));
    write("a.yaml", ORDERS);
    eventually_blocking("the retention is changed back", || retention() == Some(3_600_000));
    // partitions cannot shrink, a filter is invalid, a field is unknown, and a file has a syntax
    // error; valid objects in the same files are applied
    write("a.yaml", &ORDERS.replace("partitions: 1", "partitions: 3"));
    eventually_blocking("grown", || {
        json_of(&served, &["topic", "describe", "orders", "-o", "json"])["partitions"] == 3
    });
    write("a.yaml", ORDERS);
    write(
        "b.yaml",
        &format!(
            "{}---\n{}",
            MAIL.replace("mail", "bad").replace("start:", "filter: 'key =', start:"),
            MAIL
        ),
    );
    write("c.yaml", &ORDERS.replace("orders", "other").replace("partitions", "partitons"));
    write("d.yaml", "kind: [\n");
    eventually_blocking("the valid objects are applied", || {
        run(&served, &["subscription", "describe", "mail"], "").0 == 0
    });
    // each error is reported once, and not with every scan
    std::thread::sleep(Duration::from_secs(3));
    served.stop();
    let said = std::fs::read_to_string(log).unwrap();
    for wrong in [
        "a.yaml:2: topic default/orders: default/orders has 3 partitions; they cannot shrink to 1",
        "b.yaml:2: subscription default/bad: filter, column",
        "c.yaml:4: ",
        "d.yaml:",
    ] {
        assert_eq!(said.matches(wrong).count(), 1, "{wrong}\n{said}");
    }
}

#[test]
fn a_subscription_is_described_with_its_mode_filter_routing_keys_rate_deadlines_and_dead_letters() {
    let served = Cluster::start(1);
    let spec = "{topic: orders, mode: shared, priorities: true, filter: 'size > 3', \
        routingKeys: ['*.paid.#', b], ackDeadline: 90s, \
        rate: {messagesPerSecond: 1000, bytesPerSecond: 1Mi, burst: 7}, \
        redelivery: {minBackoff: 100ms, maxBackoff: 5m}, \
        maxInFlight: 500, maxInFlightPerConsumer: 10, deadLetter: {maxDeliveries: 5, topic: dead}, \
        messageTtl: 2h, backlogQuota: {messages: 9, bytes: 1Mi}, expireAfter: 3h, \
        push: {endpoint: 'http://127.0.0.1:1/x', concurrency: 3, timeout: 2s}}";
    let plain = MAIL.replace("mail", "plain");
    let mail = MAIL.replace("{topic: orders, start: earliest}", spec);
    good(&served, &["topic", "apply", "-f", "-"], format!("{ORDERS}---\n{mail}---\n{plain}"));
    let json = json_of(&served, &["subscription", "describe", "mail", "-o", "json"]);
    let right = serde_json::json!({"mode": "shared", "priorities": true, "filter": "size > 3", "routingKeys": ["*.paid.#", "b"],
        "messagesPerSecond": 1000, "bytesPerSecond": 1048576, "burst": 7, "ackDeadlineMs": 90000, "minBackoffMs": 100,
        "maxBackoffMs": 300000, "maxInFlight": 500, "maxInFlightPerConsumer": 10, "maxDeliveries": 5,
        "deadLetterTopic": "default/dead", "deadLetterTopicExists": false, "pushEndpoint": "http://127.0.0.1:1/x",
        "pushConcurrency": 3, "pushTimeoutMs": 2000, "messageTtlMs": 7200000, "maxBacklog": 9,
        "maxBacklogBytes": 1048576, "whenFull": "dropOldest", "expireAfterMs": 10800000});
    assert!(has(&json, &right), "{json}");
    let text = good(&served, &["subscription", "describe", "mail"], "");
    for line in [
        "  mode         shared, by priority",
        "  filter       size > 3",
        "  routing keys *.paid.#, b",
        "  rate         1000 messages/s, 1.00 MiB/s, bursts of 7 messages",
        "  ack deadline 1m 30s",
        "  redelivery   after 100ms, doubled each time up to 5m",
        "  in flight    at most 500 in each partition, at most 10 of each consumer",
        "  dead letters after 5 failed deliveries, moved to default/dead",
        "  push         http://127.0.0.1:1/x, 3 at a time in each partition, answered within 2s",
    ] {
        assert!(text.lines().any(|l| l == line), "{line}\n{text}");
    }
    let json = json_of(&served, &["subscription", "describe", "plain", "-o", "json"]);
    let right = serde_json::json!({"mode": "exclusive", "filter": null, "routingKeys": [], "messagesPerSecond": null,
        "ackDeadlineMs": 30000, "maxDeliveries": null, "pushEndpoint": null});
    assert!(has(&json, &right), "{json}");
    let text = good(&served, &["subscription", "describe", "plain"], "");
    assert!(
        text.contains("  mode         exclusive\n")
            && text.contains("  redelivery   at once\n")
            && !text.contains("filter")
            && !text.contains("dead letters"),
        "{text}"
    );
}

#[test]
fn a_reset_shows_the_previous_offsets_and_whether_it_creates_the_group() {
    let served = Cluster::start(1);
    good(&served, &["topic", "apply", "-f", "-"], ORDERS);
    good(&served, &["publish", "orders"], "a\nb\n");
    let (code, _, said) = run(&served, &["group", "describe", "g"], "");
    assert!(code == 1 && said.contains("group default/g does not exist"), "{said}");
    for (more, expected) in [
        (&["--to=2", "--dry-run"][..], "2\ngroup g does not exist, and would be created (dry run)"),
        (&["--to=2"], "2\ngroup g created"),
        (&["--to=0", "--dry-run"], "0\twas 2\ngroup g is unchanged (dry run)"),
        (&["--to=1"], "1\twas 2\ngroup g moved"),
    ] {
        let text = good(&served, &[&["group", "reset", "g", "--topic=orders"], more].concat(), "");
        assert_eq!(text, format!("default/orders/0\toffset {expected}\n"));
    }
}

#[test]
fn a_seek_in_the_mode_group_sets_the_offsets_of_the_adopted_group() {
    let served = Cluster::start(1);
    let spec = "mode: group, groupId: billing, holdRetention: true";
    let mail = MAIL.replace("start: earliest", spec);
    good(&served, &["topic", "apply", "-f", "-"], format!("{ORDERS}---\n{mail}"));
    good(&served, &["publish", "orders"], "a\nb\nc\n");
    let is_at = |offset: u64| {
        let group = json_of(&served, &["group", "describe", "billing", "-o", "json"]);
        assert_eq!(group["partitions"][0]["offset"], offset);
        eventually_blocking("the subscription follows its group", || {
            json_of(&served, &["subscription", "describe", "mail", "-o", "json"])["backlog"]
                == 3 - offset
        });
    };
    good(&served, &["subscription", "seek", "mail", "--to", "1"], "");
    is_at(1);
    good(&served, &["subscription", "snapshot", "mail", "x"], "");
    good(&served, &["subscription", "seek", "mail", "--to", "latest"], "");
    is_at(3);
    good(&served, &["subscription", "seek", "mail", "--to-snapshot", "x"], "");
    is_at(1);
    let text = good(&served, &["subscription", "describe", "mail"], "");
    assert!(text.contains("  mode         group billing, holds retention\n"), "{text}");
    let (code, _, said) = run(&served, &["consume", "--subscription", "mail", "--max", "1"], "");
    assert!(code == 1 && said.contains("consume with a Kafka client"), "{said}");
}

/// Prepares the half messages `order-1` and `order-2` of the group `shop` for the topic `orders`.
fn with_half_messages(served: &Cluster) {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let group = Client::new(&served.servers).unwrap().producer_group("shop");
        for id in ["order-1", "order-2"] {
            let mut half = HalfMessage::new(id);
            half.publish("orders", Record { value: Some(id.into()), ..Default::default() });
            group.prepare(half).await.unwrap();
        }
    });
}

#[test]
fn half_messages_are_listed_described_and_decided_once() {
    let served = Cluster::start(1);
    let json = |args: &[&str]| json_of(&served, &[&["transaction", "-o", "json"], args].concat());
    assert_eq!(json(&["list"]), serde_json::json!([]));
    good(&served, &["topic", "apply", "-f", "-"], ORDERS);
    with_half_messages(&served);
    let open = serde_json::json!({"name": "default/shop", "id": "order-1", "kind": "half",
        "state": "open", "checks": 0});
    let listed = json(&["list"]);
    assert!(has(&listed[0], &open) && listed[1]["id"] == "order-2", "{listed}");
    let described = json(&["describe", "shop", "order-1"]);
    assert!(has(&described, &open) && described["dueMs"].is_u64(), "{described}");
    assert_eq!(described["participants"][0]["topic"], "default/orders");
    let text = good(&served, &["transaction", "describe", "shop", "order-1"], "");
    assert!(text.contains("\n  partition    default/orders/0"), "{text}");

    for (command, id, result) in [
        ("resume", "order-1", "resumed"),
        ("commit", "order-1", "committed"),
        ("commit", "order-1", "committed"),
        ("rollback", "order-2", "aborted"),
    ] {
        let right = serde_json::json!({"name": "default/shop", "id": id, "result": result});
        assert_eq!(json(&[command, "shop", id]), right);
    }
    for (args, reason) in [
        (&["rollback", "shop", "order-1"][..], "DECIDED"),
        (&["commit", "shop", "order-2"], "DECIDED"),
        (&["commit", "shop", "order-3"], "NO_TRANSACTION"),
        (&["describe", "billing"], "NO_TRANSACTION"),
        (&["rollback", "billing"], "NO_TRANSACTION"),
    ] {
        let (code, _, said) = run(&served, &[&["transaction", "-o", "json"], args].concat(), "");
        let error: Value = serde_json::from_str(&said).unwrap();
        assert_eq!((code, &error["error"]["reason"]), (1, &reason.into()), "{args:?}: {error}");
    }
    eventually_blocking("both have ended", || json(&["list"]) == serde_json::json!([]));
    let all = json(&["list", "--all"]);
    assert!(all[0]["state"] == "committed" && all[1]["state"] == "aborted", "{all}");
    let read = ["consume", "orders", "--from", "earliest", "--until-end", "-o", "raw"];
    assert_eq!(good(&served, &read, ""), "order-1\n");
}

/// Creates a topic `orders` with messages for the keys `a`, `b` and `c`, and subscriptions to it.
fn with_orders(served: &Cluster, subscriptions: &str) {
    let orders = ORDERS.replace("partitions: 1", "partitions: 3");
    good(served, &["topic", "apply", "-f", "-"], format!("{orders}---\n{subscriptions}"));
    for key in ["a", "b", "c"] {
        let (_, _, said) = run(served, &["publish", "orders", "--key", key], format!("{key}\n"));
        assert_eq!(said, "1 message published to orders\n");
    }
}

#[test]
fn consume_until_end_prints_all_messages_and_exits() {
    let served = Cluster::start(1);
    with_orders(&served, MAIL);
    let read = |args: &[&str]| {
        let out = good(&served, &[&["consume", "--until-end", "-o", "raw"], args].concat(), "");
        let mut lines: Vec<String> = out.lines().map(str::to_owned).collect();
        lines.sort();
        lines
    };
    assert_eq!(read(&["--topic", "orders"]), ["a", "b", "c"]);
    assert_eq!(read(&["--topic", "orders", "--from", "latest"]), [""; 0]);
    assert_eq!(read(&["--subscription", "mail"]), ["a", "b", "c"]);
    assert_eq!(read(&["--subscription", "mail"]), [""; 0], "its backlog is processed");
}

#[test]
fn messages_that_are_refused_become_dead_letters() {
    let served = Cluster::start(1);
    let dead = "mode: shared, deadLetter: {maxDeliveries: 2, topic: dead}, start:";
    let dead = MAIL.replace("start:", dead) + "---\n" + &ORDERS.replace("orders", "dead");
    with_orders(&served, &dead);
    let refused = ["consume", "--subscription", "mail", "--nack", "--until-end", "-o", "raw"];
    assert_eq!(good(&served, &refused, "").lines().count(), 6, "each is delivered twice");
    let dead = good(&served, &["consume", "--topic", "dead", "--until-end", "-o", "raw"], "");
    let mut dead: Vec<&str> = dead.lines().collect();
    dead.sort_unstable();
    assert_eq!(dead, ["a", "b", "c"]);
}

#[test]
fn consuming_a_subscription_with_another_consumer_is_refused_with_a_remedy() {
    let served = Cluster::start(1);
    let push = MAIL.replace("mail", "pushed");
    let push = push.replace("start:", "push: {endpoint: 'http://127.0.0.1:1/x'}, start:");
    with_orders(&served, &format!("{MAIL}---\n{push}"));
    let (code, _, said) = run(&served, &["consume", "--subscription", "pushed"], "");
    assert!(code == 1 && said.contains("pushes its messages to http://127.0.0.1:1/x"), "{said}");
    let mut first = Open::start(&served, &["consume", "--subscription", "mail"]);
    let mut line = String::new();
    let mut printed = BufReader::new(first.child.stdout.take().unwrap());
    printed.read_line(&mut line).unwrap(); // It has the subscription now.
    let (code, _, said) = run(&served, &["consume", "--subscription", "mail", "-o", "json"], "");
    drop(first);
    let error: Value = serde_json::from_str(&said).unwrap();
    assert_eq!((code, &error["error"]["reason"]), (1, &"EXCLUSIVE".into()), "{error}");
    let text = error["error"]["message"].as_str().unwrap();
    assert!(text.starts_with("subscription mail has another consumer; end that one"), "{text}");
}

#[test]
fn text_of_a_subscription_to_several_topics_names_the_topic_of_each_message() {
    let served = Cluster::start(1);
    let topic = ORDERS.replace("orders", "orders.eu");
    let all = MAIL.replace("topic: orders", "topic: orders.*");
    good(&served, &["topic", "apply", "-f", "-"], format!("{topic}---\n{all}"));
    good(&served, &["publish", "orders.eu", "--key", "alice"], "hello\n");
    let read = good(&served, &["consume", "--subscription", "mail", "--max", "1"], "");
    assert_eq!(read, "default/orders.eu/0/0 alice: hello\n");
    let read = ["consume", "--topic", "orders.eu", "--from", "earliest", "--max", "1"];
    assert_eq!(good(&served, &read, ""), "0/0 alice: hello\n");
}

#[test]
fn a_scheduled_message_is_cancelled_with_the_command_that_was_printed() {
    let served = Cluster::start(1);
    good(&served, &["topic", "apply", "-f", "-"], ORDERS);
    let (_, _, said) = run(&served, &["publish", "orders", "--delay", "1h"], "later\n");
    assert!(said.starts_with("1 message scheduled for orders; cancel it with `weir "), "{said}");
    let command: Vec<&str> = said.split('`').nth(1).unwrap().split(' ').skip(1).collect();
    assert_eq!(good(&served, &command, ""), "cancelled\n");
    let (_, _, said) = run(&served, &["publish", "orders", "--delay", "1h"], "one\ntwo\n");
    assert!(said.starts_with("2 messages scheduled for orders; with -o json"), "{said}");
}

#[test]
fn published_lines_may_contain_any_bytes_except_a_line_feed() {
    let served = Cluster::start(1);
    good(&served, &["topic", "apply", "-f", "-"], ORDERS);
    good(&served, &["publish", "orders"], b"one\r\n\xff\xfe\0\r\n\n\r\nno line feed");
    let read = ["consume", "--topic", "orders", "--from", "earliest", "--max", "5", "-o", "json"];
    let printed = good(&served, &read, "");
    let printed: Vec<Value> =
        printed.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let values: Vec<&Value> = printed.iter().map(|message| &message["value"]).collect();
    assert_eq!(
        values,
        [&"one\r".into(), &Value::Null, &"".into(), &"\r".into(), &"no line feed".into()]
    );
    assert_eq!(printed[1]["valueBase64"], "//4ADQ==");
    assert_eq!(printed[0].get("valueBase64"), None);
}

#[test]
fn manifests_are_read_from_files_folders_and_standard_input() {
    let served = Cluster::start(1);
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/orders.yaml");
    let (code, applied, said) = run(&served, &["topic", "apply", "-f", example], "");
    assert_eq!((code, applied.matches(" created").count()), (0, 3), "{applied} {said}");
    assert!(
        said.contains("default/orders gets replicas: 1"),
        "the difference from the manifest is not reported: {said}"
    );
    let topic = json_of(&served, &["topic", "describe", "orders", "-o", "json"]);
    assert_eq!((&topic["partitions"], &topic["replicas"]), (&6.into(), &1.into()));
    // a folder: an invalid file is named, and the others are applied
    let folder = tempfile::tempdir().unwrap();
    let named = |name: &str| ORDERS.replace("orders", name);
    std::fs::write(folder.path().join("a.yaml"), named("a")).unwrap();
    std::fs::write(folder.path().join("b.yaml"), b"# na\xefve\n").unwrap();
    std::fs::write(folder.path().join("c.yml"), named("c")).unwrap();
    std::fs::write(folder.path().join("notes.txt"), "no manifest").unwrap();
    let path = folder.path().to_str().unwrap();
    let (code, applied, said) =
        run(&served, &["topic", "apply", "-f", path, "-f", "-"], named("d"));
    assert_eq!(
        applied,
        "topic default/a created\ntopic default/c created\ntopic default/d created\n"
    );
    assert_eq!(code, 1);
    assert!(
        said.contains("b.yaml:1: is not UTF-8: it has the byte 0xef")
            && !said.contains("notes.txt"),
        "{said}"
    );
    let (code, _, said) = run(&served, &["topic", "apply", "-f", "-"], "kind: [\n");
    assert!(code == 1 && said.contains("standard input:"), "{said}");
    let empty = tempfile::tempdir().unwrap();
    for path in [empty.path().to_str().unwrap(), "-"] {
        let (code, _, said) = run(&served, &["topic", "apply", "-f", path], "");
        assert!(
            code == 1 && said.contains("contain no Topic and no Subscription"),
            "{path}: {said}"
        );
    }
    let (code, _, said) = run(&served, &["topic", "apply", "-f", "/nowhere/at all"], "");
    assert!(code == 1 && said.contains("/nowhere/at all: cannot be read: No such file"), "{said}");
}

#[test]
fn the_manifest_in_the_readme_works_unchanged() {
    let served = Cluster::start(1);
    let page =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../README.md")).unwrap();
    let block = page.split("\n```").find(|block| block.contains("\nkind: Subscription\n")).unwrap();
    let (code, applied, said) =
        run(&served, &["subscription", "apply", "-f", "-", "-o", "json"], block);
    assert_eq!(code, 0, "{said}");
    assert!(
        applied.contains("default/recommendation") && !said.contains("does not exist"),
        "{applied} {said}"
    );
    let begun = || {
        json_of(&served, &["subscription", "describe", "recommendation", "-o", "json"])["partitions"]
            .clone()
    };
    eventually_blocking("the subscription starts in all partitions", || {
        begun().as_array().is_some_and(|list| list.len() == 6)
    });
    good(&served, &["publish", "signups", "--header", "region=us"], "not for it\n");
    good(&served, &["publish", "signups", "--header", "region=eu"], "alice\n");
    assert_eq!(
        good(
            &served,
            &["consume", "--subscription", "recommendation", "--max", "1", "-o", "raw"],
            ""
        ),
        "alice\n"
    );
}

#[test]
fn draining_a_broker_that_is_needed_is_refused_with_the_reason() {
    let served = Cluster::start(1);
    let refused = |args: &[&str]| {
        let (code, _, said) = run(&served, args, "");
        assert_eq!(code, 1, "weir {args:?}: {said}");
        said
    };
    let said = refused(&["cluster", "drain", "1"]);
    for part in ["no other broker is active", "start it (`weir cluster add NAME`", "`spec.brokers`"]
    {
        assert!(said.contains(part), "{said}");
    }
    assert_eq!(
        json_of(&served, &["cluster", "status", "-o", "json"])["brokers"][0]["phase"],
        "active"
    );
    assert!(good(&served, &["cluster", "add", "weir-0"], "").contains("has joined"));
    assert!(good(&served, &["cluster", "drain", "1", "--cancel"], "").contains("remains"));
    // a broker that has not joined is not counted, and is removed immediately
    assert!(good(&served, &["cluster", "add", "weir-1"], "").contains("registered; start it"));
    assert!(refused(&["cluster", "drain", "1"]).contains("no other broker is active"));
    let status = json_of(&served, &["cluster", "status", "-o", "json"]);
    let id = status["brokers"].as_array().unwrap().iter().find(|b| b["name"] == "weir-1").unwrap()
        ["id"]
        .to_string();
    assert!(good(&served, &["cluster", "drain", &id], "").contains("removed"));
}

#[test]
fn a_seek_that_is_invalid_for_one_partition_moves_no_partition() {
    let served = Cluster::start(1);
    let two = ORDERS.replace("partitions: 1", "partitions: 3");
    good(&served, &["subscription", "apply", "-f", "-"], format!("{two}---\n{MAIL}"));
    for key in ["a", "b", "c", "d", "e"] {
        good(&served, &["publish", "orders", "--key", key], "one\n");
    }
    let positions = || -> Vec<u64> {
        let json = json_of(&served, &["subscription", "describe", "mail", "-o", "json"]);
        json["partitions"]
            .as_array()
            .unwrap()
            .iter()
            .map(|p| p["position"].as_u64().unwrap())
            .collect()
    };
    let most = json_of(&served, &["topic", "describe", "orders", "-o", "json"])["assignment"]
        .as_array()
        .unwrap()
        .iter()
        .map(|p| p["highWatermark"].as_u64().unwrap())
        .max()
        .unwrap();
    let (code, _, said) = run(
        &served,
        &["subscription", "seek", "mail", "--to", &most.to_string(), "-o", "json"],
        "",
    );
    let error: Value = serde_json::from_str(&said).unwrap();
    assert_eq!((code, &error["error"]["reason"]), (1, &"OFFSET".into()), "{error}");
    let text = error["error"]["message"].as_str().unwrap();
    assert!(
        text.contains("of the log of partition ") && text.ends_with("; no partition was moved"),
        "{text}"
    );
    assert_eq!(positions(), [0, 0, 0]);
    let (code, _, said) =
        run(&served, &["subscription", "seek", "mail", "--to", "2999-01-01T00:00:00Z"], "");
    assert!(code == 2 && said.contains("--to") && said.contains("is in the future"), "{said}");
    let (code, _, said) = run(&served, &["consume", "--topic", "orders", "--from", "99"], "");
    assert!(code == 1 && said.contains("outside of the log of partition "), "{said}");
    assert_eq!(positions(), [0, 0, 0]);
    good(&served, &["subscription", "seek", "mail", "--to", "latest"], "");
    assert_eq!(positions().iter().sum::<u64>(), 5);
}

/// A running command whose standard input remains open.
struct Open {
    child: Spawned,
    input: std::process::ChildStdin,
}

impl Open {
    fn start(served: &Cluster, args: &[&str]) -> Self {
        let mut weir = served.weir();
        weir.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = Spawned::new(&mut weir);
        let input = child.stdin.take().unwrap();
        Self { child, input }
    }

    /// Waits until the command ends by itself. Returns exit code and standard error.
    fn ends(mut self) -> (i32, String) {
        let output = self.child.output_within(Duration::from_secs(20));
        (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
    }
}

#[test]
fn a_failed_publish_exits_while_standard_input_is_open() {
    let served = Cluster::start(1);
    let small = ORDERS.replace("spec: {", "spec: {maxMessageBytes: '200', ");
    good(&served, &["topic", "apply", "-f", "-"], &small);
    let long = "x".repeat(1_000);
    for (args, line, says) in [
        (
            &["publish", "orders"][..],
            long.as_str(),
            "line 1 was not published; 0 other messages published to orders",
        ),
        (&["publish", "orders", "-o", "json"], &long, "`spec.maxMessageBytes` of the topic"),
        (
            &["publish", "orders", "--delay", "1h"],
            &long,
            "cannot schedule line 1; 0 other messages scheduled: ",
        ),
        (&["publish", "nowhere"], "", "topic nowhere does not exist"),
        (&["publish", "nowhere", "--delay", "1h"], "", "topic nowhere does not exist"),
    ] {
        let mut open = Open::start(&served, args);
        // the command may have ended already
        let _ = open.input.write_all(format!("{line}\n").as_bytes());
        let (code, said) = open.ends();
        assert!(code == 1 && said.contains(says), "weir {args:?}: {code} {said}");
    }
    // lines are scheduled immediately, before standard input ends
    let mut open = Open::start(&served, &["publish", "orders", "--delay", "1h", "-o", "json"]);
    for offset in 0..2 {
        open.input.write_all(b"later\n").unwrap();
        let status =
            || run(&served, &["scheduled", "cancel", "orders", "0", &offset.to_string()], "").0;
        eventually_blocking("a line is scheduled while standard input stays open", || {
            status() == 0
        });
    }
    drop(open.input);
    assert!(open.child.wait().unwrap().success());
}

#[test]
fn a_benchmark_ends_when_it_has_nothing_left_to_do() {
    let served = Cluster::start(1);
    good(&served, &["subscription", "apply", "-f", "-"], format!("{ORDERS}---\n{MAIL}"));
    good(&served, &["publish", "orders"], "one\ntwo\n");
    let share =
        ["bench", "share", "--subscription", "mail", "--consumers", "1", "--records", "1000"];
    let (code, said) = Open::start(&served, &share).ends();
    assert!(code == 1 && said.contains("delivered 2 messages, 1000 were requested"), "{said}");
    // The second record of each key would be due after more than a minute.
    let verify = ["bench", "verify", "--topic", "orders", "--seconds", "1"];
    let verify = [&verify[..], &["--keys", "100", "--rate", "1"]].concat();
    let (code, said) = Open::start(&served, &verify).ends();
    assert_eq!(code, 0, "{said}");
}

#[test]
fn a_signal_ends_the_publishing_of_bench_verify_which_then_verifies_its_records() {
    let served = Cluster::start(1);
    good(&served, &["topic", "apply", "-f", "-"], ORDERS);
    let mut verify = Open::start(&served, &["bench", "verify", "--topic=orders", "--seconds=3600"]);
    good(&served, &["consume", "--topic=orders", "--from=earliest", "--max=1"], "");
    verify.child.process().signal(Signal::INT);
    let output = verify.child.stdout.take().unwrap();
    let (code, errors) = verify.ends();
    let verdict = std::io::read_to_string(output).unwrap();
    assert!(code == 0 && verdict.contains(" 0 failed; 0 lost"), "{verdict}{errors}");
}

#[test]
fn a_port_that_is_not_for_clients_is_reported_with_its_service_and_the_right_port() {
    let served = Cluster::start(1);
    let port = |kind: &str| served.printed["brokers"][0][kind].as_str().unwrap().to_owned();
    let web = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let other = web.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for stream in web.incoming() {
            let mut stream = stream.unwrap();
            let _ = stream.read(&mut [0; 1024]);
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
        }
    });
    let right = "; use the client port, which is 7420 by default";
    let http1 = "an HTTP/1 server answers there, such as the metrics port of a broker (9464)";
    for (server, what) in [
        (
            port("peer"),
            "a gRPC server without the service weir.v1.Metadata answers there, \
             such as the peer port of a broker (7421)",
        ),
        (port("metrics"), http1),
        (other, http1),
    ] {
        let (code, _, said) =
            run(&served, &["--server", &server, "topic", "list", "-o", "json"], "");
        let error: Value = serde_json::from_str(&said).unwrap();
        assert_eq!((code, &error["error"]["reason"]), (1, &"WRONG_PORT".into()), "{error}");
        let expected = format!("{server} is not a client port of a broker: {what}{right}");
        assert_eq!(error["error"]["message"], expected);
    }
    let tls = format!("https://{}", port("client"));
    let (_, _, said) = run(&served, &["--server", &tls, "topic", "list"], "");
    assert!(said.contains("this port does not use TLS"), "{said}");
    // the admin port announces the address for clients
    good(&served, &["--server", &port("admin"), "topic", "apply", "-f", "-"], ORDERS);
    good(&served, &["--server", &port("admin"), "publish", "orders"], "one\n");
    let read = [
        "--server",
        &port("admin"),
        "consume",
        "--topic",
        "orders",
        "--from",
        "0",
        "--max",
        "1",
        "-o",
        "raw",
    ];
    assert_eq!(good(&served, &read, ""), "one\n");
}

/// Returns the row of command-line.md for the output of a command, and the limits if it links to them.
fn documented(command: &str) -> String {
    let docs = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference");
    let read = |page| std::fs::read_to_string(format!("{docs}/{page}")).unwrap();
    let (page, limits) = (read("command-line.md"), "limits.md");
    let row = page
        .lines()
        .skip_while(|l| !l.ends_with("# Output for programs"))
        .find(|l| l.split('|').nth(1).is_some_and(|c| c.contains(&format!("`{command}`"))));
    let row = row.unwrap_or_else(|| panic!("command-line.md has no row of {command}"));
    row.replace(limits, &read(limits))
}

/// Collects the names of all fields of a JSON value, except names that a user chooses.
fn fields<'a>(value: &'a Value, found: &mut Vec<&'a str>) {
    match value {
        Value::Object(object) => object.iter().for_each(|(name, value)| {
            found.push(name);
            fields(value, found);
        }),
        Value::Array(list) => list.iter().for_each(|value| fields(value, found)),
        _ => {}
    }
}

#[test]
fn json_output_has_the_documented_fields_and_errors_are_json_too() {
    let served = Cluster::start(1);
    let file = served.data.path().join("a.yaml");
    std::fs::write(
        &file,
        format!(
            "{ORDERS}---\n{}",
            MAIL.replace("start:", "deadLetter: {maxDeliveries: 5, topic: dead}, start:")
        ),
    )
    .unwrap();
    let (file, wrong) = (file.to_str().unwrap().to_owned(), served.data.path().join("b.yaml"));
    std::fs::write(
        &wrong,
        ORDERS.replace("orders", "dead").replace("partitions: 1", "partitions: many"),
    )
    .unwrap();
    let wrong = wrong.to_str().unwrap();
    // for each command, its arguments and its expected output
    let lines: &[(&str, &str, &[&str])] = &[
        (
            "topic apply",
            concat!(
                r#"{"applied": [{"kind": "topic", "name": "default/orders"}, "#,
                r#"{"kind": "subscription", "name": "default/mail"}]}"#
            ),
            &["-f", &file],
        ),
        (
            "subscription apply",
            r#"{"applied": [{"kind": "topic", "name": "default/orders"}]}"#,
            &["-f", &file],
        ),
        ("publish", r#"{"partition": 0, "offset": 0}"#, &["orders"]),
        (
            "publish",
            r#"{"partition": 0, "offset": 0, "scheduled": true}"#,
            &["orders", "--delay", "1h"],
        ),
        (
            "scheduled cancel",
            r#"{"topic": "default/orders", "partition": 0, "offset": 0, "takenBack": true}"#,
            &["orders", "0", "0"],
        ),
        (
            "consume",
            r#"{"topic": "default/orders", "offset": 0, "value": "a message"}"#,
            &["--topic", "orders", "--from", "0", "--max", "1"],
        ),
        ("topic list", r#"[{"name": "default/orders"}]"#, &[]),
        ("topic describe", r#"{"name": "default/orders", "partitions": 1}"#, &["orders"]),
        ("subscription list", r#"[{"name": "default/mail", "topic": "default/orders"}]"#, &[]),
        (
            "subscription describe",
            r#"{"name": "default/mail", "backlog": 1, "deadLetterTopicExists": false}"#,
            &["mail"],
        ),
        (
            "subscription snapshot",
            r#"{"subscription": "default/mail", "snapshot": "a", "taken": true}"#,
            &["mail", "a"],
        ),
        ("subscription snapshots", r#"[{"name": "a", "holds": 1}]"#, &["mail"]),
        (
            "subscription snapshot",
            r#"{"subscription": "default/mail", "snapshot": "a", "deleted": true}"#,
            &["mail", "a", "--delete"],
        ),
        (
            "subscription seek",
            r#"{"name": "default/mail", "moved": true}"#,
            &["mail", "--to", "earliest"],
        ),
        (
            "topic apply",
            r#"{"applied": [{"kind": "topic", "name": "default/dead"}], "wrong": []}"#,
            &["-f", "-"],
        ),
        (
            "subscription redrive",
            r#"{"name": "default/mail", "putBack": 0, "left": []}"#,
            &["mail"],
        ),
        (
            "cluster status",
            r#"{"leaderless": 0, "brokers": [{"name": "weir-0", "answers": true}]}"#,
            &[],
        ),
        ("subscription skip-dead-letters", r#"{"skipped": 0}"#, &["mail", "--all"]),
        ("subscription message", r#"{"state": "pending"}"#, &["mail", "--offset=0"]),
        ("subscription skip", r#"{"skipped": 1}"#, &["mail", "--offset=0", "--yes"]),
        ("cluster connections", r#"{"omissions": []}"#, &[]),
        ("cluster moves", r#"{"moves": [], "remainingBytes": 0}"#, &[]),
        ("cluster move-leader", r#"{"to": 1}"#, &["orders", "--partition=0", "--to=1"]),
        ("cluster add", r#"{"id": 1, "name": "weir-0", "phase": "active"}"#, &["weir-0"]),
        ("cluster drain", r#"{"id": 1, "phase": "active"}"#, &["1", "--cancel"]),
        ("cluster finalize-upgrade", r#"{"featureLevel": 11, "raised": false}"#, &[]),
        ("whoami", r#"{"principal": "anonymous", "namespace": "default"}"#, &[]),
        ("access can", r#"{"allowed": true, "mode": "Off"}"#, &["i", "Publish", "orders"]),
        ("access who-can", "[]", &["Publish", "orders"]),
        ("access suggest", r#"{"kind": "List", "items": []}"#, &[]),
        ("access request", r#"{"items": [{"kind": "AccessPolicy"}]}"#, &["Read", "orders"]),
        ("security status", r#"{"brokers": [{"name": "weir-0", "authorization": "Off"}]}"#, &[]),
        ("security revoke", r#"{"principal": "user:a/b"}"#, &["--principal", "user:a/b"]),
        ("bench", r#"{"records": 5}"#, &["produce", "--topic", "orders", "--records", "5"]),
        (
            "bench verify",
            r#"{"lost": 0, "twice": 0}"#,
            &["--topic", "orders", "--seconds", "1", "--keys", "1"],
        ),
        ("group reset", r#"{"moved": false}"#, &["g", "--topic=orders", "--to=0", "--dry-run"]),
        ("group list", "[]", &[]),
        ("group reset", r#"{"moved": true}"#, &["g", "--topic=orders", "--to=latest"]),
        ("group list", r#"[{"name": "default/g", "state": "Empty", "lag": 0}]"#, &[]),
        ("group reset", r#"{"partitions": [{"offset": 1}]}"#, &["g", "--topic=orders", "--to=1"]),
        ("group describe", r#"{"members": [], "partitions": [{"offset": 1}]}"#, &["g"]),
        ("group describe", r#"{"type": "classic"}"#, &["g"]),
        ("group delete", r#"{"name": "default/g", "deleted": true}"#, &["g", "--yes"]),
        ("lint", r#"{"valid": 1, "wrong": []}"#, &["-"]),
        ("topic create", r#"{"result": "created", "dryRun": true}"#, &["new", "--dry-run"]),
        ("subscription alter", r#"{"result": "changed"}"#, &["mail", "--mode=shared"]),
        ("subscription pause", r#"{"name": "default/mail", "paused": true}"#, &["mail"]),
        ("subscription purge", r#"{"name": "default/mail"}"#, &["mail", "--yes"]),
        ("topic offsets", r#"[{"partition": 0, "startOffset": 0}]"#, &["orders"]),
        ("topic recall", r#"{"name": "default/orders", "records": 0}"#, &["orders"]),
        ("topic trim", r#"{"partitions": [{"partition": 0}]}"#, &["orders", "--all", "--yes"]),
        ("queue-policy set", r#"{"result": "created"}"#, &["p", "^q", r#"{"max-length": 5}"#]),
        ("queue-policy list", r#"[{"applyTo": "all", "definition": {"max-length": 5}}]"#, &[]),
        ("queue-policy describe", r#"{"pattern": "^q", "queues": []}"#, &["p"]),
        ("queue-policy delete", r#"{"name": "default/p", "deleted": true}"#, &["p"]),
        ("exchange create", r#"{"name": "default/x", "result": "created"}"#, &["x"]),
        ("exchange bind", r#"{"destination": "default/orders", "bound": true}"#, &["x", "orders"]),
        ("exchange publish", r#"{"name": "default/x", "copies": 1}"#, &["x"]),
        ("exchange list", r#"[{"name": "default/x", "type": "direct"}]"#, &[]),
        ("exchange describe", r#"{"bindings": [{"listed": false}]}"#, &["x"]),
        ("exchange unbind", r#"{"exchange": "default/x", "bound": false}"#, &["x", "orders"]),
        ("exchange delete", r#"{"name": "default/x", "deleted": true}"#, &["x"]),
        ("subscription delete", r#"{"name": "default/mail", "deleted": true}"#, &["mail"]),
        ("topic delete", r#"{"name": "default/orders", "deleted": true}"#, &["orders"]),
        ("topic list", r#"[{"name": "default/dead"}]"#, &[]),
    ];
    for &(command, expected, more) in lines {
        let words: Vec<&str> =
            command.split(' ').chain(more.iter().copied()).chain(["-o", "json"]).collect();
        let input = if more.contains(&"-") {
            ORDERS.replace("orders", "dead")
        } else {
            "a message\n".to_owned()
        };
        let out = good(&served, &words, &input);
        let printed: Value =
            serde_json::from_str(&out).unwrap_or_else(|e| panic!("weir {words:?}: {e}: {out}"));
        assert!(
            has(&printed, &serde_json::from_str(expected).unwrap()),
            "weir {words:?}: {printed}"
        );
        let (mut found, documented) = (Vec::new(), documented(command));
        // the fields of a single topic are documented with `topic list`
        let documented = if command == "topic describe" {
            documented + &self::documented("topic list")
        } else {
            documented
        };
        fields(&printed, &mut found);
        let unknown = found.iter().find(|field| !documented.contains(&format!("`{field}`")));
        assert_eq!(unknown, None, "weir {command}, command-line.md");
    }
    for (args, code, reason, says) in [
        (&["topic", "describe", "nowhere"][..], 1, "NO_TOPIC", "topic nowhere does not exist"),
        (&["subscription", "describe", "nothing"], 1, "NO_SUBSCRIPTION", "does not exist"),
        (&["topic", "delete", "nowhere"], 1, "NOT_FOUND", "does not exist"),
        (&["cluster", "drain", "1"], 1, "TOO_FEW_BROKERS", "no other broker is active"),
        (
            &["topic", "apply", "-f", wrong],
            1,
            "FAILED",
            "b.yaml:4: spec.partitions: must be a whole number from 1 to 10000, not 'many'",
        ),
        (&["cluster", "drain", "0"], 2, "USAGE", "invalid value '0' for '<ID>'"),
        (&["topic", "frobnicate"], 2, "USAGE", "unrecognized subcommand"),
        (&["--server", "127.0.0.1:1", "topic", "list"], 1, "DEADLINE", "no broker was reached"),
        (&["--server", "127.0.0.1:74200", "topic", "list"], 2, "ADDRESS", "from 1 to 65535"),
        (&["bench", "consume", "--topic", "nowhere"], 1, "NO_TOPIC", "nowhere does not exist"),
        (&["serve", "--listen", "0.0.0.0:1", "--data", "x"], 2, "USAGE", "add --secure"),
    ] {
        let (ended, _, said) = run(&served, &[args, &["--output=json"]].concat(), "");
        let error: Value =
            serde_json::from_str(&said).unwrap_or_else(|e| panic!("weir {args:?}: {e}: {said}"));
        assert_eq!(
            (ended, error["error"]["reason"].as_str()),
            (code, Some(reason)),
            "weir {args:?}: {error}"
        );
        assert!(
            error["error"]["message"].as_str().unwrap().contains(says),
            "weir {args:?}: {error}"
        );
    }
}

#[test]
fn the_latest_value_of_a_key_is_printed_also_after_a_restart() {
    let served = Cluster::start(1);
    good(&served, &["topic", "apply", "-f", "-"], format!("{ORDERS}---\n{ADDRESSES}"));
    good(&served, &["publish", "addresses", "--key", "ann"], "Oslo\nRome\n");
    assert_eq!(good(&served, &["topic", "get", "addresses", "ann"], ""), "Rome\n");
    good(&served, &["publish", "addresses", "--key", "ann"], "Bern\n");
    let served = served.stop().start();
    let printed = json_of(&served, &["topic", "get", "addresses", "ann", "-o", "json"]);
    let expected = serde_json::json!({"topic": "default/addresses", "offset": 2, "value": "Bern"});
    assert!(has(&printed, &expected), "{printed}");
    let (mut found, documented) = (Vec::new(), documented("topic get") + &documented("consume"));
    fields(&printed, &mut found);
    assert_eq!(found.iter().find(|field| !documented.contains(&format!("`{field}`"))), None);
    for (topic, reason) in [("addresses", "NO_KEY"), ("orders", "NOT_COMPACTED"), ("x", "NO_TOPIC")]
    {
        let (code, _, error) = run(&served, &["topic", "get", topic, "bob", "-o", "json"], "");
        assert!(code == 1 && error.contains(reason), "{error}");
    }
}

/// Returns true if a value contains all fields and elements of `part`.
fn has(value: &Value, part: &Value) -> bool {
    match (value, part) {
        (Value::Object(value), Value::Object(part)) => {
            part.iter().all(|(name, part)| value.get(name).is_some_and(|v| has(v, part)))
        }
        (Value::Array(value), Value::Array(part)) => {
            part.iter().all(|part| value.iter().any(|v| has(v, part)))
        }
        _ => value == part,
    }
}

/// Runs a command whose standard output is this file. Returns exit code and standard error.
fn writes_to(cluster: &Cluster, args: &[&str], path: &str) -> (i32, String) {
    let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
    let mut command = cluster.weir();
    command.args(args).env("WEIR_LOG", "warn");
    command.env("WEIR_CONFIG", cluster.data.path().join("contexts.yaml"));
    command.stdin(Stdio::piped()).stdout(file).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    give_input(&mut child, b"a message\n");
    let out = child.wait_with_output().unwrap();
    (out.status.code().unwrap(), String::from_utf8(out.stderr).unwrap())
}

#[test]
fn output_that_cannot_be_written_is_an_error_of_every_command() {
    let manifests = tempfile::tempdir().unwrap();
    let file = manifests.path().join("a.yaml");
    let dead = ORDERS.replace("orders", "dead");
    let mail = MAIL.replace("start:", "deadLetter: {maxDeliveries: 5, topic: dead}, start:");
    std::fs::write(&file, format!("{ORDERS}---\n{dead}---\n{mail}")).unwrap();
    let file = file.to_str().unwrap();
    let archive = format!("{file}.archive");
    let served = Cluster::builder().manifests(&manifests).args(["--archive", &archive]).start();
    eventually_blocking("the manifests are applied", || {
        run(&served, &["subscription", "describe", "mail"], "").0 == 0
    });
    eventually_blocking("the archive has a point", || {
        run(&served, &["archive", "points", &archive], "").0 == 0
    });
    good(&served, &["publish", "orders"], "one\ntwo\nthree\n");
    good(&served, &["topic", "apply", "-f", "-"], ADDRESSES);
    good(&served, &["publish", "addresses", "--key", "ann"], "Oslo\n");
    let prices = format!("{ORDERS}---\n{MAIL}").replace("orders", "prices");
    good(&served, &["topic", "apply", "-f", "-"], prices.replace("mail", "pricing"));
    let _replier = Open::start(&served, &["reply", "prices", "3", "--subscription", "pricing"]);
    good(&served, &["subscription", "snapshot", "mail", "before"], "");
    good(&served, &["publish", "orders", "--delay", "1h"], "later\nmuch later\n");
    with_half_messages(&served);
    std::fs::write(format!("{file}.policy"), crate::security::POLICY).unwrap();
    std::fs::write(format!("{file}.export"), r#"{"vhosts": [{"name": "/"}]}"#).unwrap();
    let key = weir_security::jwt::Signer::generate().key().jwk;
    std::fs::write(format!("{file}.jwks"), format!(r#"{{"keys": [{key}]}}"#)).unwrap();
    let (one, three) = (served.data.path().join("one"), served.data.path().join("three"));
    let with_path = |line: &&[&str]| -> Vec<String> {
        let path = if line[0] == "serve" { one.to_str().unwrap() } else { file };
        line.iter().map(|word| word.replace(PATH, path)).collect()
    };
    let three =
        ["serve", "--brokers", "3", "--listen", "127.0.0.1:0", "--data", three.to_str().unwrap()];
    let more: [&[&str]; 5] = [
        &["--help"],
        &["topic", "apply", "--help"],
        &["--version"],
        &three,
        &["consume", "--subscription", "mail"],
    ];
    let commands = COMMANDS
        .iter()
        .filter(|line| !line.contains(&"move-replica") && !line.contains(&"cancel-move"));
    for line in more.iter().chain(commands).map(with_path) {
        let line: Vec<&str> = line.iter().map(String::as_str).collect();
        let (code, said) = writes_to(&served, &line, "/dev/full");
        let right = "cannot write output: No space left on device (os error 28)";
        assert!(said.matches(right).count() == 1, "weir {line:?}: {said:?}");
        assert_eq!(code, 1, "weir {line:?}");
    }
    // a command does not fail if only standard error cannot be written
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
    let status = served.weir().args(["publish", "dead", "--file", file]).stderr(full).status();
    assert!(status.unwrap().success());
}

#[test]
fn a_command_whose_output_pipe_is_closed_exits_silently() {
    let served = Cluster::start(1);
    for args in [
        &["completions", "bash"][..],
        &["--help"],
        &["cluster", "status"],
        &["topic", "list", "-o", "json"],
    ] {
        let mut weir = served.weir();
        weir.args(args).stdin(Stdio::null()).stderr(Stdio::piped());
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader); // as `weir completions bash | true` may
        let out = weir.stdout(writer).spawn().unwrap().wait_with_output().unwrap();
        let ended = (out.status.code(), String::from_utf8(out.stderr).unwrap());
        assert_eq!(ended, (Some(141), String::new()), "weir {args:?}");
    }
}
