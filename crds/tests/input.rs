//! Manifests and values in the forms in which people write and save them.

use regex::Regex;
use serde_json::Value;
use std::path::Path;
use weir_crds::manifest::{self, Declared};
use weir_crds::{duration, quantity, time};

const TOPIC: &str = "apiVersion: weir.dev/v1alpha1\nkind: Topic\nmetadata:\n  name: t\nspec:\n  \
    partitions: 2\n";
const SUBSCRIPTION: &str = "apiVersion: weir.dev/v1alpha1\nkind: Subscription\nmetadata:\n  \
    name: s\nspec:\n  topic: t\n";

fn read(bytes: impl AsRef<[u8]>) -> (Declared, Vec<String>) {
    let mut declared = Declared::default();
    let mut errors = Vec::new();
    manifest::read_from(Path::new("a"), bytes.as_ref(), &mut declared, &mut errors);
    (declared, errors.iter().map(ToString::to_string).collect())
}

fn valid(bytes: impl AsRef<[u8]>) -> Declared {
    let (declared, errors) = read(bytes);
    assert_eq!(errors, [""; 0]);
    declared
}

fn notes(text: &str) -> Vec<String> {
    valid(text).notes.iter().map(ToString::to_string).collect()
}

/// Asserts that nothing is declared, with one error that has this beginning and this remedy.
fn assert_refused(text: &str, beginning: &str, remedy: &str) {
    let (declared, errors) = read(text);
    assert_eq!(declared, Declared::default(), "{text}");
    let is_right = |error: &String| error.starts_with(beginning) && error.contains(remedy);
    assert!(errors.len() == 1 && is_right(&errors[0]), "{text}: {errors:?}");
}

#[test]
fn an_unknown_field_outside_of_spec_is_refused_with_its_line() {
    assert_refused(&format!("{TOPIC}retention:\n  time: 7d\n"), "a:7: retention: ", "indent");
    let misspelled = TOPIC.replace("name: t", "name: t\n  namspace: shop");
    assert_refused(&misspelled, "a:5: metadata.namspace: ", "namespace");
    assert_refused("apiVersion: v1\nkind: List\nitems: []\nspec: {}\n", "a:4: spec: ", "indent");
}

#[test]
fn a_resource_as_kubectl_prints_it_is_read() {
    let metadata = "name: t\n  uid: u\n  generation: 2\n  resourceVersion: '7'\n  \
        creationTimestamp: null\n  finalizers: [weir.dev/topic]\n  labels: {a: b}";
    let printed = TOPIC.replace("name: t", metadata) + "status: {replicas: 3}\n";
    assert_eq!(valid(printed).topics, valid(TOPIC).topics);
}

#[test]
fn resources_of_other_groups_are_skipped_with_a_note_but_misspelled_ones_are_refused() {
    let others = "apiVersion: v1\nkind: Service\n---\n\
        apiVersion: messaging.knative.dev/v1\nkind: Subscription\nspec: !tag {}\n---\n\
        apiVersion: weir.dev/v1alpha1\nkind: StreamCluster\n---\n";
    assert_eq!(valid(format!("{others}{TOPIC}")).topics.len(), 1);
    assert_eq!(
        notes(others),
        [
            "a:2: Service of v1 is skipped; apply it with kubectl",
            "a:5: Subscription of messaging.knative.dev/v1 is skipped; apply it with kubectl",
            "a:9: StreamCluster of weir.dev/v1alpha1 is skipped; apply it with kubectl",
        ]
    );
    for api in ["v1", "v1alpha1", "weir.io/v1alpha1", "Weir.dev/v1alpha1"] {
        assert_refused(&TOPIC.replace("weir.dev/v1alpha1", api), "a:1: apiVersion: ", "must be");
    }
}

