//! Output of commands. Results are written to standard output, and an error ends the command. Notes
//! are written to standard error, and errors are ignored. `println!` and `eprintln!` panic on
//! errors. A program that logs must call [`flush`] before it ends.

use std::fmt::Display;
use std::io::{self, ErrorKind, Write as _};
use thiserror::Error;
pub use weir_stderr::{flush, line as note};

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

/// Writes to standard output.
pub fn write(bytes: &[u8]) -> Result<(), Unwritten> {
    let mut out = io::stdout().lock();
    out.write_all(bytes)?;
    Ok(out.flush()?)
}

/// Writes a line to standard output; [`outln!`](crate::outln) formats it.
pub fn line(text: impl Display) -> Result<(), Unwritten> {
    write(format!("{text}\n").as_bytes())
}

/// Writes a formatted line to standard output.
#[macro_export]
macro_rules! outln {
    ($($argument:tt)*) => { $crate::output::line(format_args!($($argument)*)) };
}
