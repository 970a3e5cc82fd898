//! Durations such as `90s`, `1h30m`, `1.5h` or `7 days`. Months and years have no fixed length, and
//! are refused.

use crate::decimal;

/// Each unit in ms, with its symbol and its words, which may have a plural.
const UNITS: [(u64, &str, &[&str]); 6] = [
    (1, "ms", &["msec", "millisecond"]),
    (1_000, "s", &["sec", "second"]),
    (60_000, "m", &["min", "minute"]),
    (3_600_000, "h", &["hr", "hour"]),
    (86_400_000, "d", &["day"]),
    (604_800_000, "w", &["week"]),
];

/// Parses a duration into ms, rounded up. One of 2^64 ms or more is returned as `u64::MAX`, which
/// exceeds every limit.
pub fn millis(text: &str) -> Result<u64, String> {
    sum(text).ok_or_else(|| {
        format!(
            "'{}' is not a duration such as 30s, 1h30m or 7d; the units are ms, s, m, h, d and w",
            decimal::shown(text)
        )
    })
}

fn sum(text: &str) -> Option<u64> {
    let mut rest = text;
    let mut sum = 0u64;
    loop {
        let (number, after) = decimal::split(rest);
        let end = after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len());
        let (unit, next) = after.split_at(end);
        let unit = unit.strip_prefix(' ').unwrap_or(unit);
        let unit = unit.strip_suffix(' ').unwrap_or(unit);
        sum = sum.saturating_add(decimal::times(number, unit_ms(unit)?)?);
        if next.is_empty() {
            return Some(sum);
        }
        rest = next;
    }
}

fn unit_ms(name: &str) -> Option<u64> {
    if name == "M" {
        return None; // a month in some tools, a minute in others
    }
    let name = name.to_ascii_lowercase();
    let singular = name.strip_suffix('s').unwrap_or(&name);
    let unit = UNITS.iter().find(|(_, symbol, words)| *symbol == name || words.contains(&singular));
    unit.map(|(ms, ..)| *ms)
}

/// Writes a duration as [`millis`] reads it, such as `45d 12h`.
pub fn text(ms: u64) -> String {
    let mut rest = ms;
    let mut parts = Vec::new();
    for (unit, symbol, _) in UNITS.iter().rev().filter(|(_, symbol, _)| *symbol != "w") {
        if rest >= *unit {
            parts.push(format!("{}{symbol}", rest / unit));
            rest %= unit;
        }
    }
    if parts.is_empty() { "0s".to_owned() } else { parts.join(" ") }
}

#[cfg(test)]
mod tests {
    use super::millis;

    #[test]
    fn durations_are_parsed_if_the_resource_definitions_accept_them() {
        for (text, ms) in [
            ("90s", 90_000),
            ("1h30m", 5_400_000),
            ("7d", 604_800_000),
            ("2w", 1_209_600_000),
            ("0s", 0),
        ] {
            assert_eq!(millis(text), Ok(ms), "{text}");
        }
        for bad in ["", "s", "5", "-1h", "1month", "1y", "1us", "1h30", "h1", "١s", "1s\0"] {
            let refused = millis(bad).expect_err(bad);
            assert!(refused.contains("is not a duration such as 30s"), "{refused}");
        }
    }

    #[test]
    fn a_duration_that_exceeds_64_bits_does_not_wrap() {
        // an earlier version parsed the first one as 384 ms
        for text in [
            "18446744073709552s",
            "9223372036854775807s",
            "99999999999999999999999999ms",
            "18446744073709551615w1s",
        ] {
            assert_eq!(millis(text), Ok(u64::MAX), "{text}");
        }
    }
}