#[test]
fn a_value_that_needs_quotes_is_refused_with_its_line_and_that_remedy() {
    for (field, beginning) in [
        ("filter: !has(headers.a)", "a:7: spec.filter: "),
        ("filter: ! has(headers.a)", "a:7: spec.filter: "),
        ("filter: !(size > 1) || true", "a:7: filter: "),
        ("filter: size > 1 ? true : false", "a:7: filter: "),
        ("filter: 'a' in headers", "a:7: filter: "),
        ("routingKeys:\n  - #.paid", "a:8: spec.routingKeys[0]: "),
        ("routingKeys:\n    - a\n    # all\n    - #", "a:10: spec.routingKeys[1]: "),
        ("routingKeys: #.paid", "a:7: spec.routingKeys: "),
        ("routingKeys:\n  - *.paid", "a:8: "),
        ("routingKeys: [a, 1.5]", "a:7: spec.routingKeys[1]: "),
    ] {
        assert_refused(&format!("{SUBSCRIPTION}  {field}\n"), beginning, "put it in quotes");
    }
    valid(format!("{SUBSCRIPTION}  routingKeys: # none yet\n  filter:\n"));
}

#[test]
fn what_was_copied_with_a_manifest_is_named_as_the_cause() {
    assert_refused(&format!("```yaml\n{TOPIC}```\n"), "a:1: ", "code fence");
    assert_refused("{\n  // orders\n  \"kind\": \"Topic\"\n}\n", "a:2: ", "comment");
    for (plain, odd) in [("partitions: ", "partitions:\u{a0}"), ("  part", "\u{a0}\u{a0}part")] {
        assert_refused(&TOPIC.replace(plain, odd), "a:", "no-break space in line 6");
    }
}

#[test]
fn a_file_is_read_in_each_form_that_kubectl_reads() {
    let both = format!("{TOPIC}---\n{SUBSCRIPTION}");
    let marked = format!("\u{feff}{both}").replace('\n', "\r\n");
    let json = r#"{"apiVersion": "weir.dev/v1alpha1", "kind": "Topic", "spec": {"partitions": 2},
        "metadata": {"name": "t", "annotations": {"note": "\ud83d\ude80"}}}
        {"apiVersion": "weir.dev/v1alpha1", "kind": "Subscription",
        "metadata": {"name": "s"}, "spec": {"topic": "t"}}"#;
    let expected = valid(&both);
    for form in [
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        both.replace('\n', "\r").into_bytes(),
        format!("\u{feff}{TOPIC}\u{feff}---\n{SUBSCRIPTION}").into_bytes(),
        both.replace("partitions: 2", "<<: {partitions: 2}").into_bytes(),
        json.as_bytes().to_vec(),
    ] {
        let found = valid(&form);
        assert_eq!(found.topics, expected.topics, "{form:?}");
        assert_eq!(found.subscriptions, expected.subscriptions, "{form:?}");
    }
    assert!(read(json.replace("\"topic\"", "\"topics\"")).1[0].starts_with("a:4: spec.topics: "));
    let twice = json.replace("\"partitions\": 2", "\"partitions\": 2, \"partitions\": 3");
    assert_eq!(read(twice).0.topics, []);
}

#[test]
fn the_extension_of_a_file_may_have_capitals() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("T.YAML"), TOPIC).unwrap();
    let mut declared = Declared::default();
    manifest::read_folder(folder.path(), &mut declared, &mut Vec::new()).unwrap();
    assert_eq!(declared.topics.len(), 1);
}

