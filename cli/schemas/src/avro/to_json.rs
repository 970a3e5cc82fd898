//! Writes a value of Avro as JSON, with fields in the schema's order and all digits of decimals.

use super::{Avro, DIGITS_MAX};
use anyhow::{Result, bail, ensure};
use apache_avro::types::Value;
use apache_avro::{BigDecimal, Schema};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chrono::{DateTime, NaiveDate, SecondsFormat, Utc};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

pub(super) fn convert(avro: &Avro, value: Value, schema: &Schema) -> Result<String> {
    let field = |(name, value): (String, Value), schema: &Schema| {
        Ok(format!("{}:{}", json!(name), convert(avro, value, schema)?))
    };

    match (value, avro.definition(schema)) {
        (Value::Union(index, value), Schema::Union(union)) => {
            convert(avro, *value, &union.variants()[index as usize])
        }
        (Value::Record(values), Schema::Record(record)) => {
            let fields = values.into_iter().zip(&record.fields);
            enclose('{', fields.map(|(value, declared)| field(value, &declared.schema)), '}')
        }
        (Value::Map(entries), Schema::Map(map)) => {
            let sorted = BTreeMap::from_iter(entries);
            enclose('{', sorted.into_iter().map(|entry| field(entry, &map.types)), '}')
        }
        (Value::Array(items), Schema::Array(array)) => {
            enclose('[', items.into_iter().map(|item| convert(avro, item, &array.items)), ']')
        }
        (Value::Decimal(digits), Schema::Decimal(declared)) => {
            decimal(&BigDecimal::new(digits.into(), declared.scale as i64))
        }
        (Value::BigDecimal(number), _) => decimal(&number),
        (value, _) => Ok(scalar(value)?.to_string()),
    }
}

fn enclose(open: char, parts: impl Iterator<Item = Result<String>>, close: char) -> Result<String> {
    let parts = parts.collect::<Result<Vec<_>>>()?;
    Ok(format!("{open}{}{close}", parts.join(",")))
}

fn decimal(number: &BigDecimal) -> Result<String> {
    let (digits, scale) = number.as_bigint_and_scale();
    // a digit takes less than four bits
    ensure!(
        digits.bits() / 4 <= DIGITS_MAX && scale.unsigned_abs() <= DIGITS_MAX,
        "a decimal has more than {DIGITS_MAX} digits"
    );
    Ok(number.with_scale(scale.max(0)).to_plain_string())
}

fn scalar(value: Value) -> Result<Json> {
    let from_nanos = |nanos| Some(DateTime::from_timestamp_nanos(nanos));
    Ok(match value {
        Value::Null => Json::Null,
        Value::Boolean(value) => value.into(),
        Value::Int(number) | Value::TimeMillis(number) => number.into(),
        Value::Long(number) | Value::TimeMicros(number) => number.into(),
        // through its text, or 0.1 would become 0.10000000149011612
        Value::Float(number) => double(number.to_string().parse()?),
        Value::Double(number) => double(number),
        Value::String(text) | Value::Enum(_, text) => text.into(),
        Value::Uuid(uuid) => uuid.to_string().into(),
        Value::Bytes(bytes) | Value::Fixed(_, bytes) => BASE64_STANDARD.encode(bytes).into(),
        Value::Duration(duration) => BASE64_STANDARD.encode(<[u8; 12]>::from(duration)).into(),
        Value::Date(days) => {
            NaiveDate::from_epoch_days(days).map_or(days.into(), |date| date.to_string().into())
        }
        Value::TimestampMillis(count) => time(count, DateTime::from_timestamp_millis, "Z"),
        Value::TimestampMicros(count) => time(count, DateTime::from_timestamp_micros, "Z"),
        Value::TimestampNanos(count) => time(count, from_nanos, "Z"),
        Value::LocalTimestampMillis(count) => time(count, DateTime::from_timestamp_millis, ""),
        Value::LocalTimestampMicros(count) => time(count, DateTime::from_timestamp_micros, ""),
        Value::LocalTimestampNanos(count) => time(count, from_nanos, ""),
        _ => bail!("the definition of a type is missing"),
    })
}

fn double(number: f64) -> Json {
    match number {
        f64::INFINITY => "Infinity".into(),
        f64::NEG_INFINITY => "-Infinity".into(),
        _ if number.is_nan() => "NaN".into(),
        _ => number.into(),
    }
}

/// Returns a time in RFC 3339, or its number if the calendar does not reach that far.
fn time(count: i64, convert: fn(i64) -> Option<DateTime<Utc>>, zone: &str) -> Json {
    match convert(count) {
        Some(time) => time.to_rfc3339_opts(SecondsFormat::AutoSi, true).replace('Z', zone).into(),
        None => count.into(),
    }
}
