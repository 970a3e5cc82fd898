//! Checks of the repository's files.

mod drills;
mod imports;
mod links;
mod names;
mod tags;
