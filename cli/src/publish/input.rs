//! The source of the messages that are published.

use super::line::Syntax;
use crate::args::MESSAGE_BYTES_MAX;
use anyhow::Context as _;
use bytes::Bytes;
use std::io::Read;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use weir_client::Record;
use weir_records::now_ms;

/// Bytes that JSON needs at most for one byte, as in `\u0000`.
const ESCAPE_BYTES: u64 = 6;

pub(super) enum Input {
    /// The value of one message until it is taken, and what it is called in errors.
    One(Option<Option<Bytes>>, &'static str),
    Lines(Lines),
}

/// Standard input.
pub(super) struct Lines {
    reader: BufReader<tokio::io::Stdin>,
    syntax: Syntax,
    /// The beginning of the next line.
    begun: Vec<u8>,
    /// Number of the lines that were read.
    count: u64,
}

/// Reads all of a source as one value. `name` describes it in errors.
pub(crate) fn read_value(source: std::io::Result<impl Read>, name: &str) -> anyhow::Result<Bytes> {
    let mut bytes = Vec::new();
    let read = source.and_then(|source| source.take(MESSAGE_BYTES_MAX + 1).read_to_end(&mut bytes));
    read.with_context(|| name.to_owned())?;
    let fits = bytes.len() as u64 <= MESSAGE_BYTES_MAX;
    anyhow::ensure!(
        fits,
        "{name} is larger than 32 MiB, the largest message that a topic can accept"
    );
    Ok(bytes.into())
}

impl Input {
    pub(super) fn lines(syntax: Syntax) -> Self {
        let reader = BufReader::new(tokio::io::stdin());
        Self::Lines(Lines { reader, syntax, begun: Vec::new(), count: 0 })
    }

    /// Returns the next message, as `complete` makes it, with the number of its line. This function
    /// is cancellation-safe.
    pub(super) async fn next(
        &mut self,
        complete: impl Fn(Record) -> anyhow::Result<Record>,
    ) -> anyhow::Result<Option<(u64, Record)>> {
        let Some((number, record)) = self.read().await? else { return Ok(None) };
        let record = complete(record).with_context(|| self.place(number, number))?;
        Ok(Some((number, record)))
    }

    async fn read(&mut self) -> anyhow::Result<Option<(u64, Record)>> {
        match self {
            Self::One(value, _) => Ok(value.take().map(|value| {
                (1, Record { value, timestamp_ms: now_ms() as i64, ..Default::default() })
            })),
            Self::Lines(lines) => lines.next().await,
        }
    }

    /// Describes where the messages from number `first` to number `last` are, for errors.
    pub(super) fn place(&self, first: u64, last: u64) -> String {
        match self {
            Self::One(_, name) => (*name).to_owned(),
            Self::Lines(_) if first == last => format!("line {first}"),
            Self::Lines(_) => format!("lines {first} to {last}"),
        }
    }
}

impl Lines {
    async fn next(&mut self) -> anyhow::Result<Option<(u64, Record)>> {
        let is_json = matches!(self.syntax, Syntax::Json);
        let bytes_max = MESSAGE_BYTES_MAX * if is_json { ESCAPE_BYTES } else { 1 };
        loop {
            let number = self.count + 1;
            let place = || format!("line {number} of standard input");
            let left = (bytes_max + 1).saturating_sub(self.begun.len() as u64);
            let read = (&mut self.reader).take(left).read_until(b'\n', &mut self.begun).await;
            read.with_context(place)?;
            if self.begun.is_empty() {
                return Ok(None);
            }
            self.count = number;
            let mut line = std::mem::take(&mut self.begun);
            line.pop_if(|last| *last == b'\n');
            anyhow::ensure!(
                line.len() as u64 <= bytes_max,
                "{} is larger than 32 MiB, the largest message that a topic can accept",
                place()
            );
            let parsed = self.syntax.parse(line.into(), now_ms() as i64);
            if let Some(record) = parsed.map_err(anyhow::Error::msg).with_context(place)? {
                return Ok(Some((number, record)));
            }
        }
    }
}
