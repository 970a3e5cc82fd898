//! The commands that create, change, look into and empty topics and subscriptions.

use crate::cluster::{good, run};
use serde_json::{Value, json};
use weir_harness::{Cluster, eventually_blocking, requests};
use weir_proto::v1;

/// Runs a command line whose arguments have no spaces.
fn weir(cluster: &Cluster, line: &str) -> String {
    good(cluster, &Vec::from_iter(line.split(' ')), "")
}

fn json_of(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&weir(cluster, &format!("{line} -o json"))).unwrap()
}

/// Checks the exit code and the error of a command line.
#[track_caller]
fn fails(cluster: &Cluster, line: &str, code: i32, text: &str) {
    let (ended, _, said) = run(cluster, &Vec::from_iter(line.split(' ')), "");
    assert!(ended == code && said.contains(text), "weir {line}: {ended}: {said}");
}

fn publish(cluster: &Cluster, line: &str, values: &str) {
    let words = Vec::from_iter(["publish"].into_iter().chain(line.split(' ')));
    good(cluster, &words, values.replace(' ', "\n") + "\n");
}

fn values(cluster: &Cluster, line: &str) -> String {
    weir(cluster, &format!("{line} -o raw")).trim_end().replace('\n', " ")
}

#[test]
fn an_object_is_created_once_altered_in_part_and_printed_as_its_resource() {
    let c = &Cluster::start(1);
    assert!(weir(c, "topic create t --partitions 6 --dry-run").contains("created (dry run)"));
    fails(c, "topic alter t --partitions 2", 1, "default/t does not exist");
    weir(c, "topic create t --partitions 6 --retention 7d");
    fails(c, "topic create t", 1, "already exists; change it with `weir topic alter`");
    fails(c, "topic alter t", 2, "nothing to change");
    fails(c, "topic alter t --retention soon", 2, "--retention-time: ");
    fails(c, "topic alter t --partitions 5 --dry-run", 1, "cannot shrink");
    fails(c, "topic alter t --replicas 3 --dry-run", 1, "broker");
    let altered = json_of(c, "topic alter t --retention-bytes 1Gi");
    assert_eq!(
        altered["changes"],
        json!([{"field": "spec.retention.bytes", "from": null, "to": "1Gi"}])
    );
    let topic = json_of(c, "topic describe t");
    assert_eq!((&topic["partitions"], &topic["retentionMs"]), (&json!(6), &json!(604_800_000)));
    let text = weir(c, "topic describe t");
    assert!(text.lines().any(|l| l.split_whitespace().eq(["retention-time", "7d"])), "{text}");
    weir(c, "topic alter t --unset retention");
    assert_eq!(json_of(c, "topic describe t")["retentionBytes"], Value::Null);

    fails(c, "subscription create s --topic none --dry-run", 1, "does not exist");
    fails(c, "subscription create s --topic t --filter (", 2, "--filter: ");
    weir(c, "subscription create S_1 --topic t --mode shared --routing-keys a.*,b --priorities");
    fails(c, "subscription create S_1 --topic t", 1, "already exists");
    weir(c, "subscription alter S_1 --redelivery-min-backoff 5m --unset priorities");
    let stored = json_of(c, "subscription describe S_1");
    assert_eq!(stored["routingKeys"], json!(["a.*", "b"]));
    assert_eq!((&stored["priorities"], &stored["maxBackoffMs"]), (&json!(false), &json!(300_000)));

    let yaml = weir(c, "topic list -o yaml") + "---\n" + &weir(c, "subscription list -o yaml");
    assert_eq!(good(c, &["lint", "-"], &yaml), "2 valid resources, 0 errors\n");
    assert_eq!(good(c, &["apply", "-f", "-"], &yaml).matches("unchanged").count(), 2, "{yaml}");
    let renamed = yaml.replace(": t\n", ": u\n").replace("S_1", "S_2");
    let dry = good(c, &["apply", "-f", "-", "--dry-run"], renamed);
    assert_eq!(dry.matches("created (dry run)").count(), 2, "{dry}");
    fails(c, "topic describe u", 1, "does not exist");
    fails(c, "cluster status -o yaml", 2, "-o yaml");
}

