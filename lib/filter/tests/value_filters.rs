//! Filters that read the JSON in a message's value.

use weir_filter::expression::Verdict::{Failed, TooCostly, Unwanted, Wanted};
use weir_filter::expression::{Filter, Verdict};
use weir_records::Record;

const ORDER: &str = r#"{
    "total": 120.5, "count": 3, "whole": 4.0, "id": 9007199254740993, "big": 18446744073709551615,
    "customer": {"name": "Zo\u00eb", "vip": true, "e-mail": null}, "tags": ["a", "b"],
    "items": [{"sku": "x", "price": 2}], "at": "2026-01-31T08:00:00Z", "amount": "7.50",
    "twice": 1, "tw\u0069ce": 2
}"#;

fn compile(text: &str) -> Filter {
    let filter = Filter::compile(text).unwrap_or_else(|error| panic!("{text}: {error}")).unwrap();
    assert_eq!(filter.mistake(), None, "{text}");
    filter
}

fn record(value: &str) -> Record {
    Record { key: Some("count".into()), value: Some(value.to_owned().into()), ..Default::default() }
}

fn verdict(text: &str, value: &str) -> Verdict {
    compile(text).verdict(&record(value))
}

fn assert_true_of_the_order(conditions: &[&str]) {
    for text in conditions {
        assert_eq!(verdict(text, ORDER), Wanted, "{text}");
        assert_eq!(verdict(&format!("!({text})"), ORDER), Unwanted, "{text}");
    }
}

#[test]
fn fields_are_read_in_every_position_of_an_expression() {
    assert_true_of_the_order(&[
        "value.customer.vip",
        "value.customer.name == 'Zoë' && value['customer']['e-mail'] == null",
        "value.customer.name.matches('^Z') && value.customer.name.startsWith('Zo')",
        "has(value.items) && has(value.customer.vip) && !has(value.customer.age)",
        "has(value.customer.vip) && size(value.customer) == 3",
        "'b' in value.tags && 'total' in value && value[key] == 3",
        "value.items[0].sku == 'x' && value.items[size(value.items) - 1].price == 2",
        "[value.count][0] == 3 && {'a': value.customer}.a.vip",
        "{value.amount: true}['7.50']",
        "(size > 0 ? value.customer : value.items).vip",
        "timestamp(value.at) + duration('1h') > timestamp('2026-01-31T08:30:00Z')",
        "value.customer.name + '!' == 'Zoë!' && double(value.amount) == 7.5",
        "value.twice == 2",
    ]);
}

#[test]
fn numbers_behave_alike_however_they_are_written() {
    assert_true_of_the_order(&[
        "value.total > 100 && value.count > 2.5 && value.count == 3.0 && value.whole == 4",
        "value.whole in [4, 5] && value.count in [3.0] && value.whole % 2 == 0",
        "value.total * value.count == 361.5 && 1 + value.total - 0.5 == 121",
        "value.count / 2 == 1.5 && -value.total * 2 == -241",
        "9007199254740993 / value.count == 3002399751580331",
        "value.id == 9007199254740993 && value.id != 9007199254740992",
        "value.id + 2 != 9007199254740994 && value.id * value.id > 1e31",
        "value.big == 18446744073709551615u && value.big > 1 && value.big - 1 > 0",
        // arithmetic without `value` is that of CEL
        "value.count == 7 / 2",
    ]);
}

#[test]
fn a_fraction_equals_the_literal_with_the_same_digits() {
    let sevenths = (701..750).map(|numerator| format!("{:?}", f64::from(numerator) / 7.0));
    let others = ["-2.638344616030823e-256", "1.5E+300", "120.510000000000000000"];
    for number in sevenths.chain(others.map(String::from)) {
        assert_eq!(verdict(&format!("value == {number}"), &number), Wanted, "{number}");

        let value = format!(r#"{{"other":0.5,"\u0061":{number} ,"b":[true,{number},7]}}"#);
        let filter = format!("value.a == {number} && value.b[1] == {number}");
        assert_eq!(verdict(&filter, &value), Wanted, "{number}");
    }
}

#[test]
fn a_missing_field_and_a_value_that_is_not_json_fail() {
    let filter = compile("value.total > 100");
    let mut evaluator = filter.evaluator();
    for value in
        ["", "text", "{}", "[1]", r#"{"total":"101"}"#, r#"{"total":101"#, "{\"total\":101}x"]
    {
        assert_eq!(evaluator.verdict(&record(ORDER)), Wanted);
        assert_eq!(evaluator.verdict(&record(value)), Failed, "{value}");
    }

    assert_eq!(verdict("value.total > 100 || key == 'count'", "text"), Wanted);
    assert_eq!(compile("value == null").verdict(&Record::default()), Wanted);
}

#[test]
fn a_byte_order_mark_and_a_schema_id_are_skipped() {
    for prefix in ["\u{feff}", "\0\0\0\0\x07", " \r\n"] {
        assert_eq!(verdict("value.total > 100", &format!("{prefix}{ORDER}")), Wanted);
    }
}

#[test]
fn only_the_fields_that_are_read_must_be_small_and_shallow() {
    let deep = "[".repeat(500_000) + &"]".repeat(500_000);
    let long = format!("[{}0]", "0,".repeat(500_000));
    for other in [deep, long] {
        let value = format!(r#"{{"other": {other}, "total": 1}}"#);
        assert_eq!(verdict("has(value.other) && value.total > 100", &value), Unwanted);
        assert_eq!(verdict("size(value.other) == 0", &value), TooCostly);
    }

    let deepest = r#"{"a":"#.repeat(64) + "1" + &"}".repeat(64);
    assert_eq!(verdict("[value] == [value]", &deepest), Wanted);
}

#[test]
fn a_large_value_costs_nothing_unless_the_filter_reads_it() {
    let padded = |bytes| record(&format!(r#"{{"total": 1, "pad": "{}"}}"#, "x".repeat(bytes)));
    let of_value = compile("value.total > 100");
    assert!(of_value.reads_value());
    assert!(!of_value.is_costly(&padded(100)));
    assert!(of_value.is_costly(&padded(10_000)));
    assert_eq!(of_value.verdict(&padded(6_000_000)), Unwanted);
    assert_eq!(of_value.verdict(&padded(7_000_000)), TooCostly);

    let of_header = compile("headers.value == 'value'");
    assert!(!of_header.reads_value());
    assert_eq!(of_header.work(&padded(7_000_000)), of_header.work(&padded(0)));
}
