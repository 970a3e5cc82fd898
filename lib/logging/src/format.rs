//! The two formats of the lines that do not come from `tracing`: notes, panics and fatal errors.

use serde::Serialize;
use std::fmt::Display;
use std::sync::OnceLock;
use tracing::Level;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};

/// Format of everything that a server writes to standard error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Text for users.
    Text,
    /// One JSON object on each line.
    Json,
}

static CURRENT: OnceLock<Format> = OnceLock::new();

/// Has the fields that the events of `tracing` have, too.
#[derive(Serialize)]
struct Entry<'a> {
    timestamp: String,
    level: &'a str,
    message: &'a str,
}

impl Format {
    pub(crate) fn current() -> Self {
        CURRENT.get().copied().unwrap_or(Self::Text)
    }

    /// Later calls have no effect.
    pub(crate) fn make_current(self) {
        let _ = CURRENT.set(self);
    }

    /// Returns a line with its line feed. One that is a JSON object already, such as an entry of
    /// the audit log, is the same in both formats.
    pub(crate) fn line(self, level: Level, text: impl Display) -> String {
        let text = text.to_string();
        if self == Self::Text || is_object(&text) {
            return text + "\n";
        }
        let mut timestamp = String::new();
        let _ = SystemTime.format_time(&mut Writer::new(&mut timestamp));
        let entry = Entry { timestamp, level: level.as_str(), message: &text };
        serde_json::to_string(&entry).expect("an entry has only texts") + "\n"
    }
}

fn is_object(text: &str) -> bool {
    text.starts_with('{')
        && !text.contains('\n')
        && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}
