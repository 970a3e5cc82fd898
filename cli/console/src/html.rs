//! The parts of which pages are made. maud escapes all that it inserts, and nothing here or in the
//! pages bypasses that.

pub(crate) mod chart;
pub(crate) mod format;
pub(crate) mod layout;
pub(crate) mod parts;
pub(crate) mod record;
pub(crate) mod table;
pub(crate) mod value;
