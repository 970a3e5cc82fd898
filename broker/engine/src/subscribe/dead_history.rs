//! The history of a message that queues have passed to their dead-letter exchanges. It is a header
//! with a line for each queue and reason, the latest first. Tabs separate the fields of [`Death`],
//! whose texts are escaped as names are.

use weir_core::pattern::name::{decode, encode};
use weir_records::Record;

/// Header with the history.
pub const HISTORY: &str = "weir-dead-history";
/// Header with the exchange before the latest move, if its line has that of an earlier one.
pub const LAST_EXCHANGE: &str = "weir-dead-exchange";
/// Header with the exchange to which a message was published, unless that is the default one.
pub const EXCHANGE: &str = "weir-exchange";
/// Header with the lifetime that the publisher has asked for, in decimal ms.
pub const EXPIRATION: &str = "weir-expiration";
/// Header with the routing key.
pub const ROUTING_KEY: &str = "weir-routing-key";
/// Header with the [list](join_keys) of the routing keys in AMQP's `CC`.
pub const CC: &str = "weir-cc";
/// The same for `BCC`, whose keys do not appear in the history.
pub const BCC: &str = "weir-bcc";
/// Limit of the keys in one list. Publishers of other protocols can write any number.
const KEYS_MAX: usize = 256;
/// Limit of the lines.
const DEATHS_MAX: usize = 32;

/// The moves of a message out of one queue for one reason. Names have no namespace and no escapes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Death {
    /// The queue.
    pub queue: String,
    /// `rejected`, `expired`, `maxlen` or `exhausted`.
    pub reason: String,
    /// Number of the moves.
    pub count: u64,
    /// Time of the first one, in seconds since the epoch.
    pub seconds: u64,
    /// Whether that was the message's first move out of any queue.
    pub is_first: bool,
    /// The exchange that had routed it to the queue.
    pub exchange: String,
    /// Its routing key there.
    pub key: String,
    /// Its lifetime there; empty for none.
    pub expiration: String,
    /// Its further routing keys there.
    pub copies: Vec<String>,
}

impl Death {
    /// Returns true if both are counted in one line.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        (&self.queue, &self.reason) == (&other.queue, &other.reason)
    }

    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split('\t').map(|field| decode(field).into_owned());
        Some(Self {
            queue: fields.next()?,
            reason: fields.next()?,
            count: fields.next()?.parse().ok()?,
            seconds: fields.next()?.parse().ok()?,
            is_first: fields.next()?.parse().ok()?,
            exchange: fields.next()?,
            key: fields.next()?,
            expiration: fields.next()?,
            copies: fields.take(KEYS_MAX).collect(),
        })
    }

    fn line(&self) -> String {
        let Self { queue, reason, count, seconds, is_first, exchange, key, expiration, copies } =
            self;
        let copies = join_keys(copies);
        let [queue, reason, exchange, key, expiration] =
            [queue, reason, exchange, key, expiration].map(|text| encode(text));
        format!(
            "{queue}\t{reason}\t{count}\t{seconds}\t{is_first}\t{exchange}\t{key}\t{expiration}\
             {copies}\n"
        )
    }
}

/// Writes a list of routing keys. Each follows a tab, and is escaped as names are.
pub fn join_keys(keys: &[String]) -> String {
    keys.iter().flat_map(|key| ["\t".into(), encode(key)]).collect()
}

/// Reads the list of routing keys in a header.
pub(super) fn keys_in(record: &Record, header: &str) -> Vec<String> {
    let text = record.header(header).and_then(|bytes| str::from_utf8(bytes).ok());
    let keys = text.unwrap_or_default().split('\t').skip(1).take(KEYS_MAX);
    keys.map(|key| decode(key).into_owned()).collect()
}

/// Reads the history of a message. Any publisher can forge it, so malformed lines are left out.
pub fn of(record: &Record) -> Vec<Death> {
    let text = record.header(HISTORY).and_then(|bytes| str::from_utf8(bytes).ok());
    text.unwrap_or_default().lines().take(DEATHS_MAX).filter_map(Death::parse).collect()
}

/// Gives a dead letter the exchange and the routing key with which it first entered its last queue.
pub(super) fn restore_route(record: &mut Record) {
    let Some(Death { queue, exchange, key, .. }) = of(record).into_iter().next() else { return };
    record.headers.retain(|(name, _)| name != EXCHANGE && name != ROUTING_KEY);

    if !exchange.is_empty() || key != queue {
        record.set_header(ROUTING_KEY, key);
    }
    if !exchange.is_empty() {
        record.set_header(EXCHANGE, exchange);
    }
}

/// Returns the header after one more move.
pub(super) fn with(mut history: Vec<Death>, mut latest: Death) -> String {
    latest.is_first = history.is_empty();
    let same = history.iter().position(|known| known.is_like(&latest));
    if let Some(known) = same.map(|at| history.remove(at)) {
        latest = Death { count: known.count.saturating_add(1), ..known };
    }
    [latest].iter().chain(&history).take(DEATHS_MAX).map(Death::line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_are_counted_by_queue_and_reason_and_any_text_survives() {
        let mut record = Record::default();
        let odd = "a\tb\n%41";
        for (seconds, queue) in [(1, odd), (2, "wait"), (3, odd)] {
            let death = Death { queue: queue.into(), count: 1, seconds, ..Default::default() };
            record.set_header(HISTORY, with(of(&record), death));
        }
        let seen = of(&record).into_iter().map(|d| (d.queue, d.count, d.seconds, d.is_first));
        assert_eq!(Vec::from_iter(seen), [(odd.into(), 2, 1, true), ("wait".into(), 1, 2, false)]);
        record.set_header(HISTORY, "forged\n\t\t\t");
        assert_eq!(of(&record), []);
    }
}
