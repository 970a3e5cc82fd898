//! Formats numbers, sizes, times and lists for sentences and tables.

pub use weir_findings::words::{age, counted, listed, rate, stall};
pub use weir_security::duration::text as duration;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// End of the year 9999, the last time that RFC 3339 can express, in ms since the epoch.
const TIME_MS_MAX: u64 = 253_402_300_799_999;

/// Explains the records that readers do not see yet; `None` if there are none.
pub fn held_back(records: u64) -> Option<String> {
    let records = (records > 0).then(|| counted(records, "record"))?;
    Some(format!(
        "an open transaction hides {records} until it ends; `weir transaction list` shows it"
    ))
}

/// Returns a time in UTC, such as `2026-01-31T08:00:00Z`.
pub fn time(ms: u64) -> String {
    humantime::format_rfc3339_seconds(printable_time(ms)).to_string()
}

/// Returns a time in UTC with milliseconds, such as `2026-01-31T08:00:00.250Z`.
pub fn precise_time(ms: u64) -> String {
    humantime::format_rfc3339_millis(printable_time(ms)).to_string()
}

fn printable_time(ms: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(ms.min(TIME_MS_MAX))
}

/// Returns a size, such as `1.50 KiB`.
pub fn size(bytes: u64) -> String {
    indicatif::HumanBytes(bytes).to_string()
}

pub fn yes_no(value: bool) -> &'static str {
    if value { "yes" } else { "no" }
}

/// Returns a value as text, or a dash if it is missing.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Warns that a dead-letter topic does not exist.
pub fn missing_dead_letter_topic(topic: &str) -> String {
    format!(
        "dead-letter topic {topic} does not exist; until it is created, messages that fail too \
         often stay in their topic"
    )
}

/// Warns of a header that a user has typed as `name=value`, and that may not do what was meant.
pub fn header_warning(name: &str) -> Option<String> {
    if let Some((meant, _)) = name.split_once(':') {
        return Some(format!(
            "the header is named '{name}', up to the first =; for the name '{meant}', write {meant}=VALUE"
        ));
    }
    weir_records::is_ineffective_header(name.as_bytes())
        .then(|| weir_records::ineffective_header_warning(name))
}
