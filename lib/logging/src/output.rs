//! Output of commands. Results are written to standard output, and an error ends the command. Notes
//! are written to standard error, and errors are ignored. `println!` and `eprintln!` panic on
//! errors. A program that logs must call [`flush`] or [`exit`] at its end. Lines and notes may contain the
//! text of any user, so their control characters are escaped.

pub use crate::flush;
use std::fmt::Display;
use std::io::{self, ErrorKind, Write as _};
use thiserror::Error;
use tracing::Level;

/// Exit code of a command whose output was closed by its reader: the code that shells report for a
/// program ended by SIGPIPE.
pub const UNREAD: u8 = 141;

/// Standard output cannot be written.
#[derive(Debug, Error)]
#[error("cannot write output")]
pub struct Unwritten(#[from] io::Error);

impl Unwritten {
    /// Returns true if the reader of the output has closed it, such as `head -1`.
    pub fn is_unread(&self) -> bool {
        self.0.kind() == ErrorKind::BrokenPipe
    }
}

/// Replaces the characters that control a terminal or the direction of text, except line feeds and
/// tabs, by escapes such as `\u001b`. A string of JSON keeps its value.
pub fn escaped(text: String) -> String {
    let controls = |c: char| match c {
        '\n' | '\t' => false,
        '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => true,
        _ => c.is_control(),
    };
    if !text.contains(controls) {
        return text;
    }
    let mut out = String::new();
    for c in text.chars() {
        if controls(c) { out += &format!("\\u{:04x}", u32::from(c)) } else { out.push(c) }
    }
    out
}

/// Writes a line to standard error.
pub fn note(text: impl Display) {
    crate::line(escaped(text.to_string()));
}

/// Writes a [`note`] that has the level `WARN` in a log in JSON.
pub fn warning(text: impl Display) {
    crate::line_at(Level::WARN, escaped(text.to_string()));
}

/// Writes a [`note`] that has the level `ERROR` in a log in JSON.
pub fn error(text: impl Display) {
    crate::line_at(Level::ERROR, escaped(text.to_string()));
}

/// Writes bytes to standard output as they are.
pub fn write(bytes: &[u8]) -> Result<(), Unwritten> {
    let mut out = io::stdout().lock();
    out.write_all(bytes)?;
    Ok(out.flush()?)
}

/// Writes a line to standard output; [`outln!`](crate::outln) formats it.
pub fn line(text: impl Display) -> Result<(), Unwritten> {
    write(escaped(format!("{text}\n")).as_bytes())
}

/// Ends the process once its log is written, without the exit handlers of C and C++. RocksDB's
/// handlers wait for its background work, and destroy locks that other threads may still use.
pub fn exit(code: u8) -> ! {
    flush();
    signal_hook::low_level::exit(code.into())
}

/// Writes a formatted line to standard output.
#[macro_export]
macro_rules! outln {
    ($($argument:tt)*) => { $crate::output::line(format_args!($($argument)*)) };
}
