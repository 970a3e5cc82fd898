//! Converts values between JSON and Protobuf or Avro, with schemas from files or from a registry
//! with Confluent's API. The command line and the console use it; brokers know no schemas.

mod avro;
mod codec;
mod json;
mod protobuf;
mod registry;
mod text;
mod wire;

pub use codec::Codec;
pub use registry::{Registry, RegistryOptions};
pub use wire::schema_id;
