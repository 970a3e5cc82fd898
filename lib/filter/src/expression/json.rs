//! Reads the fields of a JSON value that an expression needs, within a budget. Skipping the other
//! fields takes no recursion, however deeply they nest.

use super::arithmetic::number;
use super::fields::Fields;
use cel::Value;
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use std::collections::HashMap;
use std::fmt;

/// Steps to scan a byte of JSON.
pub(super) const SCAN_WORK: u64 = 16;
/// Bytes of text that cost as much as an element or a field's name, which each need allocations.
const ELEMENT_BYTES: usize = 128;
/// Limit of nested objects and arrays that are read.
const DEPTH_MAX: usize = 64;
/// Stack to read, copy and compare a value of that depth without optimization, in bytes.
pub(super) const STACK_BYTES: usize = DEPTH_MAX * (8 << 10);

/// Why a value cannot be read.
pub(super) enum ReadError {
    NotJson,
    OverBudget,
}

/// Returns a budget that suffices to [`read`] all of a value.
pub(super) fn bytes_max(json: &[u8]) -> usize {
    let separators = json.iter().filter(|byte| matches!(byte, b',' | b':' | b'[' | b'{')).count();
    json.len() + (separators + 1) * ELEMENT_BYTES
}

/// Reads the fields of a value, if they count as at most `budget` bytes of text.
pub(super) fn read(value: &[u8], fields: &Fields, budget: usize) -> Result<Value, ReadError> {
    let json = match value {
        // a byte order mark
        [0xef, 0xbb, 0xbf, json @ ..] => json,
        // Confluent's serializers for JSON Schema begin with the id of the schema.
        [0, _, _, _, _, b'{' | b'[', ..] => &value[5..],
        _ => value,
    };

    let mut parser = serde_json::Deserializer::from_slice(json);
    let mut budget = Some(budget);
    let element = Element { fields, budget: &mut budget, depth: 0 }.deserialize(&mut parser);
    match element.and_then(|element| parser.end().map(|()| element)) {
        Ok(element) => Ok(element),
        Err(_) if budget.is_none() => Err(ReadError::OverBudget),
        Err(_) => Err(ReadError::NotJson),
    }
}

/// Reads one JSON value of any type.
struct Element<'a> {
    fields: &'a Fields,
    /// the bytes that are left; `None` once a limit is exceeded
    budget: &'a mut Option<usize>,
    depth: usize,
}

impl Element<'_> {
    fn charge<E: de::Error>(&mut self, bytes: usize) -> Result<(), E> {
        let left = self.budget.and_then(|left| left.checked_sub(bytes));
        *self.budget = left.filter(|_| self.depth <= DEPTH_MAX);
        self.budget.map(drop).ok_or_else(|| E::custom("over budget"))
    }

    fn child<'a>(&'a mut self, fields: &'a Fields) -> Element<'a> {
        Element { fields, budget: self.budget, depth: self.depth + 1 }
    }
}

impl<'de> DeserializeSeed<'de> for Element<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(mut self, parser: D) -> Result<Value, D::Error> {
        self.charge(ELEMENT_BYTES)?;
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Element<'_> {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(Value::Int(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(i64::try_from(value).map_or(Value::UInt(value), Value::Int))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(number(value))
    }

    fn visit_str<E: de::Error>(mut self, value: &str) -> Result<Value, E> {
        self.charge(value.len())?;
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut array: A) -> Result<Value, A::Error> {
        let fields = self.fields;
        let mut elements: Vec<Value> = Vec::new();
        if fields.is_whole {
            while let Some(element) = array.next_element_seed(self.child(fields))? {
                elements.push(element);
            }
        } else {
            IgnoredAny.visit_seq(array)?;
        }
        Ok(elements.into())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<Value, A::Error> {
        let mut entries = HashMap::new();
        while let Some(field) = object.next_key_seed(FieldName(self.fields))? {
            let Some((name, fields)) = field else {
                object.next_value::<IgnoredAny>()?;
                continue;
            };
            self.charge(ELEMENT_BYTES + name.len())?;
            entries.insert(name, object.next_value_seed(self.child(fields))?);
        }
        Ok(entries.into())
    }
}

/// Reads the name of a field, and copies it only if the expression needs the field.
struct FieldName<'a>(&'a Fields);

impl<'de, 'a> DeserializeSeed<'de> for FieldName<'a> {
    type Value = Option<(String, &'a Fields)>;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Self::Value, D::Error> {
        parser.deserialize_str(self)
    }
}

impl<'a> Visitor<'_> for FieldName<'a> {
    type Value = Option<(String, &'a Fields)>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the name of a field")
    }

    fn visit_str<E>(self, name: &str) -> Result<Self::Value, E> {
        Ok(self.0.get(name).map(|fields| (name.to_owned(), fields)))
    }
}
