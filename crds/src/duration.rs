//! Durations in resources. The patterns of the resource definitions accept what the parser accepts.

pub use weir_security::duration::{millis, text};

/// Pattern of a unit with the spaces around it.
macro_rules! unit {
    () => {
        " ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?"
    };
}
/// Pattern of a number with its unit.
macro_rules! part {
    () => {
        concat!(r"([0-9]+(\.[0-9]+)?", unit!(), ")")
    };
}

/// Pattern of a duration, zero included.
pub(crate) const PATTERN: &str = concat!("^", part!(), "+$");
/// Pattern of a duration or of the word `never`.
pub(crate) const OR_NEVER_PATTERN: &str = concat!("^(never|", part!(), "+)$");
/// Pattern of a duration above zero.
pub(crate) const SET_PATTERN: &str =
    concat!("^", part!(), r"*(0*[1-9][0-9]*(\.[0-9]+)?|0+\.0*[1-9][0-9]*)", unit!(), part!(), "*$");
