//! Names in requests, which may lack the default namespace.

use weir_engine::error::{Error, ErrorKind};
use weir_engine::names::check_not_internal;

/// As [`any_name`], but refuses internal names.
pub fn full_name(name: &str) -> Result<String, Error> {
    let name = any_name(name)?;
    check_not_internal(&name)?;
    Ok(name)
}

/// Checks the name of a subscription and adds the default namespace if it has none.
pub fn any_name(name: &str) -> Result<String, Error> {
    weir_proto::names::full_name(name).map_err(|e| Error::new(ErrorKind::InvalidName, e))
}

/// As [`any_topic_name`], but refuses internal names.
pub fn topic_name(name: &str) -> Result<String, Error> {
    let name = any_topic_name(name)?;
    check_not_internal(&name)?;
    Ok(name)
}

/// Checks the name of a topic and adds the default namespace if it has none.
pub fn any_topic_name(name: &str) -> Result<String, Error> {
    weir_proto::names::full_topic_name(name).map_err(|e| Error::new(ErrorKind::InvalidName, e))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn internal_names_are_known_by_their_namespace_alone() {
        for internal in ["weir-system/scheduled-7", "weir-system/mine"] {
            assert_eq!(full_name(internal).unwrap_err().kind, ErrorKind::InternalName);
            assert_eq!(topic_name(internal).unwrap_err().kind, ErrorKind::InternalName);
            assert_eq!(any_name(internal).unwrap(), internal);
        }
        let longest = "x".repeat(253);
        for own in ["jobs.scheduled", "mail.redrive", "weir-system", "shop/weir-system", &longest] {
            assert!(full_name(own).is_ok(), "{own}");
        }
    }
}