#[test]
fn a_resource_is_printed_and_checked_without_a_broker() {
    let offline = |line: &str, input: &str| {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        std::io::Write::write_all(&mut file, input.as_bytes()).unwrap();
        let mut weir = std::process::Command::new(weir_harness::programs().join("weir"));
        weir.args(line.split(' ')).arg(format!("--server={}", weir_harness::free_address()));
        let output = weir.stdin(file.reopen().unwrap()).output().unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
    };
    let (_, yaml) =
        offline("subscription create s --topic t --ack-deadline 1m --dry-run -o yaml", "");
    let expected = "apiVersion: weir.dev/v1alpha1\nkind: Subscription\nmetadata:\n  name: s\n\
        spec:\n  ackDeadline: 1m\n  topic: t\n";
    assert_eq!(yaml, expected);
    let secret = "  push: {endpoint: 'http://a/', headersSecretRef: {name: a}}\n";
    assert_eq!(offline("lint -", &format!("{yaml}{secret}")).0, 0);
    for (more, error) in [("  mode: fast\n", ":8: spec.mode"), ("  filter: key ==\n", "filter")] {
        let (code, said) = offline("lint -", &format!("{yaml}{more}"));
        assert!(code == 1 && said.contains(error), "{said}");
    }
}

#[test]
fn concurrent_changes_at_different_brokers_are_all_kept() {
    let c = &Cluster::start(3);
    weir(c, "topic create t --partitions 3");
    let on_subscription = [
        ("--max-in-flight 7", "maxInFlight", 7),
        ("--ack-deadline 8ms", "ackDeadlineMs", 8),
        ("--message-ttl 9h", "messageTtlMs", 32_400_000),
        ("--dead-letter-max-deliveries 10", "maxDeliveries", 10),
    ];
    eventually_blocking("the subscription is created", || {
        run(c, &["subscription", "create", "s", "--topic", "t"], "");
        run(c, &["subscription", "describe", "s"], "").0 == 0
    });
    std::thread::scope(|scope| {
        for (flag, ..) in on_subscription {
            let mut weir = c.weir();
            weir.args(["subscription", "alter", "s"]).args(flag.split(' '));
            scope.spawn(move || assert!(weir.status().unwrap().success()));
        }
    });
    eventually_blocking("all changes are stored", || {
        let stored = json_of(c, "subscription describe s");
        on_subscription.iter().all(|(_, field, value)| stored[field] == *value)
    });
    // the leaders are different brokers
    publish(c, "t", "a b c");
    weir(c, "subscription pause s");
    assert_eq!(weir(c, "subscription peek s").lines().count(), 3);
    assert_eq!(json_of(c, "topic trim t --all --skip-backlogs --yes")["records"], 3);
}

#[tokio::test]
async fn an_object_of_the_operator_is_not_altered() {
    let c = &Cluster::start(1);
    let spec = v1::TopicSpec { partitions: 1, replicas: 1, ..Default::default() };
    let owned = v1::ApplyTopicRequest { owner_uid: "uid".into(), ..requests::topic("t", spec) };
    weir_client::Client::new(&c.servers)
        .unwrap()
        .admin()
        .await
        .unwrap()
        .apply_topic(owned)
        .await
        .unwrap();
    fails(c, "topic alter t --partitions 2", 1, "kubectl -n default edit topics.weir.dev");
    assert_eq!(json_of(c, "topic describe t")["declared"], true);
}

#[test]
fn a_subscription_is_paused_looked_into_and_purged() {
    let c = &Cluster::start(1);
    weir(c, "topic create t");
    weir(c, "subscription create s --topic t --filter key!='x'");
    publish(c, "t --key x", "skipped");
    publish(c, "t --key k", "a b c");
    assert_eq!(values(c, "subscription peek s --max 2"), "a b");
    assert_eq!(values(c, "consume --subscription s --max 1"), "a");
    assert_eq!(values(c, "subscription peek s"), "b c");
    weir(c, "subscription pause s");
    let listed = &json_of(c, "subscription list")[0];
    assert_eq!((&listed["backlog"], &listed["paused"]), (&json!(2), &json!(true)));
    assert!(weir(c, "subscription describe s").contains("1 not selected"));
    weir(c, "subscription resume s");
    assert_eq!(values(c, "consume --subscription s --max 1"), "b");
    fails(c, "subscription purge s", 1, "1 unacknowledged message");
    assert_eq!(values(c, "subscription peek s"), "c");
    assert_eq!(json_of(c, "subscription purge s --yes")["purged"], 1);
    assert_eq!(values(c, "subscription peek s"), "");
}

