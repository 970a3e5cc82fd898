//! Reads the forms of a StreamCluster in `broker.yaml`: rates with units, subjects as fields, and
//! overrides with `for`. Settings are written in the plain forms, which every version reads.

use super::Quota;
use crate::principal::Subject;
use crate::quantity;
use crate::subject::SubjectRef;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use std::borrow::Cow;
use weir_pattern::syntax::NAMESPACE_DEFAULT;

/// Reads a value of any type, and converts it.
fn converted<'de, D: Deserializer<'de>, T>(
    from: D,
    convert: impl FnOnce(Value) -> Result<T, String>,
) -> Result<T, D::Error> {
    convert(Value::deserialize(from)?).map_err(D::Error::custom)
}

fn parsed<T: serde::de::DeserializeOwned>(value: Value) -> Result<T, String> {
    serde_json::from_value(value).map_err(|error| error.to_string())
}

impl<'de> Deserialize<'de> for Subject {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        converted(from, |value| match value {
            Value::Object(_) => parsed::<SubjectRef>(value)?.resolve(NAMESPACE_DEFAULT),
            Value::String(text) => Self::try_from(text),
            other => Self::try_from(other.to_string()),
        })
    }
}

impl JsonSchema for Subject {
    fn schema_name() -> Cow<'static, str> {
        "Subject".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": ["string", "object"]})
    }
}

/// An amount each second: a number, or a text with a unit.
pub(super) struct Rate(u64);

impl<'de> Deserialize<'de> for Rate {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        converted(from, |value| match value {
            Value::String(text) => quantity::bytes(&text).map(Self),
            other => quantity::bytes(&other.to_string()).map(Self),
        })
    }
}

impl JsonSchema for Rate {
    fn schema_name() -> Cow<'static, str> {
        "Rate".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": ["integer", "string"]})
    }
}

pub(super) fn rate<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    Ok(Option::<Rate>::deserialize(from)?.map(|Rate(amount)| amount))
}

/// Limits of some principals.
#[derive(JsonSchema)]
pub(super) struct Override {
    /// Principals each of which has these limits.
    #[schemars(rename = "for")]
    subject: Subject,
    #[schemars(flatten)]
    quota: Quota,
}

impl<'de> Deserialize<'de> for Override {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        converted(from, |mut value| {
            if value.is_array() {
                return parsed(value).map(|(subject, quota)| Self { subject, quota });
            }
            let subject = value.as_object_mut().and_then(|fields| fields.remove("for"));
            let subject = subject.ok_or("an override needs for, such as for: {user: shop/erp}")?;
            Ok(Self { subject: parsed(subject)?, quota: parsed(value)? })
        })
    }
}

pub(super) fn overrides<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Vec<(Subject, Quota)>, D::Error> {
    let all = Vec::<Override>::deserialize(from)?;
    Ok(all.into_iter().map(|Override { subject, quota }| (subject, quota)).collect())
}
