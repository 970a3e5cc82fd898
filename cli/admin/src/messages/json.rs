//! A message as an object of JSON.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Map, Value};
use weir_client::Record;
use weir_client::consumer::Message;

/// Adds bytes to an object as text. If they are not UTF-8, the field is null, and a second field
/// has the bytes in base64.
fn put(json: &mut Map<String, Value>, name: &str, bytes: Option<&[u8]>) {
    let text = bytes.map(std::str::from_utf8);
    json.insert(name.to_owned(), text.and_then(Result::ok).into());
    if let (Some(Err(_)), Some(bytes)) = (text, bytes) {
        json.insert(format!("{name}Base64"), BASE64_STANDARD.encode(bytes).into());
    }
}

/// Returns the object that `weir consume -o json` prints.
pub fn to_json(message: &Message) -> Value {
    let mut json = record_to_json(&message.record);
    json["topic"] = message.topic.as_ref().into();
    json["partition"] = message.partition.into();
    json["offset"] = message.offset.into();
    json
}

/// Returns the same for a record that has no position, such as a reply.
pub fn record_to_json(record: &Record) -> Value {
    let headers = record.headers.iter().map(|(name, value)| {
        let mut header = Map::from_iter([("name".to_owned(), name.clone().into())]);
        put(&mut header, "value", value.as_deref());
        Value::Object(header)
    });
    let mut json = Map::from_iter([
        ("timestampMs".to_owned(), record.timestamp_ms.into()),
        ("headers".to_owned(), headers.collect()),
    ]);
    put(&mut json, "key", record.key.as_deref());
    put(&mut json, "value", record.value.as_deref());
    Value::Object(json)
}