#[test]
fn a_seek_needs_a_confirmation_if_the_quota_would_remove_an_unacknowledged_message() {
    let c = &Cluster::start(1);
    weir(c, "topic create t --partitions 1");
    weir(c, "subscription create s --topic t --mode shared --backlog-quota-messages 3");
    publish(c, "t", "waits");
    for (offset, value) in (1..).zip(["a", "b", "c", "d"]) {
        publish(c, "t", value);
        weir(c, &format!("subscription skip s --partition 0 --offset {offset} --yes"));
    }

    fails(c, "subscription seek s --to earliest", 1, "never acknowledged");
    fails(c, "subscription seek s --to 99", 1, "is outside");
    fails(c, "subscription seek s --to-snapshot none", 1, "has no snapshot");
    weir(c, "subscription snapshot s same");
    weir(c, "subscription seek s --to-snapshot same");
    assert_eq!(values(c, "subscription peek s"), "waits");

    weir(c, "subscription alter s --backlog-quota-messages 6");
    let (code, _, said) = run(c, &["subscription", "seek", "s", "--to", "earliest"], "");
    assert!(code == 0 && said.contains("count for the limits"), "{code}: {said}");
    assert_eq!(values(c, "subscription peek s"), "waits a b c d");
}

#[test]
fn a_script_still_seeks_if_a_filter_excludes_what_would_fill_the_quota() {
    let c = &Cluster::start(1);
    weir(c, "topic create t --partitions 1");
    weir(c, "subscription create s --topic t --filter key!='x' --backlog-quota-messages 3");
    publish(c, "t --key k", "waits");
    publish(c, "t --key x", "a b c d e f");

    weir(c, "subscription seek s --to earliest");
    assert_eq!(values(c, "subscription peek s"), "waits");
}

#[test]
fn acknowledged_messages_fill_the_bytes_of_a_queue_only_after_a_seek() {
    let c = &Cluster::start(1);
    weir(c, "topic create q --partitions 1");
    let flags = "--mode shared --queue-single-active-consumer --backlog-quota-bytes 1Mi";
    weir(c, &format!("subscription create q --topic q {flags}"));
    for offset in 0..16 {
        publish(c, "q", &"x".repeat(100_000));
        if offset > 0 {
            weir(c, &format!("subscription skip q --partition 0 --offset {offset} --yes"));
        }
    }

    let described = weir(c, "subscription describe q");
    assert!(described.contains("1 message behind") && described.contains("0 partitions full"));
    fails(c, "subscription seek q --to earliest", 1, "never acknowledged");
    weir(c, "subscription snapshot q same");
    weir(c, "subscription seek q --to-snapshot same");
    let (code, _, said) = run(c, &["subscription", "seek", "q", "--to", "2"], "");
    assert!(code == 0 && said.contains("can then remove"), "{code}: {said}");
}

#[test]
fn records_are_deleted_only_after_confirmation_and_if_nobody_needs_them() {
    let c = &Cluster::start(1);
    weir(c, "topic create t");
    weir(c, "subscription create s --topic t");
    publish(c, "t", "a b c d");
    let start = || json_of(c, "topic offsets t")[0]["startOffset"].clone();
    fails(c, "topic trim t --all --yes", 1, "add --skip-backlogs");
    fails(c, "topic trim t --all --skip-backlogs", 1, "confirm with --yes");
    fails(c, "topic trim t --before 5 --yes", 1, "ends at offset 4");
    weir(c, "subscription snapshot s kept");
    fails(c, "topic trim t --all --skip-backlogs --yes", 1, "snapshot kept");
    weir(c, "subscription snapshot s kept --delete");
    assert_eq!(json_of(c, "topic trim t --all --skip-backlogs --dry-run")["records"], 4);
    assert_eq!((start(), values(c, "subscription peek s")), (json!(0), "a b c d".to_owned()));
    weir(c, "topic trim t --before 3 --skip-backlogs --yes");
    assert_eq!((start(), values(c, "subscription peek s")), (json!(3), "d".to_owned()));
    assert_eq!(values(c, "consume t --since 1h"), "d");
    weir(c, "subscription seek s --to 2020-01-01T00:00:00Z");
    fails(c, "topic trim t --before 2999-01-01T00:00:00Z", 2, "use --all");

    weir(c, "group reset g --topic t --to earliest");
    fails(c, "group delete g", 1, "confirm with --yes");
    weir(c, "group delete g --yes");
    fails(c, "group delete g --yes", 1, "does not exist");
}

