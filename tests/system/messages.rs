//! Reading and publishing by hand: `consume`, `publish`, `request` and `reply`, and the reader that
//! the command line shares with the console.

use crate::cluster::{good, run};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;
use weir_admin::messages::{
    Cause, Direction, Event, Filter, Limits, Options, Position, Query, Reader, page,
};
use weir_client::Client;
use weir_harness::{Cluster, Spawned, eventually_blocking};
use weir_records::now_ms;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn weir(cluster: &Cluster, line: &str) -> String {
    good(cluster, &words(line), "")
}

fn apply(cluster: &Cluster, kind: &str, name: &str, spec: &str) {
    let manifest = format!(
        "{{apiVersion: weir.dev/v1alpha1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}"
    );
    good(cluster, &[&kind.to_lowercase(), "apply", "-f", "-"], manifest);
}

/// Returns a time after that of all published messages, and not after that of later ones.
fn next_ms() -> u64 {
    let next = now_ms() + 2;
    eventually_blocking("the clock advances", || now_ms() > next);
    next
}

/// Starts a broker whose topic `t` has the values 0 to 11, in pairs that alternate between three
/// partitions. Also returns the time before each pair.
fn with_numbers() -> (Cluster, Vec<u64>) {
    let cluster = Cluster::start(1);
    apply(&cluster, "Topic", "t", "partitions: 3");
    let publish = |pair: u64| {
        let time = next_ms();
        let line = format!("publish t --partition {} --header pair={pair}", pair % 3);
        good(&cluster, &words(&line), format!("{}\n{}\n", 2 * pair, 2 * pair + 1));
        time
    };
    let times = (0..6).map(publish).collect();
    (cluster, times)
}

async fn connect(cluster: &Cluster) -> Client {
    let client = Client::new(&cluster.servers).unwrap();
    client.connect(Duration::from_secs(30)).await.unwrap();
    client
}

fn number(message: &weir_client::consumer::Message) -> u64 {
    let digits = message.record.value.as_ref().unwrap().split(|byte| *byte == b' ').next();
    String::from_utf8_lossy(digits.unwrap()).parse().unwrap()
}

async fn next(reader: &mut Reader) -> Event {
    tokio::time::timeout(Duration::from_secs(60), reader.next()).await.unwrap().unwrap().unwrap()
}

#[test]
fn a_range_of_all_partitions_is_printed_in_the_order_of_time() {
    let (cluster, times) = with_numbers();
    for (flags, values) in [
        ("--last 5", "7 8 9 10 11"),
        ("--last 99", "0 1 2 3 4 5 6 7 8 9 10 11"),
        ("--last 3 --partition 1", "3 8 9"),
        ("--last 3 --filter int(headers.pair)<4", "5 6 7"),
        ("--last 9 --selector pair=1", "2 3"),
        ("--last 9 --contains 11", "11"),
        ("--since 1h --max 3", "0 1 2"),
        (&format!("--since {} --until {}", times[2], times[4]), "4 5 6 7"),
        (&format!("--last 3 --until {}", times[3]), "3 4 5"),
        ("--until 1h", ""),
        ("--partition 2 --from 1 --max 2", "5 10"),
        ("--partition 0 --from 1 --until 3", "1 6"),
    ] {
        let printed = weir(&cluster, &format!("consume t -o raw {flags}"));
        assert_eq!(printed.lines().collect::<Vec<_>>().join(" "), values, "{flags}");
    }
    for (flags, code, says) in [
        ("t --partition 3", 1, "has no partition 3; use 0 to 2"),
        ("t --filter headers.pair>1", 2, "int("),
        ("t --format %x", 2, "%x has no meaning"),
        ("t --since 5", 2, "use a duration"),
        ("t --since 1m --until 1h", 2, "before the start"),
        ("t* --last 1", 2, "* is one word"),
        ("x.* --last 1", 1, "no topic matches x.*"),
    ] {
        let ran = run(&cluster, &words(&format!("consume {flags}")), "");
        assert!(ran.0 == code && ran.2.contains(says), "{flags}: {ran:?}");
    }
    assert!(run(&cluster, &words("publish t x --partition 3"), "").2.contains("use 0 to 2"));
}

