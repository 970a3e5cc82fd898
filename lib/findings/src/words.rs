//! Formats numbers, times and names for the sentences of findings.

use weir_proto::v1;

/// Number of names that a sentence lists.
const LISTED_MAX: usize = 3;

/// Returns a number with its noun, such as `1 message` or `2 messages`.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Returns the cause and the remedy for the `stalled_by` of a subscription's status.
pub fn stall(bound: &str) -> (&'static str, &'static str) {
    match bound {
        "deadLetters" => ("too many dead letters cannot be moved", "check the dead-letter topic"),
        "archive" => ("the archive does not return the next messages", "make its bucket reachable"),
        "damage" => (
            "the last read has found the next messages damaged or missing",
            "restore them, or seek past the offsets that the leader's log names",
        ),
        _ => ("too many messages wait for redelivery or for their keys", "correct the consumers"),
    }
}

/// Returns a duration in one unit, rounded down, such as `90s` or `5m`.
pub fn age(ms: u64) -> String {
    match ms / 1_000 {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ ..7_200 => format!("{}m", seconds / 60),
        seconds @ ..172_800 => format!("{}h", seconds / 3_600),
        seconds => format!("{}d", seconds / 86_400),
    }
}

/// Returns a rate, with a decimal only if it is small.
pub fn rate(per_second: f64) -> String {
    match per_second.abs() {
        ..0.05 => "0".to_owned(),
        ..10.0 => format!("{per_second:.1}"),
        _ => format!("{per_second:.0}"),
    }
}

/// Returns the first names of a list, and the number of the others.
pub fn listed(names: &[impl AsRef<str>]) -> String {
    let first = Vec::from_iter(names.iter().take(LISTED_MAX).map(AsRef::as_ref)).join(", ");
    match names.len().saturating_sub(LISTED_MAX) {
        0 => first,
        others => format!("{first} and {others} more"),
    }
}

/// Returns the name of a broker, or its id if it has left the cluster.
pub fn broker_name(metadata: &v1::GetMetadataResponse, id: u64) -> String {
    let broker = metadata.brokers.iter().find(|broker| broker.id == id);
    broker.map_or_else(|| id.to_string(), |broker| broker.name.clone())
}
