//! Sizes in resources: their patterns, their bounds in CEL, and their form as a number.

use kube::core::Rule;
use serde::de::{Deserializer, Error, Visitor};
use weir_proto::limits::Limit;
pub use weir_security::quantity::bytes;

/// Pattern of a size.
pub(crate) const PATTERN: &str = r"^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$";
/// Pattern of a size that is passed on to Kubernetes.
pub(crate) const KUBERNETES_PATTERN: &str = r"^[0-9]+((\.[0-9]+)?([KMGT]i|[kMGT]))?$";

/// Remedy for a limit that is out of its bounds.
pub(crate) const OMIT: &str = "; omit it for no limit";

/// Returns the CEL rule for the bounds of a size, which are quantities. The API server cannot read
/// a size such as `10 GiB`; the operator checks its bounds.
pub(crate) fn rule(limit: Limit, field: &str, remedy: &str) -> Rule {
    let Limit { min: least, max: most, .. } = limit;
    let [min, max] = [least, most].map(|bound| limit.text(bound));
    let rule = format!(
        "type(self) == string ? (!isQuantity(self) || \
         (quantity(self).compareTo(quantity('{min}')) >= 0 && \
         quantity(self).compareTo(quantity('{max}')) <= 0)) : (self >= {least} && self <= {most})"
    );
    Rule::new(rule).message(&*format!("{field} must be {min} to {max}{remedy}"))
}

/// Reads an optional size, which is a text or a number of bytes, as text. It accepts every number,
/// because one resource that cannot be read would stop the operator's watch of all.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    from.deserialize_any(SizeVisitor)
}

struct SizeVisitor;

impl Visitor<'_> for SizeVisitor {
    type Value = Option<String>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a size such as 512Mi or 10Gi")
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Some(text.to_owned()))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Self::Value, E> {
        Ok(Some(number.to_string()))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Self::Value, E> {
        Ok(Some(number.to_string()))
    }

    /// Helm writes whole numbers from a million on as `1.048576e+06`. A smaller one keeps its dot
    /// and is refused, because `1.000` may mean a thousand.
    fn visit_f64<E: Error>(self, number: f64) -> Result<Self::Value, E> {
        Ok(Some(if number >= 1e6 { number.to_string() } else { format!("{number:?}") }))
    }
}
