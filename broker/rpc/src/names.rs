//! Names in requests, which may lack their namespace.

use weir_engine::error::{Error, ErrorKind};
use weir_engine::names::check_not_internal;
use weir_proto::names::{BYTES_MAX, NAMESPACE_DEFAULT, encode, full_name_in};
use weir_proto::v1;

/// Checks the names of a caller, and adds this namespace to those without one.
#[derive(Clone, Copy, Debug)]
pub struct Names<'a>(pub &'a str);

impl Names<'_> {
    /// Returns the full name of a topic or a subscription, also of an internal one.
    pub fn any(self, name: &str) -> Result<String, Error> {
        full_name_in(self.0, name).map_err(|e| Error::new(ErrorKind::InvalidName, e))
    }

    /// As [`Self::any`], but refuses internal names.
    pub fn full(self, name: &str) -> Result<String, Error> {
        let name = self.any(name)?;
        check_not_internal(&name).map(|()| name)
    }

    /// As [`Self::full`], for a name of another protocol, whose reserved characters it encodes.
    pub fn foreign(self, text: &str) -> Result<String, Error> {
        // a longer text is refused as well, and is not copied
        self.full(&encode(&text[..text.ceil_char_boundary(BYTES_MAX + 1)]))
    }

    /// Adds the namespace to the topics in a spec. The conversion of the spec checks them.
    pub fn qualify(self, mut spec: v1::SubscriptionSpec) -> v1::SubscriptionSpec {
        for name in [&mut spec.topic, &mut spec.dead_letter_topic] {
            if !name.is_empty() && !name.contains('/') && self.0 != NAMESPACE_DEFAULT {
                *name = format!("{}/{name}", self.0);
            }
        }
        spec
    }
}

/// As [`Names::full`], in the default namespace.
pub fn full_name(name: &str) -> Result<String, Error> {
    Names(NAMESPACE_DEFAULT).full(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_foreign_name_stays_in_its_namespace_and_is_never_a_pattern() {
        assert_eq!(Names("a").foreign("b/#").unwrap(), "a/b%2F%23");
        assert!(Names("a").foreign(&"é".repeat(999)).is_err());
        assert!(Names("weir-system").foreign("x").is_err());
    }

    #[test]
    fn internal_names_are_known_by_their_namespace_alone() {
        for internal in ["weir-system/scheduled-7", "weir-system/mine"] {
            assert_eq!(full_name(internal).unwrap_err().kind, ErrorKind::InternalName);
            assert_eq!(Names("shop").any(internal).unwrap(), internal);
        }
        let longest = "x".repeat(253);
        for own in ["jobs.scheduled", "mail.redrive", "weir-system", "shop/weir-system", &longest] {
            assert!(full_name(own).is_ok(), "{own}");
        }
    }
}
