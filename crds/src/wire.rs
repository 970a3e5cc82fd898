//! Parses the names, durations, sizes and times of resources into the values of `weir.v1`.

use crate::{duration, quantity, time};
use weir_proto::limits::{Limit, OutOfBounds};
use weir_proto::names;

/// A field with an invalid value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {message}")]
pub struct Invalid {
    /// Path of the field, such as `spec.partitions`.
    pub field: &'static str,
    /// Cause and remedy.
    pub message: String,
}

impl From<OutOfBounds> for Invalid {
    fn from(refused: OutOfBounds) -> Self {
        invalid(refused.limit.path, refused.message)
    }
}

pub(crate) fn invalid(field: &'static str, message: impl Into<String>) -> Invalid {
    Invalid { field, message: message.into() }
}

pub(crate) fn full_name(meta: &kube::core::ObjectMeta) -> Result<String, Invalid> {
    let name = meta.name.as_deref().ok_or_else(|| invalid("metadata.name", "is missing"))?;
    let namespace = meta.namespace.as_deref().unwrap_or(names::NAMESPACE_DEFAULT);
    for (field, part) in [("metadata.name", name), ("metadata.namespace", namespace)] {
        names::part(part).map_err(|text| invalid(field, text))?;
    }
    Ok(format!("{namespace}/{name}"))
}

/// Full name of an object in the brokers: the name in `field`, or else that of its resource.
pub(crate) fn object_name(
    meta: &kube::core::ObjectMeta,
    field: &'static str,
    name: &Option<String>,
) -> Result<String, Invalid> {
    let of_resource = full_name(meta)?;
    let Some(name) = name else { return Ok(of_resource) };
    names::check_object(name).map_err(|text| invalid(field, text))?;
    Ok(format!("{}/{name}", meta.namespace.as_deref().unwrap_or(names::NAMESPACE_DEFAULT)))
}

/// Parses a duration and checks its bounds, in ms. The error repeats the text of the user.
pub(crate) fn millis(limit: Limit, text: &Option<String>) -> Result<Option<u64>, Invalid> {
    parse_within(limit, text, duration::millis)
}

/// Parses a size and checks its bounds, in bytes.
pub(crate) fn bytes(limit: Limit, text: &Option<String>) -> Result<Option<u64>, Invalid> {
    parse_within(limit, text, quantity::bytes)
}

fn parse_within(
    limit: Limit,
    text: &Option<String>,
    parse: impl Fn(&str) -> Result<u64, String>,
) -> Result<Option<u64>, Invalid> {
    let Some(text) = text else { return Ok(None) };
    let value = parse(text).map_err(|e| invalid(limit.path, e))?;
    match limit.check(value) {
        Ok(value) => Ok(Some(value)),
        Err(_) => Err(invalid(limit.path, format!("must be {}, not {text}", limit.bounds()))),
    }
}

pub(crate) fn check_replicas(field: &'static str, replicas: u32) -> Result<(), Invalid> {
    let is_valid = [1, 3, 5, 7].contains(&replicas);
    let message = || format!("must be 1, 3, 5 or 7, not {replicas}");
    if is_valid { Ok(()) } else { Err(invalid(field, message())) }
}

pub(crate) fn time_ms(limit: Limit, text: &Option<String>) -> Result<Option<u64>, Invalid> {
    let Some(text) = text else { return Ok(None) };
    let ms = time::millis(text).map_err(|e| invalid(limit.path, e))?;
    Ok(Some(limit.check(ms)?))
}
