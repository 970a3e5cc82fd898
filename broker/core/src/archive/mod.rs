//! What the core decides about the archive.

pub mod points;
