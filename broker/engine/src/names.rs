//! Names that are reserved for brokers. Listeners check the syntax of names, and pass on full names
//! (`namespace/name`).

use crate::error::{Error, ErrorKind};
use weir_core::machine::metadata::names;

pub use names::is_internal;

/// Refuses a full name in the namespace that brokers use for their own objects.
pub fn check_not_internal(name: &str) -> Result<(), Error> {
    if !is_internal(name) {
        return Ok(());
    }
    let rule = "is reserved for brokers; its topics can only be listed and read by offset";
    Err(Error::new(
        ErrorKind::InternalName,
        format!("{name}: namespace {} {rule}", names::INTERNAL_NAMESPACE),
    ))
}