#[test]
fn text_has_time_headers_and_tombstones_and_no_control_characters() {
    let cluster = Cluster::start(1);
    apply(&cluster, "Topic", "a.eu", "partitions: 1, cleanup: {policy: compact}");
    apply(&cluster, "Topic", "a.us", "partitions: 1");
    weir(&cluster, "publish a.eu Rome --key ann --header h=\u{1b}[2J --header i=2");
    weir(&cluster, "publish a.eu --key bob --tombstone");
    next_ms();
    good(&cluster, &words(r"publish a.us --key-separator \t"), "\u{feff}cy\tOslo\r\n\r\ndi\t");
    let printed = weir(&cluster, "consume a.* --last 9");
    let (times, lines): (Vec<_>, Vec<_>) =
        printed.lines().filter_map(|l| l.split_once(' ')).unzip();
    let expected = [
        r"default/a.eu/0/0 ann: Rome  [h=\u001b[2J, i=2]",
        "default/a.eu/0/1 bob: (tombstone)",
        "default/a.us/0/0 cy: Oslo",
        "default/a.us/0/1 di: ",
    ];
    assert_eq!(lines, expected);
    assert!(
        times.is_sorted() && times.iter().all(|t| t.len() == 24 && t.ends_with('Z')),
        "{times:?}"
    );
    let formatted = weir(&cluster, r"consume a.eu --until 1 --format %t|%p|%o|%k\t%v|%h{h}%%\n");
    assert_eq!(formatted, "default/a.eu|0|0|ann\tRome|\\u001b[2J%\n");
    good(&cluster, &words("publish a.eu --tombstone"), "ann\r\n");
    assert!(run(&cluster, &words("topic get a.eu ann -o json"), "").2.contains("NO_KEY"));
}

#[test]
fn json_that_is_consumed_is_published_exactly_and_a_bad_line_is_named() {
    let cluster = Cluster::start(1);
    apply(&cluster, "Topic", "a", "partitions: 1");
    apply(&cluster, "Topic", "b", "partitions: 1");
    let headers = json!([{"name": "h", "value": "1"}, {"name": "h", "value": null},
        {"name": "h", "value": null, "valueBase64": "gA=="}]);
    let records = [
        json!({"key": null, "keyBase64": "//4=", "value": null, "headers": headers, "timestampMs": 5}),
        json!({"key": "", "value": "\r\n\u{1b}", "headers": [], "timestampMs": 6}),
        json!({"key": null, "value": null, "valueBase64": "/wA=", "headers": [], "timestampMs": 7}),
    ];
    let saved = format!("\u{feff}{}\r\n\r\n{}\r\n{}", records[0], records[1], records[2]);
    good(&cluster, &words("publish a --format json"), saved);
    good(
        &cluster,
        &words("publish b --format json"),
        weir(&cluster, "consume a --until-end -o json"),
    );
    let copied = weir(&cluster, "consume b --until-end -o json");
    let record = |line: &str| {
        let mut json: Value = serde_json::from_str(line).unwrap();
        let fields = json.as_object_mut().unwrap();
        fields.retain(|name, _| !["topic", "partition", "offset"].contains(&name.as_str()));
        json
    };
    assert_eq!(copied.lines().map(record).collect::<Vec<_>>(), records);
    let bad = "{\"value\": \"good\"}\n\n{\"key\": \"k\"}\n{\"value\": \"never\"}\n";
    for (flags, count) in
        [("", "1 other message published"), (" --delay 1h", "1 message scheduled")]
    {
        let (code, _, said) =
            run(&cluster, &words(&format!("publish b --format json{flags}")), bad);
        assert!(code == 1 && said.contains(count) && said.contains("line 3 of"), "{said}");
    }
    assert_eq!(weir(&cluster, "consume b --from 3 --until-end -o raw"), "good\n");
}

