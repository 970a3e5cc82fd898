//! Values in Avro. Their JSON is plain: a union is shown as its value, without the name of its type.

mod from_json;
mod scalars;
mod to_json;

use crate::json::Document;
use anyhow::{Context as _, Result, anyhow, ensure};
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::{Name, Names, ResolvedSchema};
use apache_avro::writer::datum::GenericDatumWriter;
use apache_avro::{Schema, util};
use serde_json::{Value as Json, json};

/// Memory for decoding one value. A few bytes can announce an array of any length.
const MEMORY_BYTES_MAX: usize = 64 << 20;
/// Limit of nested records, collections, unions and references to named types.
const DEPTH_MAX: usize = 64;
/// Limit of the digits of a decimal, whose conversion takes quadratic time.
const DIGITS_MAX: u64 = 1_000;
/// The attribute to which [`hide_defaults`] moves the default of a field.
const DEFAULT: &str = "weir.default";

pub(crate) struct Avro {
    /// The referenced schemas, and then the schema itself.
    schemas: Vec<Schema>,
    /// The type of the values.
    root: Schema,
    names: Names,
}

impl Avro {
    /// Parses a schema. Each of its `references` may use the types of those before it.
    pub(crate) fn parse(text: &str, references: &[&str], type_name: Option<&str>) -> Result<Self> {
        util::max_allocation_bytes(MEMORY_BYTES_MAX);
        util::max_decode_recursion_depth(DEPTH_MAX);

        let schemas = parse_in_order(&[references, &[text]].concat())?;
        let resolved = ResolvedSchema::new_with_schemata(schemas.iter().collect())?;
        let named = resolved.get_names().iter();
        let names: Names = named.map(|(name, &schema)| (name.clone(), schema.clone())).collect();

        let root = match type_name {
            Some(name) => select(&names, name)?,
            None => &schemas[references.len()],
        };
        Ok(Self { root: root.clone(), schemas, names })
    }

    pub(crate) fn is_bytes(&self) -> bool {
        matches!(self.root, Schema::Bytes)
    }

    pub(crate) fn decode(&self, mut bytes: &[u8]) -> Result<String> {
        let schemas = self.schemas.iter().collect();
        let reader = GenericDatumReader::builder(&self.root).writer_schemata(schemas)?.build()?;
        // the text of an error includes its causes
        let value = reader.read_value(&mut bytes).map_err(|error| anyhow!("{error}"))?;
        ensure!(bytes.is_empty(), "further bytes follow its last field");

        to_json::convert(self, value, &self.root)
    }

    pub(crate) fn encode(&self, document: &Document) -> Result<Vec<u8>> {
        let value = from_json::convert(self, document)?;
        let writer =
            GenericDatumWriter::builder(&self.root).schemata(self.schemas.iter().collect());
        Ok(writer?.validate(false).build()?.write_value_to_vec(value)?)
    }

    /// Returns the definition of a type that is given by its name, and any other type as it is.
    fn definition<'a>(&'a self, schema: &'a Schema) -> &'a Schema {
        match schema {
            Schema::Ref { name } => self.names.get(name).unwrap_or(schema),
            _ => schema,
        }
    }
}

/// Parses schemas as the fields of one record, so that each sees the types nested in earlier ones.
fn parse_in_order(texts: &[&str]) -> Result<Vec<Schema>> {
    let mut fields = Vec::new();
    for (index, text) in texts.iter().enumerate() {
        let mut schema: Json = serde_json::from_str(text).context("it is not JSON")?;
        hide_defaults(&mut schema);
        fields.push(json!({"name": format!("schema{index}"), "type": schema}));
    }

    match Schema::parse(json!({"type": "record", "name": "_Schemas", "fields": fields})) {
        Ok(Schema::Record(all)) => Ok(all.fields.into_iter().map(|field| field.schema).collect()),
        Ok(_) => unreachable!("the schema is a record"),
        Err(error) => Err(anyhow!("it is not a valid Avro schema: {error}")),
    }
}

/// The library refuses a schema with an invalid default, such as `null` for a string. Registries
/// have such schemas, and decoding needs no defaults.
fn hide_defaults(schema: &mut Json) {
    match schema {
        Json::Array(parts) => parts.iter_mut().for_each(hide_defaults),
        Json::Object(attributes) => {
            let default = attributes.remove("default");
            attributes.values_mut().for_each(hide_defaults);
            if let Some(default) = default {
                attributes.insert(DEFAULT.to_owned(), default);
            }
        }
        _ => {}
    }
}

/// Returns true if a text is the full or the short name of a type.
fn is_named(name: &Name, text: &str) -> bool {
    name.name() == text || name.fullname(None) == text
}

fn select<'a>(names: &'a Names, wanted: &str) -> Result<&'a Schema> {
    let found: Vec<_> = names.iter().filter(|(name, _)| is_named(name, wanted)).collect();
    if let [(_, schema)] = found[..] {
        return Ok(schema);
    }

    let mut known: Vec<_> = names.keys().map(|name| name.fullname(None)).collect();
    known.sort();
    Err(anyhow!("the type {wanted} is unknown or ambiguous; use one of {}", known.join(", ")))
}
