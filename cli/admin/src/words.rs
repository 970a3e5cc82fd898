//! Numbers and lists in sentences.

/// Number of names that a sentence lists.
const LISTED_MAX: usize = 3;

/// Returns a number with its noun, such as `1 message` or `2 messages`.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Explains the records that readers do not see yet; `None` if there are none.
pub fn held_back(records: u64) -> Option<String> {
    let records = (records > 0).then(|| counted(records, "record"))?;
    Some(format!(
        "an open transaction hides {records} until it ends; `weir transaction list` shows it"
    ))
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