#[test]
fn scheduled_messages_are_listed_by_their_time_until_they_are_cancelled() {
    let c = &Cluster::start(1);
    weir(c, "topic create t");
    assert_eq!(json_of(c, "scheduled list t"), json!([]));
    for (delay, value) in [("3h", "late"), ("1h", "soon"), ("2h", "cancelled")] {
        publish(c, &format!("t --delay {delay}"), value);
    }
    weir(c, "scheduled cancel t 0 2");
    let listed = json_of(c, "scheduled list");
    let rows =
        listed.as_array().unwrap().iter().map(|m| json!([m["topic"], m["offset"], m["value"]]));
    let expected = json!([["default/t", 1, "soon"], ["default/t", 0, "late"]]);
    assert_eq!(Value::from_iter(rows), expected);
    assert_eq!(json_of(c, "scheduled list t --max 1"), json!([listed[0]]));

    assert_eq!(json_of(c, "scheduled list t --unsorted"), json!([listed[1], listed[0]]));
    assert_eq!(json_of(c, "scheduled list t --unsorted --max 1"), json!([listed[1]]));
}

#[test]
fn apply_names_the_settings_that_it_changes() {
    let c = &Cluster::start(1);
    weir(c, "topic create t --partitions 1 --retention 2h");
    let manifest =
        "{apiVersion: weir.dev/v1alpha1, kind: Topic, metadata: {name: t}, spec: {partitions: 2}}";
    let (code, printed, notes) = run(c, &["apply", "-f", "-", "--dry-run"], manifest);
    assert_eq!((code, printed.trim()), (0, "topic default/t changed (dry run)"));
    for words in ["partitions: 1 -> 2", "retention-time: 2h -> default", "ends its order"] {
        assert!(notes.contains(words), "{notes}");
    }
}

#[test]
fn an_exchange_is_created_once_and_shows_its_bindings_until_they_are_removed() {
    let c = &Cluster::start(1);
    weir(c, "topic create shop/t");
    weir(c, "exchange create shop/x --type headers --alternate rest --internal");
    fails(c, "exchange create shop/x", 1, "already exists");
    fails(c, "exchange create amq.mine", 1, "reserved prefix");
    fails(c, "exchange delete amq.topic --yes", 1, "is predefined");
    fails(c, "exchange bind shop/x none", 1, "shop/none does not exist");
    fails(c, "exchange bind shop/x t --header x-match=most", 1, "x-match must be one of");
    weir(c, "exchange bind shop/x t --header urgent --header region=eu");
    weir(c, "exchange bind shop/amq.topic x --to-exchange --key a.#");
    let binding = json!({"exchange": "shop/x", "destination": "shop/t", "key": "", "listed": false,
        "toExchange": false, "headers": {"region": "eu", "urgent": null}});
    assert_eq!(
        json_of(c, "exchange describe shop/x"),
        json!({"name": "shop/x", "type": "headers", "declaredBy": "administrator", "delays": false,
            "alternate": "shop/rest", "internal": true, "autoDelete": false, "bindings": [binding]})
    );
    assert!(weir(c, "exchange describe shop/x").ends_with(" region=eu, urgent\n"));
    let listed = weir(c, "exchange list");
    let rows = Vec::from_iter(listed.lines().skip(1).flat_map(str::split_whitespace));
    assert_eq!(rows.join(" "), "shop/amq.topic topic predefined shop/x headers administrator");

    fails(c, "exchange unbind shop/x t --header urgent", 1, "no such binding");
    weir(c, "exchange unbind shop/x t --header region=eu --header urgent");
    assert_eq!(json_of(c, "exchange describe shop/x")["bindings"], json!([]));
    weir(c, "exchange delete shop/x");
    fails(c, "exchange describe shop/x", 1, "exchange shop/x does not exist");
    assert_eq!(json_of(c, "exchange list"), json!([]), "the binding to it is deleted, too");
}

