//! The log of a server: the events of `tracing` on standard error, as text or JSON. The level can
//! be changed at run time.

pub use crate::format::Format;

use std::io::IsTerminal as _;
use std::sync::OnceLock;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _, Registry, reload};

static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

// The flags of every server. A doc comment would replace the help of its command.
#[derive(clap::Args, Clone, Copy, Debug)]
#[group(skip)]
pub struct Flags {
    /// Format of the log on standard error.
    #[arg(long, env = "WEIR_LOG_FORMAT", value_name = "FORMAT", default_value = "text")]
    #[arg(allow_negative_numbers = true)]
    pub log_format: Format,
}

/// Formats the fields of a line, which may have a client's text, without control characters.
struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut to: Writer<'w>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        to.write_str(&crate::output::escaped(text))
    }
}

impl Flags {
    /// Starts the log with a valid filter. `refusal` says why that is not the one in `WEIR_LOG`.
    /// The process must call [`flush`](crate::flush) before it exits. Later calls have no effect.
    pub fn start(self, (filter, refusal): (String, Option<String>)) {
        self.log_format.make_current();
        crate::start();
        let (filter, handle) = reload::Layer::new(EnvFilter::new(filter));
        let lines = tracing_subscriber::fmt::layer().with_writer(|| crate::Lines);
        let lines = match self.log_format {
            Format::Json => lines.json().flatten_event(true).with_span_list(false).boxed(),
            Format::Text => {
                // no colours in files; NO_COLOR disables them on terminals
                let colours = std::io::stderr().is_terminal()
                    && std::env::var_os("NO_COLOR").is_none_or(|set| set.is_empty());
                lines.fmt_fields(EscapedFields).with_target(false).with_ansi(colours).boxed()
            }
        };
        if tracing_subscriber::registry().with(filter).with(lines).try_init().is_ok() {
            let _ = FILTER.set(handle);
            if let Some(why) = refusal {
                tracing::warn!("WEIR_LOG is ignored: {why}");
            }
        }
    }
}

/// Replaces the filter by another valid one.
pub fn set_filter(filter: &str) -> Result<(), String> {
    let handle = FILTER.get().ok_or("logging was not started by this program")?;
    handle.reload(EnvFilter::new(filter)).map_err(|e| e.to_string())
}
