//! The numbers of durations and sizes, such as the `1.5` of `1.5h`.

/// Splits a text after its leading digits and dots.
pub fn split(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()))
}

/// Multiplies a number such as `7` or `1.5` by a unit of at most 2^60, and rounds up as Kubernetes
/// does. A product of 2^64 or more is returned as `u64::MAX`.
pub fn times(number: &str, unit: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
    if !is_digits(whole) || !is_digits(fraction) {
        return None;
    }
    let whole: u64 = whole.parse().unwrap_or(u64::MAX); // only digits: the error is an overflow
    let shift = |lower: u64, digit: u8| (u64::from(digit - b'0') * unit + lower).div_ceil(10);
    let fraction = fraction.bytes().rev().fold(0, shift);
    Some(whole.saturating_mul(unit).saturating_add(fraction))
}

/// The beginning of a refused value, for its error.
pub fn shown(text: &str) -> String {
    text.chars().take(60).flat_map(char::escape_debug).collect()
}