#[test]
fn a_request_gets_the_reply_of_a_topic_or_of_a_subscription() {
    let cluster = Cluster::start(1);
    apply(&cluster, "Topic", "t", "partitions: 2");
    let (code, _, said) = run(&cluster, &words("request t early --timeout 200ms -o json"), "");
    assert!(code == 1 && said.contains("DEADLINE") && said.contains("--timeout"), "{said}");
    let start = |line: &str| {
        let mut command = cluster.weir();
        Spawned::new(command.args(words(line)).stdout(Stdio::piped()).stderr(Stdio::piped()))
    };
    let mut replier = start("reply t pong --header by=me --max 1");
    let mut notes = BufReader::new(replier.stderr.take().unwrap()).lines();
    assert!(notes.next().unwrap().unwrap().contains("waiting for requests"));
    weir(&cluster, "publish t plain");
    let reply: Value = serde_json::from_str(&weir(&cluster, "request t ping -o json")).unwrap();
    assert_eq!((&reply["value"], &reply["headers"][0]["value"]), (&json!("pong"), &json!("me")));
    assert!(replier.output().status.success());
    apply(&cluster, "Subscription", "s", "topic: t, start: earliest");
    let mut replier = start("reply t --echo --subscription s");
    assert_eq!(good(&cluster, &words("request t --timeout 1m"), "two\nlines"), "two\nlines\n");
    assert!(replier.terminate().status.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_return_every_message_once_in_both_directions_whatever_limit_ends_them() {
    let (cluster, _) = with_numbers();
    // more than an answer and than the first window have
    let long: String = (12..312).map(|n| format!("{n}{}\n", " ".repeat(20_000))).collect();
    next_ms();
    good(&cluster, &words("publish t --partition 1"), long);
    let client = connect(&cluster).await;
    let default = Limits::default();
    for direction in [Direction::Forward, Direction::Backward] {
        for limits in [
            Limits { messages: 31, ..default },
            Limits { bytes: 500_000, ..default },
            Limits { messages: 999, scanned_bytes: 1, ..default },
        ] {
            let filter = Filter::default().and(|message| !number(message).is_multiple_of(3));
            let mut query = Query { filter, ..Query::new("t") };
            let mut read = Vec::new();
            loop {
                let page = page(&client, &query, direction, limits).await.unwrap();
                assert!(page.messages.len() <= limits.messages && page.scanned < 312);
                read.extend(page.messages.iter().map(number));
                let Some(rest) = page.rest else { break };
                let rest = Position::Cursor(rest.to_string().parse().unwrap());
                match direction {
                    Direction::Forward => query.from = rest,
                    Direction::Backward => query.until = rest,
                }
            }
            if direction == Direction::Backward {
                read.reverse();
            }
            let expected: Vec<u64> = (0..312).filter(|n| n % 3 != 0).collect();
            assert_eq!(read, expected, "{direction:?} {limits:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tail_accounts_for_what_it_samples_and_finds_new_topics() {
    let cluster = Cluster::start(1);
    apply(&cluster, "Topic", "t.a", "partitions: 2");
    weir(&cluster, "publish t.a 0");
    let client = connect(&cluster).await;
    let options = Options { last: Some(1), follow: true, per_second_max: Some(5) };
    let mut reader = Reader::open(&client, &Query::new("t.*"), options).await.unwrap();
    good(&cluster, &words("publish t.a"), "1\n".repeat(3_000));
    assert!(matches!(next(&mut reader).await, Event::Message(m) if number(&m) == 0));
    let mut shown = 0;
    let mut skipped = 0;
    while shown + skipped < 3_000 {
        match next(&mut reader).await {
            Event::Message(_) => shown += 1,
            Event::Gap(gap) if gap.cause == Cause::Sampled => skipped += gap.count(),
            Event::Gap(gap) => panic!("{gap}"),
        }
    }
    assert!(shown >= 5 && skipped > shown && shown + skipped == 3_000, "{shown} + {skipped}");
    apply(&cluster, "Topic", "t.b", "partitions: 1");
    weir(&cluster, "publish t.b 2");
    assert!(matches!(next(&mut reader).await, Event::Message(m) if &*m.topic == "default/t.b"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tail_reads_a_new_topic_from_where_its_log_starts() {
    let cluster = Cluster::start(1);
    let client = connect(&cluster).await;
    let options = Options { last: None, follow: true, per_second_max: None };
    let mut reader = Reader::open(&client, &Query::new("t.*"), options).await.unwrap();
    apply(&cluster, "Topic", "t.a", "partitions: 1");
    weir(&cluster, "publish t.a 0");
    weir(&cluster, "topic trim t.a --all --yes");
    weir(&cluster, "publish t.a 1");
    assert!(matches!(next(&mut reader).await, Event::Message(m) if number(&m) == 1));
}

#[test]
fn peek_shows_a_message_for_another_subscription_only_where_it_is_delivered() {
    let cluster = Cluster::start(1);
    apply(&cluster, "Topic", "t", "partitions: 1");
    weir(&cluster, "publish t redriven --header weir-only-for=default/other");
    for (name, mode, is_delivered) in [("whole", "exclusive", true), ("single", "shared", false)] {
        apply(&cluster, "Subscription", name, &format!("topic: t, start: earliest, mode: {mode}"));
        let peeked = weir(&cluster, &format!("subscription peek {name}"));
        assert_eq!(peeked.contains("redriven"), is_delivered, "{mode}: {peeked}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_messages_are_found_across_compacted_offsets() {
    let cluster = Cluster::start(1);
    apply(&cluster, "Topic", "t", "partitions: 1, cleanup: {policy: compact, maxLag: 1s}");
    weir(&cluster, "publish t 1 --key a");
    good(&cluster, &words("publish t --key b"), "0\n".repeat(2_000));
    weir(&cluster, "publish t 2 --key b");
    eventually_blocking("compacted", || weir(&cluster, "consume t --last 3 -o raw") == "1\n2\n");
    for (flags, values) in [("--from 5 --until 99", ""), ("--last 1 --until 1999", "1\n")] {
        assert_eq!(weir(&cluster, &format!("consume t -o raw {flags}")), values, "{flags}");
    }
    let client = connect(&cluster).await;
    let page =
        page(&client, &Query::new("t"), Direction::Backward, Limits::default()).await.unwrap();
    assert_eq!(page.messages.iter().map(|m| m.offset).collect::<Vec<_>>(), [2_001, 0]);
    assert_eq!((page.gaps, page.rest), (vec![], None));
}
