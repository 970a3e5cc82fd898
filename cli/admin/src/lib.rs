//! What the command line and the console share.

pub mod findings;
pub mod groups;
pub mod messages;
pub mod modes;
pub mod rates;
pub mod redrive;
pub mod seek;
pub mod survey;
pub mod words;
pub mod change;
pub mod pending;
pub mod versions;
