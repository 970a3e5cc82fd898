//! Compiles the files of Protobuf, and finds their imports.

use crate::text;
use anyhow::{Context as _, Result, anyhow};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use prost::Message as _;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DescriptorPool, FileDescriptor};
use protox::Compiler;
use protox::file::{File, FileResolver, GoogleFileResolver};
use std::collections::HashMap;
use std::path::{Path, PathBuf};

/// Files that schemas import without a reference, because Confluent's registry has them built in.
/// The folder of each is its package.
const BUILT_IN: [(&str, &str); 7] = [
    (
        "confluent/meta.proto",
        "import 'google/protobuf/descriptor.proto';
         message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }
         message Meta {
           string doc = 1; map<string, string> params = 2;
           repeated string tags = 3; repeated Rule rules = 4;
         }
         extend google.protobuf.FileOptions { Meta file_meta = 1088; }
         extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
         extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
         extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
         extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }",
    ),
    (
        "confluent/type/decimal.proto",
        "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
    ),
    ("google/type/date.proto", "message Date { int32 year = 1; int32 month = 2; int32 day = 3; }"),
    ("google/type/decimal.proto", "message Decimal { string value = 1; }"),
    ("google/type/latlng.proto", "message LatLng { double latitude = 1; double longitude = 2; }"),
    (
        "google/type/money.proto",
        "message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }",
    ),
    (
        "google/type/timeofday.proto",
        "message TimeOfDay {
           int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4;
         }",
    ),
];

/// Compiles one of `sources`, which has the text of each file by its name.
pub(crate) fn compile(
    name: &str,
    sources: HashMap<String, String>,
    folders: Vec<PathBuf>,
) -> Result<FileDescriptor> {
    let mut compiler = Compiler::with_file_resolver(Imports { sources, folders });
    compiler.open_file(name).map_err(|error| {
        let is_missing = error.is_file_not_found();
        let remedy = if is_missing { "; name its root folder with --proto-path" } else { "" };
        // only `Debug` has the line and the column
        anyhow!("{error:?}{remedy}")
    })?;
    compiler.descriptor_pool().get_file_by_name(name).context("its name is invalid")
}

pub(crate) fn compile_file(path: &Path, proto_paths: &[PathBuf]) -> Result<FileDescriptor> {
    let path = std::path::absolute(path)?;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let sources = HashMap::from([(name.to_string(), read_source(&path)?)]);

    let above = path.ancestors().skip(1).map(Path::to_owned);
    compile(&name, sources, proto_paths.iter().cloned().chain(above).collect())
}

/// Like protoc, accepts comments in any encoding.
fn read_source(path: &Path) -> std::io::Result<String> {
    let bytes = std::fs::read(path)?;
    Ok(text::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned()))
}

/// Reads a descriptor set, and returns its files without those of Google.
pub(crate) fn read_set(path: &Path) -> Result<Vec<FileDescriptor>> {
    let mut pool = DescriptorPool::global();
    pool.decode_file_descriptor_set(&std::fs::read(path)?[..]).map_err(|error| {
        anyhow!(
            "it is not a complete descriptor set ({error}); use a .proto file, an .avsc file, or \
             the output of `protoc --include_imports --descriptor_set_out`"
        )
    })?;
    Ok(pool.files().filter(|file| !file.name().starts_with("google/")).collect())
}

struct Imports {
    sources: HashMap<String, String>,
    folders: Vec<PathBuf>,
}

impl FileResolver for Imports {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        if let Ok(file) = GoogleFileResolver::new().open_file(name) {
            return Ok(file);
        }
        if let Some(source) = self.sources.get(name) {
            return serialized(name, source).map_or_else(|| File::from_source(name, source), Ok);
        }

        let source = match self.find(name) {
            Some(path) => read_source(&path).map_err(protox::Error::new)?,
            None => built_in(name).ok_or_else(|| protox::Error::file_not_found(name))?,
        };
        File::from_source(name, &source)
    }
}

impl Imports {
    fn find(&self, name: &str) -> Option<PathBuf> {
        // a schema from a registry must not read files outside of the folders
        if name.split('/').any(|part| part.is_empty() || part == "..") {
            return None;
        }
        self.folders.iter().map(|folder| folder.join(name)).find(|path| path.is_file())
    }
}

/// Reads a descriptor in base64, which some clients register instead of the text.
fn serialized(name: &str, source: &str) -> Option<File> {
    let bytes = BASE64_STANDARD.decode(source).ok()?;
    let mut descriptor = FileDescriptorProto::decode(&bytes[..]).ok()?;
    descriptor.name = Some(name.to_owned());
    Some(File::from_file_descriptor_proto(descriptor))
}

fn built_in(name: &str) -> Option<String> {
    let (_, body) = BUILT_IN.iter().find(|(known, _)| *known == name)?;
    let package = name.rsplit_once('/')?.0.replace('/', ".");
    Some(format!("syntax = 'proto3'; package {package}; {body}"))
}