#[test]
fn a_field_without_effect_has_a_note() {
    let push = "push: {endpoint: 'http://a', concurrency: 2}";
    for (resource, field, alone, with_effect) in [
        (
            TOPIC,
            "cleanup.minLag",
            "cleanup: {minLag: 1h}",
            "cleanup: {minLag: 1h, policy: compact}",
        ),
        (SUBSCRIPTION, "rate.burst", "rate: {burst: 5}", "rate: {burst: 5, messagesPerSecond: 1}"),
        (SUBSCRIPTION, "selector", r#"selector: a = "eu""#, r#"selector: a = "b-c" OR a = '="x"'"#),
        (SUBSCRIPTION, "push.concurrency", push, &format!("{push}\n  mode: shared")),
        (
            SUBSCRIPTION,
            "redelivery.maxBackoff",
            "redelivery: {maxBackoff: 5m}",
            "redelivery: {maxBackoff: 5m, minBackoff: 1s}",
        ),
        (
            SUBSCRIPTION,
            "start",
            "start: earliest\n  startTime: 2020-01-01T00:00:00Z",
            "start: earliest",
        ),
    ] {
        let found = notes(&format!("{resource}  {alone}\n"));
        let note = format!("a:7: spec.{field}: has no effect ");
        assert!(found.len() == 1 && found[0].starts_with(&note), "{found:?}");
        assert_eq!(notes(&format!("{resource}  {with_effect}\n")), [""; 0]);
    }
}

/// Returns the schema of a field such as `retention.time` in the spec of a resource.
fn schema(plural: &str, path: &str) -> Value {
    let files = weir_crds::crd_files();
    let (_, yaml) = files.iter().find(|(file, _)| file.contains(plural)).unwrap();
    let definition: Value = serde_yaml_ng::from_str(yaml).unwrap();
    let root = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    path.split('.').fold(&root["properties"]["spec"], |at, name| &at["properties"][name]).clone()
}

fn chart_schema(path: &str) -> Value {
    let text = std::fs::read_to_string("../charts/weir/values.schema.json").unwrap();
    let root: Value = serde_json::from_str(&text).unwrap();
    path.split('.').fold(&root, |at, name| &at["properties"][name]).clone()
}

fn pattern(schema: &Value) -> Regex {
    Regex::new(schema["pattern"].as_str().unwrap()).unwrap()
}

/// Returns each text that consists of one element of each list.
fn combinations(lists: &[&[&str]]) -> Vec<String> {
    lists.iter().fold(vec![String::new()], |texts, list| {
        texts.iter().flat_map(|text| list.iter().map(move |next| format!("{text}{next}"))).collect()
    })
}

const NUMBERS: &[&str] =
    &["", "0", "00", "7", "070", "1.5", "0.0", "0.001", "1.", ".5", "-1", "1,5"];
const SPACES: &[&str] = &["", " ", "  "];

#[test]
fn a_duration_is_read_in_each_spelling_that_has_one_meaning() {
    for (text, ms) in [
        ("7 days", 604_800_000),
        ("30days", 2_592_000_000),
        ("1.5h", 5_400_000),
        ("5min", 300_000),
        ("1 Hour 30 mins", 5_400_000),
        ("0.1s", 100),
        ("0.0001s", 1),
    ] {
        assert_eq!(duration::millis(text), Ok(ms), "{text}");
    }
    for ms in [0, 1, 90_000, 45 * 86_400_000 + 1, u64::MAX] {
        assert_eq!(duration::millis(&duration::text(ms)), Ok(ms));
    }
    assert!(duration::millis("1M").is_err(), "a minute or a month");
}

#[test]
fn the_definitions_and_the_chart_accept_the_durations_that_the_parser_accepts() {
    let any = pattern(&schema("streamclusters", "finalizeAfter"));
    let above_zero = pattern(&schema("topics", "retention.time"));
    let chart = pattern(&chart_schema("cluster.finalizeAfter"));
    let units =
        "ms s m h d w msec millisecond sec second min minute hr hour day week M H Day y month";
    let units: Vec<&str> = units.split(' ').chain([""]).collect();
    for text in combinations(&[NUMBERS, SPACES, &units, &["", "s"], &["", " ", "0s", " 1s", "5"]]) {
        let ms = duration::millis(&text).ok();
        assert_eq!(any.is_match(&text), ms.is_some(), "{text:?}");
        assert_eq!(above_zero.is_match(&text), ms > Some(0), "{text:?}");
        assert_eq!(chart.is_match(&text), ms.is_some() || text.is_empty(), "{text:?}");
    }
}

#[test]
fn a_size_is_read_in_each_spelling_that_has_one_meaning() {
    let retained = |size: &str| {
        let (declared, _) = read(format!("{TOPIC}  retention:\n    bytes: {size}\n"));
        declared.topics.first().map(|topic| topic.spec.retention_bytes)
    };
    for size in ["1.5Gi", "1610612736", "'1610612736'", "1.610612736e+09", "1.50 GiB", "1536MiB"] {
        assert_eq!(retained(size), Some(Some(3 << 29)), "{size}");
    }
    assert_eq!(retained("0.1Ki"), Some(Some(103)));
    assert_eq!(retained("null"), Some(None));
    for size in ["10GB", "10gi", "100m", "-1", "1.000", "1,5Gi", "true", "[1]"] {
        assert_eq!(retained(size), None, "{size}");
    }
}

#[test]
fn local_limits_are_read_and_get_a_note_with_compaction() {
    let local = format!("{TOPIC}  retention: {{localTime: 2h, localBytes: 1Ki}}\n");
    let (declared, _) = read(local.clone());
    let spec = declared.topics[0].spec;
    assert_eq!(
        (spec.local_retention_ms, spec.local_retention_bytes),
        (Some(7_200_000), Some(1024))
    );
    assert!(declared.notes.is_empty());

    for policy in ["compact", "compactAndDelete"] {
        let (declared, _) = read(format!("{local}  cleanup: {{policy: {policy}}}\n"));
        let fields = declared.notes.iter().filter_map(|note| note.message.split(':').next());
        let expected = ["spec.retention.localTime", "spec.retention.localBytes"];
        assert_eq!(Vec::from_iter(fields), expected, "{policy}");
    }
}

#[test]
fn the_definitions_accept_the_sizes_that_the_parser_accepts() {
    let retention = schema("topics", "retention.bytes");
    assert_eq!(retention["x-kubernetes-int-or-string"], true);
    assert_eq!(retention.get("type"), None);
    let any = pattern(&retention);
    let volume = pattern(&schema("streamclusters", "storage.size"));
    let units = ["", "Ki", "Mi", "Gi", "Ti", "k", "M", "G", "T", "K", "m", "i", "ki"];
    for text in combinations(&[NUMBERS, SPACES, &units, &["", "B", "b"]]) {
        let is_size = quantity::bytes(&text).is_ok();
        assert_eq!(any.is_match(&text), is_size, "{text:?}");
        assert_eq!(volume.is_match(&text), is_size && !text.contains([' ', 'B']), "{text:?}");
    }
}

#[test]
fn a_time_is_read_with_any_zone_but_not_without_one() {
    let accepted = pattern(&schema("subscriptions", "startTime"));
    for text in [
        "2026-01-31T08:00:00Z",
        "2026-01-31T13:30:00+05:30",
        "2026-01-31T13:30:00+0530",
        "2026-01-31 00:00:00.0000000001 -08:00",
        "2026-01-31 08:00:00 UTC",
        "2026-01-31t08:00:00z",
    ] {
        assert_eq!(time::millis(text), Ok(1_769_846_400_000), "{text}");
        assert!(accepted.is_match(text), "{text}");
    }
    for text in ["2026-01-31T08:00:00", "2026-01-31", "31.01.2026", "1769846400"] {
        assert!(time::millis(text).is_err() && !accepted.is_match(text), "{text}");
    }
}

#[test]
fn sizes_durations_and_times_have_a_rule_that_explains_their_pattern() {
    for (plural, path, advice) in [
        ("topics", "retention.bytes", "use a size such as"),
        ("topics", "retention.localBytes", "use a size such as"),
        ("streamclusters", "storage.size", "use a size such as"),
        ("streamclusters", "finalizeAfter", "use a duration such as"),
        ("topics", "retention.time", "use a duration above zero"),
        ("topics", "retention.localTime", "use a duration above zero"),
        ("subscriptions", "startTime", "use a time"),
    ] {
        let field = schema(plural, path);
        let rule = field["x-kubernetes-validations"].as_array().unwrap().last().unwrap();
        let expected = format!("type(self) != string || self.matches(r'{}')", pattern(&field));
        assert_eq!(rule["rule"], expected, "{path}");
        assert!(rule["message"].as_str().unwrap().starts_with(advice), "{path}");
    }
}

#[test]
fn the_sizes_of_quotas_are_explained_without_a_rule() {
    let quotas = schema("streamclusters", "quotas");
    for path in ["default", "namespaces/additionalProperties", "overrides/items"] {
        for name in ["publishBytesPerSecond", "readBytesPerSecond", "requestsPerSecond"] {
            let field = quotas.pointer(&format!("/properties/{path}/properties/{name}")).unwrap();
            let advice = field["anyOf"][0]["enum"][0].as_str().unwrap();
            assert!(advice.starts_with("a size such as") && !pattern(field).is_match(advice));
            assert_eq!(field["anyOf"][1]["pattern"], field["pattern"]);
            assert!(field["x-kubernetes-validations"].is_null(), "{path}: {name}");
        }
    }
}
