//! Converts JSON to a value of Avro. Unlike the library's resolution, it knows logical types, and
//! refuses what would be lost: unknown fields, and digits that a type cannot hold.

use super::scalars::{self, Scalar};
use super::{Avro, DEFAULT, DEPTH_MAX, is_named};
use crate::json::Document;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use apache_avro::Schema;
use apache_avro::schema::{RecordSchema, SchemaKind};
use apache_avro::types::Value;
use serde_json::{Map, Value as Json};
use std::cell::Cell;

/// Limit of the branches that are tried in vain. Nested unions multiply their number.
const MISMATCHES_MAX: usize = 1_000_000;

pub(super) fn convert(avro: &Avro, document: &Document) -> Result<Value> {
    let converter =
        Converter { avro, document: Some(document), mismatches: &Cell::new(0), depth: 0 };
    converter.value(&document.root, &avro.root)
}

#[derive(Clone, Copy)]
struct Converter<'a> {
    avro: &'a Avro,
    /// `None` within the default of a field.
    document: Option<&'a Document>,
    mismatches: &'a Cell<usize>,
    depth: usize,
}

impl Converter<'_> {
    fn value(mut self, json: &Json, schema: &Schema) -> Result<Value> {
        self.depth += 1;
        ensure!(self.depth <= DEPTH_MAX, "it has more than {DEPTH_MAX} levels");

        match (self.avro.definition(schema), json) {
            (Schema::Null, Json::Null) => Ok(Value::Null),
            (Schema::Boolean, Json::Bool(value)) => Ok(Value::Boolean(*value)),
            (Schema::Union(union), _) => self.union(json, union.variants()),
            (Schema::Record(record), Json::Object(object)) => self.record(object, record),
            (Schema::Array(array), Json::Array(items)) => {
                let items = items.iter().enumerate().map(|(index, item)| {
                    self.value(item, &array.items).with_context(|| format!("[{index}]"))
                });
                items.collect::<Result<_>>().map(Value::Array)
            }
            (Schema::Map(map), Json::Object(object)) => {
                let entries = object.iter().map(|(name, json)| self.field(name, json, &map.types));
                entries.collect::<Result<_>>().map(Value::Map)
            }
            (schema, _) => self
                .scalar(json, schema)
                .ok_or_else(|| anyhow!("expected {}", scalars::describe(schema))),
        }
    }

    fn scalar(self, json: &Json, schema: &Schema) -> Option<Value> {
        let scalar = match (json, self.document) {
            (Json::Number(index), Some(document)) => Scalar::Number(document.number(index)),
            (Json::Number(number), None) => Scalar::Number(&number.to_string()),
            (Json::String(text), Some(_)) => Scalar::Text(text),
            (Json::String(text), None) => Scalar::DefaultText(text),
            _ => return None,
        };
        scalar.convert(schema)
    }

    fn field(self, name: &str, json: &Json, schema: &Schema) -> Result<(String, Value)> {
        let value = self.value(json, schema).with_context(|| name.to_owned())?;
        Ok((name.to_owned(), value))
    }

    fn record(self, object: &Map<String, Json>, record: &RecordSchema) -> Result<Value> {
        let names: Vec<&str> = record.fields.iter().map(|field| field.name.as_str()).collect();
        if let Some(unknown) = object.keys().find(|name| !names.contains(&name.as_str())) {
            bail!("the field `{unknown}` is unknown; use {}", names.join(", "));
        }

        let fields = record.fields.iter().map(|field| {
            let name = &field.name;
            match (object.get(name), field.custom_attributes.get(DEFAULT)) {
                (Some(json), _) => self.field(name, json, &field.schema),
                (_, Some(json)) => Self { document: None, ..self }.field(name, json, &field.schema),
                (None, None) => self
                    .field(name, &Json::Null, &field.schema)
                    .map_err(|_| anyhow!("the field `{name}` is missing")),
            }
        });
        fields.collect::<Result<_>>().map(Value::Record)
    }

    /// Takes the first branch that fits, or else the one that `{"TYPE": value}` names.
    fn union(self, json: &Json, variants: &[Schema]) -> Result<Value> {
        let definitions = variants.iter().map(|schema| self.avro.definition(schema));
        let mut branches: Vec<(u32, &Schema)> = (0..).zip(definitions).collect();
        branches.retain(|(_, schema)| json.is_null() || !matches!(schema, Schema::Null));
        if self.document.is_some() {
            // a double rounds, a float rounds more, and many a word is valid base64
            branches.sort_by_key(|(_, schema)| match schema {
                Schema::Float | Schema::Bytes | Schema::Fixed(_) => 2,
                Schema::Double => 1,
                _ => 0,
            });
        }

        let plain = branches.iter().map(|branch| (branch, json));
        let tagged = branches.iter().filter_map(|branch| Some((branch, untag(json, branch.1)?)));
        let mut errors = Vec::new();
        for (&(index, schema), json) in plain.chain(tagged) {
            match self.value(json, schema) {
                Ok(value) => return Ok(Value::Union(index, Box::new(value))),
                Err(error) => errors.push(format!("{:.300}", format!("{error:#}"))),
            }
            self.mismatches.set(self.mismatches.get() + 1);
            ensure!(self.mismatches.get() <= MISMATCHES_MAX, "its unions are too ambiguous");
        }
        bail!("no type of the union fits: {}", errors.join("; "))
    }
}

/// Returns the value in `{"TYPE": value}`, which is how Avro's own JSON encoding writes a union.
fn untag<'a>(json: &'a Json, schema: &Schema) -> Option<&'a Json> {
    let (tag, value) = json.as_object().filter(|object| object.len() == 1)?.iter().next()?;
    let is_match = match schema {
        Schema::Date | Schema::TimeMillis => tag == "int",
        Schema::Uuid(_) => tag == "string",
        Schema::TimeMicros => tag == "long",
        _ if scalars::time_unit_nanos(schema).is_some() => tag == "long",
        _ if let Some(name) = schema.name() => is_named(name, tag),
        _ => format!("{:?}", SchemaKind::from(schema)).to_lowercase() == *tag,
    };
    is_match.then_some(value)
}
