//! Converts a line of input to a record.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde_json::{Map, Value};
use weir_client::Record;

/// The byte order mark with which some editors begin a file in UTF-8.
const BOM: &[u8] = b"\xef\xbb\xbf";
/// Fields that a line of JSON may have. `topic` and `partition` have no effect.
const FIELDS: [&str; 8] =
    ["key", "keyBase64", "value", "valueBase64", "headers", "timestampMs", "topic", "partition"];

/// What a line has.
pub(super) enum Syntax {
    /// Any bytes, which are the value.
    Value,
    /// JSON that a schema encodes to the value.
    Document,
    /// A key, this separator, and the value.
    Keyed(String),
    /// The key of a tombstone.
    Key,
    /// An object as `weir consume -o json` prints it.
    Json,
}

impl Syntax {
    /// Converts a line without its line feed; returns `None` if it has no message.
    pub(super) fn parse(&self, line: Bytes, now_ms: i64) -> Result<Option<Record>, String> {
        let record =
            |key, value| Some(Record { key, value, headers: vec![], timestamp_ms: now_ms });
        let text = line.strip_prefix(BOM).unwrap_or(&line);
        let text = line.slice_ref(text.strip_suffix(b"\r").unwrap_or(text));
        match self {
            Self::Value => Ok(record(None, Some(line))),
            _ if text.starts_with(b"\xff\xfe") || text.starts_with(b"\xfe\xff") => {
                Err("it is in UTF-16; save the input as UTF-8".to_owned())
            }
            Self::Keyed(separator) => {
                let mut windows = text.windows(separator.len());
                match windows.position(|window| window == separator.as_bytes()) {
                    Some(at) => {
                        Ok(record(Some(text.slice(..at)), Some(text.slice(at + separator.len()..))))
                    }
                    None if text.trim_ascii().is_empty() => Ok(None),
                    None => Err(format!("it lacks the separator {separator:?} after its key")),
                }
            }
            _ if text.trim_ascii().is_empty() => Ok(None),
            Self::Document => Ok(record(None, Some(text))),
            Self::Key => Ok(record(Some(text), None)),
            Self::Json => from_json(&text, now_ms).map(Some),
        }
    }
}

fn from_json(line: &[u8], now_ms: i64) -> Result<Record, String> {
    const REMEDY: &str = r#"write one object on each line, such as {"key": "k", "value": "v"}"#;
    let object = match serde_json::from_slice(line) {
        Ok(Value::Object(object)) => object,
        Ok(_) => return Err(format!("it is not an object; {REMEDY}")),
        Err(error) => {
            return Err(format!("its JSON is invalid at column {}; {REMEDY}", error.column()));
        }
    };
    // Without this check, any other object would delete a key.
    if !object.contains_key("value") && !object.contains_key("valueBase64") {
        return Err("it has no `value`, which is null for a tombstone; to publish whole lines as \
                    values, omit --format json"
            .to_owned());
    }
    // A line with an offset is from `weir consume`, whose later versions may print more fields.
    let unknown = object.keys().find(|name| !FIELDS.contains(&name.as_str()));
    if let Some(name) = unknown.filter(|_| !object.contains_key("offset")) {
        return Err(format!("the field `{name}` is unknown; use {}", FIELDS[..6].join(", ")));
    }
    let timestamp_ms = match object.get("timestampMs") {
        None | Some(Value::Null) => now_ms,
        Some(time) => time.as_i64().ok_or("`timestampMs` must be a whole number of ms")?,
    };
    Ok(Record {
        key: bytes(&object, "key")?,
        value: bytes(&object, "value")?,
        headers: headers(object.get("headers").unwrap_or(&Value::Null))?,
        timestamp_ms,
    })
}

fn headers(json: &Value) -> Result<Vec<(String, Option<Bytes>)>, String> {
    const SHAPE: &str = r#"write `headers` as [{"name": "a", "value": "1"}] or as {"a": "1"}"#;
    let listed = |header: &Value| -> Result<_, String> {
        let (name, object) = header["name"].as_str().zip(header.as_object()).ok_or(SHAPE)?;
        Ok((
            name.to_owned(),
            bytes(object, "value").map_err(|why| format!("header {name}: {why}"))?,
        ))
    };
    match json {
        Value::Null => Ok(Vec::new()),
        Value::Array(list) => list.iter().map(listed).collect(),
        Value::Object(map) => map.keys().map(|name| Ok((name.clone(), text(map, name)?))).collect(),
        _ => Err(SHAPE.to_owned()),
    }
}

fn text(object: &Map<String, Value>, name: &str) -> Result<Option<Bytes>, String> {
    match object.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.clone().into())),
        Some(_) => Err(format!("`{name}` must be a string or null; jq converts it with tojson")),
    }
}

/// Reads a field that is given as text or in base64.
fn bytes(object: &Map<String, Value>, name: &str) -> Result<Option<Bytes>, String> {
    match (text(object, name)?, text(object, &format!("{name}Base64"))?) {
        (text, None) => Ok(text),
        (None, Some(encoded)) => match BASE64_STANDARD.decode(encoded) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(_) => Err(format!("`{name}Base64` is not base64 with padding")),
        },
        (Some(_), Some(_)) => Err(format!("it has both `{name}` and `{name}Base64`; remove one")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(syntax: &Syntax, line: &'static str) -> Result<Option<Record>, String> {
        syntax.parse(line.into(), 5)
    }

    #[test]
    fn only_plain_values_keep_a_byte_order_mark_and_a_carriage_return() {
        let parts = |syntax, line| parse(&syntax, line).unwrap().map(|r| (r.key, r.value));
        let keyed = || Syntax::Keyed("=>".to_owned());
        let pair =
            |key: &'static str, value: &'static str| Some((Some(key.into()), Some(value.into())));
        assert_eq!(parts(keyed(), "\u{feff}k=>v=>w\r"), pair("k", "v=>w"));
        assert_eq!(parts(keyed(), "=>"), pair("", ""));
        assert_eq!(
            parts(Syntax::Json, "\u{feff}{\"key\":\"k\",\"value\":\"v\"}\r"),
            pair("k", "v")
        );
        assert_eq!(parts(Syntax::Key, "\u{feff}k\r"), Some((Some("k".into()), None)));
        assert_eq!(parts(Syntax::Value, "\u{feff}v\r"), Some((None, Some("\u{feff}v\r".into()))));
        for syntax in [keyed(), Syntax::Key, Syntax::Json] {
            assert_eq!(parts(syntax, " \r"), None);
        }
    }

    #[test]
    fn json_that_could_be_misread_is_refused() {
        for (line, says) in [
            (r#"{"key": "k"}"#, "no `value`"),
            (r#"{"value": "v", "kye": "k"}"#, "`kye` is unknown"),
            (r#"{"value": {"a": 1}}"#, "tojson"),
            (r#"{"value": "v", "valueBase64": "dg=="}"#, "both"),
            (r#"{"valueBase64": "?"}"#, "not base64"),
            (r#"{"value": "v", "timestampMs": 1.5}"#, "whole number"),
            (r#"{"value": "v", "headers": ["a"]}"#, "write `headers`"),
            (r#"{"value": "v""#, "column 13"),
            ("[]", "not an object"),
        ] {
            let error = parse(&Syntax::Json, line).unwrap_err();
            assert!(error.contains(says), "{line}: {error}");
        }
        assert!(parse(&Syntax::Json, r#"{"value": "v", "offset": 1, "new": 2}"#).is_ok());
    }
}