#[test]
fn printed_exchanges_are_applied_in_any_order_and_a_manifest_replaces_only_its_own_bindings() {
    let c = &Cluster::start(1);
    weir(c, "topic create t");
    weir(c, "exchange create A_1 --type headers --alternate b --delays");
    weir(c, "exchange create b --type topic --internal");
    weir(c, "exchange bind A_1 b --to-exchange --header on=1 --header x-match=any");
    weir(c, "exchange bind b t --key old.#");
    let yaml = weir(c, "exchange list -o yaml");
    weir(c, "exchange delete A_1");
    weir(c, "exchange delete b");
    let apply = |yaml: &str| good(c, &["exchange", "apply", "-f", "-"], yaml);
    assert_eq!(good(c, &["apply", "-f", "-", "--dry-run"], &yaml).matches("created").count(), 2);
    assert_eq!(apply(&yaml), "exchange default/A_1 created\nexchange default/b created\n");
    assert_eq!(weir(c, "exchange list -o yaml"), yaml);
    assert_eq!(apply(&yaml).matches("unchanged").count(), 2);

    fails(c, "exchange unbind b t --key old.#", 1, "lists this binding");
    weir(c, "exchange bind b t --key own");
    assert!(apply(&yaml.replace("old.#", "new.#")).ends_with("default/b changed\n"));
    let bindings = json_of(c, "exchange describe b")["bindings"].take();
    let found = bindings.as_array().unwrap().iter().map(|b| json!([b["key"], b["listed"]]));
    assert_eq!(Value::from_iter(found), json!([["new.#", true], ["own", false]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn exchanges_and_bindings_beyond_one_page_are_each_listed_once() {
    const COUNT: usize = 520;
    let (_cluster, client) = crate::cluster::start(1).await;
    let admin = client.exchange_admin().await.unwrap();
    let numbers = Vec::from_iter((0..COUNT).map(|at| format!("{at:03}")));
    let binding = |key: &String| v1::Binding {
        key: key.clone(),
        destination: "t".into(),
        ..Default::default()
    };
    let applied = numbers.iter().map(async |name| {
        let request = v1::ApplyExchangeRequest {
            name: name.clone(),
            spec: Some(Default::default()),
            bindings: numbers.iter().filter(|_| name == "000").map(binding).collect(),
            ..Default::default()
        };
        admin.clone().apply_exchange(request).await.unwrap();
    });
    futures::StreamExt::count(futures::StreamExt::buffered(futures::stream::iter(applied), 32))
        .await;
    let names =
        client.exchanges().await.unwrap().into_iter().map(|found| found.name[8..].to_owned());
    assert_eq!(Vec::from_iter(names), numbers);
    let bindings = client.bindings(&numbers[..2]).await.unwrap();
    assert!(bindings.iter().all(|found| found.listed));
    assert_eq!(Vec::from_iter(bindings.into_iter().map(|b| b.binding.unwrap().key)), numbers);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_a_topic_keeps_its_memory_and_the_retention_of_a_queue() {
    let c = &Cluster::builder().brokers(1).arg("--amqp=0").start();
    weir(c, "topic create m --durability memory --until-acknowledged");
    weir(c, "topic alter m --retention 1h");
    assert_eq!(json_of(c, "topic describe m")["durability"], "memory");
    fails(c, "topic alter m --unset durability", 1, "cannot change to or from the durability");

    let mut amqp = weir_amqp_client::Client::connect(&c.addresses("amqp")[0]).await.unwrap();
    amqp.declare("q", &[]).await.unwrap();
    amqp.declare_temporary("private").await.unwrap();
    weir(c, "topic alter q --retention 1h");
    assert_eq!(json_of(c, "topic describe private")["temporary"], true);
    let yaml = weir(c, "topic list -o yaml") + "---\n" + &weir(c, "subscription list -o yaml");
    assert!(yaml.contains("durability: memory\n") && !yaml.contains("private"), "{yaml}");
    assert_eq!(yaml.matches("  untilAcknowledged: true\n").count(), 2, "{yaml}");
    assert_eq!(good(c, &["apply", "-f", "-"], &yaml).matches("unchanged").count(), 3, "{yaml}");
    good(c, &["apply", "-f", "-"], yaml.replace("  untilAcknowledged: true\n", ""));
    assert_eq!(json_of(c, "topic describe m")["untilAcknowledged"], false);
    assert_eq!(json_of(c, "topic describe q")["untilAcknowledged"], true);
}

#[test]
fn a_backlog_survives_manifests_that_make_it_a_queue_and_bind_it() {
    let c = &Cluster::start(1);
    weir(c, "topic create q --partitions 1");
    weir(c, "subscription create q --topic q --mode shared --start earliest");
    publish(c, "q", "a b c");
    weir(c, r#"queue-policy set low . {"max-length":1}"#);

    let manifests = [
        ("Subscription", "q", "topic: q, mode: shared, start: earliest, queue: {}"),
        ("QueuePolicy", "high", "pattern: q, priority: 9, definition: {message-ttl: 1}"),
        ("Exchange", "amq.topic", "type: topic, bindings: [{topic: q, key: paid}]"),
    ];
    let manifests = manifests.map(|(kind, name, spec)| {
        format!("{{apiVersion: weir.dev/v1alpha1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}")
    });
    let printed = good(c, &["apply", "-f", "-"], manifests.join("\n---\n"));
    assert!(printed.ends_with("subscription default/q changed\n"), "{printed}");
    assert_eq!(values(c, "consume --subscription q --max 3"), "a b c");

    let exchanges = weir(c, "exchange list -o yaml");
    assert_eq!(good(c, &["apply", "-f", "-"], exchanges), "exchange default/amq.topic unchanged\n");
}

#[test]
fn values_and_headers_are_read_back_as_they_were_meant() {
    let c = &Cluster::start(1);
    weir(c, "topic create t");
    let value = r#"[{"city":"K\u00f6ln\/\ud83d\ude00"}]"#;
    let (code, _, notes) = run(c, &["publish", "t", value, "--header", "signature:c2lnbg=="], "");
    assert!(code == 0 && notes.contains("is named 'signature:c2lnbg'"), "{notes}");

    assert_eq!(weir(c, "consume t --until-end -o raw --delimiter="), value);
    fails(c, "consume t --until-end --delimiter=,", 2, "add -o raw");
    assert_eq!(values(c, "consume t --until-end --contains Köln/😀"), value);
    assert_eq!(values(c, "consume t --until-end --contains Käln"), "");
}

#[test]
fn lint_and_a_dry_run_find_what_applying_would_refuse() {
    let c = &Cluster::start(1);
    weir(c, "exchange create x --type direct");
    let dry_run = "apply --dry-run -f -";
    let policy = "rules: [{from: [{namespace: shop}], allow: [Read], topics: [t]}]";
    let headers = "type: headers, bindings: [{topic: t, arguments: {x-match: some}}]";
    for (line, kind, spec, code, text) in [
        ("lint -", "StreamCluster", "brokers: 3, storage: {size: 1Gi}", 0, "1 valid resource"),
        (
            "lint -",
            "StreamCluster",
            "brokers: 3, storage: {size: 1Gi}, finalizeAfter: soon",
            1,
            "spec.finalizeAfter",
        ),
        ("lint -", "Subscription", "topic: 'a*.b'", 1, "spec.topic"),
        ("lint -", "Subscription", "topic: t, routingKeys: ['a#']", 1, "spec.routingKeys"),
        ("lint -", "Exchange", headers, 1, "x-match must be"),
        (dry_run, "Exchange", "type: topic", 1, "type cannot change"),
        (dry_run, "Exchange", "type: direct, bindings: [{topic: t}]", 1, "t does not exist"),
        (dry_run, "Exchange", "type: direct, bindings: [{exchange: amq.topic}]", 0, "changed"),
        ("apply -f -", "AccessPolicy", policy, 1, "add --with-policies"),
        ("apply --with-policies --dry-run -f -", "AccessPolicy", policy, 0, "created (dry run)"),
        ("apply --with-policies -f -", "AccessPolicy", policy, 0, "policy default/x created"),
        ("apply --with-policies -f -", "AccessPolicy", policy, 0, "policy default/x unchanged"),
    ] {
        let manifest = format!(
            "{{apiVersion: weir.dev/v1alpha1, kind: {kind}, metadata: {{name: x}}, spec: {{{spec}}}}}"
        );
        let (ended, printed, notes) = run(c, &Vec::from_iter(line.split(' ')), &manifest);
        let said = printed + &notes;
        assert!(ended == code && said.contains(text), "{line}: {spec}: {said}");
    }
}
