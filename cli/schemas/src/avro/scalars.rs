//! Converts the numbers and strings of JSON to the primitive and logical types of Avro.

use super::DIGITS_MAX;
use apache_avro::schema::{DecimalSchema, UuidSchema};
use apache_avro::types::Value;
use apache_avro::{BigDecimal, Decimal, Schema, Uuid};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chrono::{DateTime, NaiveDate, NaiveDateTime, Utc};
use std::str::FromStr;

#[derive(Clone, Copy)]
pub(super) enum Scalar<'a> {
    Number(&'a str),
    Text(&'a str),
    /// A string in the default of a field. If the type is binary, each character is a byte.
    DefaultText(&'a str),
}

impl<'a> Scalar<'a> {
    /// Returns `None` if the scalar does not fit the type.
    pub(super) fn convert(self, schema: &Schema) -> Option<Value> {
        Some(match (schema, self) {
            (Schema::Date, Self::Text(text)) => {
                Value::Int(text.parse::<NaiveDate>().ok()?.to_epoch_days())
            }
            (Schema::Int | Schema::Date | Schema::TimeMillis, _) => Value::Int(self.integer()?),
            (Schema::Long | Schema::TimeMicros, _) => Value::Long(self.integer()?),
            (Schema::Float, _) => Value::Float(self.float()?),
            (Schema::Double, _) => Value::Double(self.float()?),
            (Schema::String, _) | (Schema::Uuid(UuidSchema::String), Self::DefaultText(_)) => {
                Value::String(self.text()?.to_owned())
            }
            (Schema::Uuid(UuidSchema::String), Self::Text(text)) => {
                Uuid::parse_str(text).ok()?;
                Value::String(text.to_owned())
            }
            (Schema::Uuid(_), _) => Value::Uuid(self.text()?.parse().ok()?),
            (Schema::Enum(declared), _) => {
                let symbol = self.text()?;
                let index = declared.symbols.iter().position(|known| known == symbol)?;
                Value::Enum(index as u32, symbol.to_owned())
            }
            (Schema::Bytes, _) => Value::Bytes(self.bytes()?),
            (Schema::Fixed(fixed) | Schema::Duration(fixed), _) => {
                Value::Fixed(fixed.size, self.bytes().filter(|bytes| bytes.len() == fixed.size)?)
            }
            (Schema::Decimal(declared), _) => {
                Value::Decimal(Decimal::new(self.unscaled(declared)?).ok()?)
            }
            (Schema::BigDecimal, _) => Value::BigDecimal(self.decimal()?),
            _ => Value::Long(self.timestamp(schema)?),
        })
    }

    fn text(self) -> Option<&'a str> {
        match self {
            Self::Text(text) | Self::DefaultText(text) => Some(text),
            Self::Number(_) => None,
        }
    }

    fn integer<T: FromStr>(self) -> Option<T> {
        let Self::Number(text) = self else { return None };
        // pandas and spreadsheets export 7 as 7.0
        text.strip_suffix(".0").unwrap_or(text).parse().ok()
    }

    fn float<T: FromStr + Into<f64> + Copy>(self) -> Option<T> {
        match self {
            Self::Number(text) => text.parse().ok().filter(|&number| T::into(number).is_finite()),
            _ => {
                let is_special = |text: &&str| matches!(*text, "NaN" | "Infinity" | "-Infinity");
                self.text().filter(is_special)?.parse().ok()
            }
        }
    }

    fn bytes(self) -> Option<Vec<u8>> {
        match self {
            Self::DefaultText(text) => text.chars().map(|byte| u8::try_from(byte).ok()).collect(),
            _ => BASE64_STANDARD.decode(self.text()?).ok(),
        }
    }

    fn decimal(self) -> Option<BigDecimal> {
        let (Self::Number(text) | Self::Text(text)) = self else { return None };
        if text.len() as u64 > DIGITS_MAX {
            return None;
        }

        let number: BigDecimal = text.parse().ok()?;
        (number.fractional_digit_count().unsigned_abs() <= DIGITS_MAX).then_some(number)
    }

    /// Returns the digits of a decimal as a big-endian integer.
    fn unscaled(self, declared: &DecimalSchema) -> Option<Vec<u8>> {
        if matches!(self, Self::DefaultText(_)) {
            return self.bytes();
        }

        let number = self.decimal().filter(|_| declared.scale as u64 <= DIGITS_MAX)?;
        let scaled = number.with_scale(declared.scale as i64);
        let fits = scaled == number && scaled.digits() <= declared.precision.get() as u64;
        fits.then(|| scaled.into_bigint_and_scale().0.to_signed_bytes_be())
    }

    fn timestamp(self, schema: &Schema) -> Option<i64> {
        let unit = time_unit_nanos(schema)?;
        let Self::Text(text) = self else { return self.integer() };
        let time: DateTime<Utc> = if is_local_time(schema) {
            text.parse::<NaiveDateTime>().ok()?.and_utc()
        } else {
            text.parse().ok()?
        };

        let seconds = i128::from(time.timestamp());
        let nanos = seconds * 1_000_000_000 + i128::from(time.timestamp_subsec_nanos());
        i64::try_from(nanos / unit).ok().filter(|_| nanos % unit == 0)
    }
}

/// Returns the unit of a timestamp, and `None` for any other type.
pub(super) fn time_unit_nanos(schema: &Schema) -> Option<i128> {
    match schema {
        Schema::TimestampMillis | Schema::LocalTimestampMillis => Some(1_000_000),
        Schema::TimestampMicros | Schema::LocalTimestampMicros => Some(1_000),
        Schema::TimestampNanos | Schema::LocalTimestampNanos => Some(1),
        _ => None,
    }
}

fn is_local_time(schema: &Schema) -> bool {
    matches!(
        schema,
        Schema::LocalTimestampMillis | Schema::LocalTimestampMicros | Schema::LocalTimestampNanos
    )
}

/// Describes the JSON that fits a type.
pub(super) fn describe(schema: &Schema) -> String {
    if let Some(unit) = time_unit_nanos(schema) {
        let fraction = "0".repeat(9 - unit.ilog10() as usize);
        let zone = if is_local_time(schema) { "" } else { "Z" };
        return format!("a time such as \"2026-01-31T08:00:00.{fraction}{zone}\"");
    }

    match schema {
        Schema::Null => "null".into(),
        Schema::Boolean => "true or false".into(),
        Schema::Int | Schema::TimeMillis => "an integer of 32 bits".into(),
        Schema::Long | Schema::TimeMicros => "an integer of 64 bits".into(),
        Schema::Float | Schema::Double | Schema::BigDecimal => "a number".into(),
        Schema::String => "a string".into(),
        Schema::Uuid(_) => "a UUID".into(),
        Schema::Date => "a date such as \"2026-01-31\"".into(),
        Schema::Bytes => "bytes in base64".into(),
        Schema::Fixed(fixed) | Schema::Duration(fixed) => format!("{} bytes in base64", fixed.size),
        Schema::Enum(declared) => format!("one of {}", declared.symbols.join(", ")),
        Schema::Decimal(DecimalSchema { precision, scale, .. }) => {
            format!("a number of up to {precision} digits, {scale} of them after the point")
        }
        Schema::Array(_) => "an array".into(),
        _ => "an object".into(),
    }
}
