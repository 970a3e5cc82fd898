//! What the command line and the console share.

pub mod findings;
pub mod rates;
pub mod survey;
pub mod words;
