//! What the command line and the console share.

pub mod archive;
pub mod balancing;
pub mod change;
pub mod clients;
pub mod dead_letter_queue;
pub mod dead_letters;
pub mod delivery;
pub mod exchanges;
pub mod groups;
pub mod half_messages;
pub mod messages;
pub mod modes;
pub mod pending;
pub mod redrive;
pub mod reports;
pub mod seek;
pub mod survey;
pub mod table;
pub mod versions;
pub mod words;

pub use weir_findings::{self as findings, rates};
