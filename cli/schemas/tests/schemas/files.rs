//! Schemas from files.

use crate::{DATA, assert_refused, recorded_values};
use anyhow::Result;
use prost::Message as _;
use prost_reflect::prost_types::Any;
use weir_schemas::Codec;

fn open(source: &str) -> Result<Codec> {
    Codec::from_file(&format!("{DATA}/{source}"), &[])
}

fn saved(name: &str, content: impl AsRef<[u8]>) -> Result<Codec> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join(name);
    std::fs::write(&path, content)?;
    Codec::from_file(path.to_str().unwrap(), &[])
}

fn avro_record(fields: &str) -> Codec {
    saved("a.avsc", format!(r#"{{"type": "record", "name": "A", "fields": [{fields}]}}"#)).unwrap()
}

fn round_trip(codec: &Codec, json: &str) -> String {
    codec.decode(&codec.encode(json.as_bytes()).unwrap()).unwrap()
}

#[test]
fn a_file_decodes_values_with_and_without_a_schema_id() {
    for (source, subject, prefix) in [
        ("order.avsc#Order", "avro-value", 5),
        ("shop/order.proto#Order", "protobuf-value#Order", 6),
    ] {
        let codec = open(source).unwrap();
        let (_, json, bytes) =
            recorded_values().into_iter().find(|(name, ..)| name == subject).unwrap();
        assert_eq!(codec.decode(&bytes).unwrap(), json);
        assert_eq!(codec.decode(&bytes[prefix..]).unwrap(), json);
        assert_eq!(codec.encode(json.as_bytes()).unwrap(), bytes[prefix..]);
        assert_refused(codec.decode(b"some other value"), "does not fit");
    }
}

#[test]
fn a_descriptor_set_is_a_schema() {
    let set = protox::compile(["shop/customer.proto"], [DATA]).unwrap();
    let codec = saved("shop.binpb", set.encode_to_vec()).unwrap();
    assert_eq!(round_trip(&codec, r#"{"fullName": "Ann"}"#), r#"{"full_name":"Ann"}"#);
}

#[test]
fn files_are_read_as_windows_saves_them() {
    for (name, text) in [
        ("A.PROTO", "syntax = 'proto3';\r\nmessage A { int32 a = 1; } // é\r\n"),
        ("a b.avsc", "{\"type\": \"map\",\r\n\"values\": \"int\"}\r\n"),
    ] {
        let marked = format!("\u{feff}{text}");
        let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for content in [utf16, marked.into_bytes()] {
            let codec = saved(name, content).unwrap();
            assert_eq!(round_trip(&codec, "\u{feff}{\r\n\"a\": 1}\r\n"), r#"{"a":1}"#);
        }
    }
}

#[test]
fn an_unusable_file_is_refused_with_a_remedy() {
    assert_refused(open("shop/order.proto"), "append one of #shop.Order, #shop.Refund");
    assert_refused(open("shop/order.proto#Ordr"), "use one of shop.Order, shop.Refund");
    assert_refused(open("order.avsc#Ordr"), "use one of shop.Order, shop.State");
    assert_refused(saved("a.proto", "\nmesage A {}"), "a.proto:2:1");
    assert_refused(saved("a.proto", "import 'missing.proto';"), "--proto-path");
    assert_refused(saved("a.avsc", "\n{,}"), "line 2");
    assert_refused(saved("a.txt", "message A {}"), "use a .proto file");
}

#[test]
fn protobuf_is_read_as_confluents_registry_prints_it() {
    let schema = r#"syntax = "proto3";
        import "confluent/meta.proto";
        import "confluent/type/decimal.proto";
        message A {
          confluent.type.Decimal price = 1 [(confluent.field_meta) = {
            params: [{value: "2", key: "scale"}]
          }];
          repeated CountsEntry counts = 2;
          message CountsEntry { option map_entry = true; string key = 1; int32 value = 2; }
        }"#;
    let json = r#"{"counts":{"a":1}}"#;
    assert_eq!(round_trip(&saved("a.proto", schema).unwrap(), json), json);
}

#[test]
fn json_that_would_lose_something_is_refused_with_its_field() {
    let avro = open("order.avsc").unwrap();
    let protobuf = open("shop/order.proto#Order").unwrap();
    for (codec, json, reason) in [
        (&avro, r#"{"id": 1}"#, "`total` is missing"),
        (&avro, r#"{"id": 1, "total": 1, "nte": ""}"#, "`nte` is unknown"),
        (&avro, r#"{"id": 1.5, "total": 1}"#, "id: expected an integer"),
        (&avro, r#"{"id": 9223372036854775808, "total": 1}"#, "id: expected an integer"),
        (&avro, r#"{"id": 1, "total": 1.0000000000000000001}"#, "2 of them after the point"),
        (&avro, r#"{"id": 1, "total": 1e22}"#, "total: expected a number of up to 24"),
        (&avro, r#"{"id": 1, "total": 1e999999999}"#, "total: expected"),
        (&avro, r#"{"id": 1, "total": 1, "note": 5}"#, "note: no type of the union fits"),
        (&avro, r#"{"id": 1, "total": 1, "state": "new"}"#, "state: expected one of NEW, PAID"),
        (&protobuf, r#"{"totl": 1}"#, "totl"),
        (&protobuf, r#"{"customer": {"full_name": 1}}"#, "customer.full_name: "),
        (&protobuf, r#"{"id": 1.5}"#, "id: "),
        (&protobuf, "{} {}", "it is not JSON"),
    ] {
        assert_refused(codec.encode(json.as_bytes()), reason);
    }
}

#[test]
fn avro_fills_in_defaults_and_accepts_tagged_unions() {
    let codec = avro_record(
        r#"{"name": "count", "type": "int", "default": 7},
           {"name": "blob", "type": "bytes", "default": "\u00ff"},
           {"name": "fee", "default": "\u0005",
            "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
           {"name": "note", "type": ["string", "null"], "default": null},
           {"name": "next", "type": ["null", "A"]}"#,
    );
    let defaults = r#""count":7,"blob":"/w==","fee":0.05"#;
    assert_eq!(
        round_trip(&codec, r#"{"note": {"string": "a"}, "next": {"A": {"count": 7.0}}}"#),
        format!(r#"{{{defaults},"note":"a","next":{{{defaults},"note":null,"next":null}}}}"#)
    );
}

/// Older tools accepted such schemas, and registries still have them.
#[test]
fn an_invalid_default_matters_only_when_it_is_needed() {
    let codec = avro_record(r#"{"name": "note", "type": "string", "default": null}"#);
    assert_eq!(round_trip(&codec, r#"{"note":"a"}"#), r#"{"note":"a"}"#);
    assert_refused(codec.encode(b"{}"), "note: expected a string");

    let endless = avro_record(r#"{"name": "next", "type": "A", "default": {}}"#);
    assert_refused(endless.encode(b"{}"), "levels");
}

#[test]
fn avro_that_nests_or_repeats_without_bound_is_refused() {
    let list = avro_record(r#"{"name": "next", "type": ["null", "A"]}"#);
    assert_refused(list.decode(&[2; 100_000]), "recursion");

    let nulls = saved("a.avsc", r#"{"type": "array", "items": "null"}"#).unwrap();
    assert_refused(nulls.decode(&[0xfe, 0xff, 0xff, 0x0f, 0]), "allocate");
}

#[test]
fn protobuf_that_nests_without_bound_is_refused() {
    let codec = open("shop/order.proto#google.protobuf.Any").unwrap();
    let type_url = "type.googleapis.com/google.protobuf.Any";
    let wrap = |value, _| Any { type_url: type_url.into(), value }.encode_to_vec();
    assert_refused(codec.decode(&(0..5_000).fold(Vec::new(), wrap)), "64 levels");

    let start_of_group = 15 << 3 | 3;
    assert_refused(codec.decode(&[start_of_group; 100_000]), "recursion");
}

#[test]
fn large_integers_and_the_text_of_a_uuid_are_kept() {
    let large = r#"{"a":9007199254740993}"#;
    let protobuf = saved("a.proto", "syntax = 'proto3'; message A { int64 a = 1; }").unwrap();
    assert_eq!(round_trip(&protobuf, r#"{"a":9007199254740993.0}"#), large);
    assert!(protobuf.encode(br#"{"a":-9223372036854775809}"#).is_err());

    let either = avro_record(r#"{"name": "a", "type": ["double", "long"]}"#);
    assert_eq!(round_trip(&either, large), large);

    let uuid = avro_record(r#"{"name": "a", "type": {"type": "string", "logicalType": "uuid"}}"#);
    let bytes = uuid.encode(br#"{"a":"550E8400E29B41D4A716446655440000"}"#).unwrap();
    assert!(bytes.ends_with(b"550E8400E29B41D4A716446655440000"));
}
