//! Checks of the repository's files.

mod imports;
mod links;
mod names;
mod tags;
