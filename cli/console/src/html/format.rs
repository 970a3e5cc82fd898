//! Numbers, times and users' texts, as pages show them. NaN stands for a number that is unknown.

pub(crate) use weir_admin::words::precise_time as time;

use weir_admin::words;

pub(crate) const UNKNOWN: &str = "–";

fn known(value: f64, text: impl FnOnce() -> String) -> String {
    if value.is_nan() { UNKNOWN.to_owned() } else { text() }
}

/// Writes a whole number with commas between thousands.
pub(crate) fn count(value: f64) -> String {
    let digits = format!("{value:.0}").into_bytes();
    known(value, || Vec::from_iter(digits.rchunks(3).rev().map(String::from_utf8_lossy)).join(","))
}

/// Writes a number with its noun, such as `1,200 messages`.
pub(crate) fn counted(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", count(number as f64), if number == 1 { "" } else { "s" })
}

/// Writes an id, an offset or a partition, which users copy into commands.
pub(crate) fn plain(value: f64) -> String {
    known(value, || format!("{value:.0}"))
}

pub(crate) fn rate(value: f64) -> String {
    if value < 10.0 { words::rate(value) } else { count(value) }
}

pub(crate) fn age(ms: f64) -> String {
    known(ms, || words::age(ms as u64))
}

/// Writes a number in the largest of `units` that it reaches. Each is `base` times the previous.
fn scaled(value: f64, base: f64, units: &[&str]) -> String {
    let mut value = value.abs(); // an empty sum is -0
    let mut unit = 0;
    while value >= base && unit + 1 < units.len() {
        value /= base;
        unit += 1;
    }
    let number = format!("{value:.*}", usize::from(value < 100.0));
    known(value, || format!("{}{}", number.trim_end_matches(".0"), units[unit]))
}

pub(crate) fn bytes(value: f64) -> String {
    scaled(value.round(), 1_024.0, &[" B", " KiB", " MiB", " GiB", " TiB", " PiB"])
}

/// Writes the label of an axis, such as `1.5k`.
pub(crate) fn short(value: f64) -> String {
    scaled(value, 1_000.0, &["", "k", "M", "G", "T"])
}

/// Begins a text with a capital, for a place in which it stands alone.
pub(crate) fn sentence(text: &str) -> String {
    let mut chars = text.chars();
    visible(&chars.next().into_iter().flat_map(char::to_uppercase).chain(chars).collect::<String>())
}

/// Writes escapes for the characters that are invisible or that reorder the text around them.
pub(crate) fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        let reorders = matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if reorders || c.is_control() && c != '\n' && c != '\t' {
            shown.extend(c.escape_default());
        } else {
            shown.push(c);
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short_and_an_unknown_one_is_not_zero() {
        let written = [count(1_234_567.0), rate(0.26), rate(1_500.4), bytes(1_536.0), short(2e6)];
        assert_eq!(written, ["1,234,567", "0.3", "1,500", "1.5 KiB", "2M"]);
        assert_eq!([count, plain, rate, age, bytes].map(|write| write(f64::NAN)), [UNKNOWN; 5]);
        assert_eq!(time(u64::MAX), "9999-12-31T23:59:59.999Z");
    }

    #[test]
    fn characters_that_hide_or_reorder_text_are_shown() {
        assert_eq!(visible("a\0\u{202e}b\r\n\té"), "a\\u{0}\\u{202e}b\\r\n\té");
    }
}
