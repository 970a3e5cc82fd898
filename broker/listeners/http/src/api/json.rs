//! JSON within limits, and the texts of times, durations and flags.

use super::problem::invalid;
use jiff::{SpanRelativeTo, Timestamp};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use weir_engine::error::{Error, ErrorKind};
use weir_gateway::message::instant_ms;
use weir_security::duration;

/// Limit of the messages, events or ack ids in one request.
pub(super) const ITEMS_MAX: usize = 1_000;
/// Limit of nested arrays and objects.
pub(super) const DEPTH_MAX: usize = 32;
/// The forms that [`time_ms`] reads, for errors.
pub(super) const TIME_FORMS: &str =
    "a time with its zone such as 2027-01-31T08:00:00Z, or ms since the epoch";
/// Memory that one element may take once it is decoded, without its text, in bytes.
const ELEMENT_BYTES: usize = 256;

/// Lists the brackets, commas and colons outside of strings: their positions, and the depth of the
/// array or object to which they belong.
fn punctuation(json: &[u8]) -> impl Iterator<Item = (usize, usize)> {
    let mut depth = 0usize;
    let mut is_in_string = false;
    let mut is_escaped = false;
    json.iter().enumerate().filter_map(move |(at, byte)| {
        let before = depth;
        match byte {
            _ if is_escaped => is_escaped = false,
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => is_escaped = *byte == b'\\',
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            b',' | b':' => return Some((at, depth)),
            _ => {}
        }
        (depth != before).then_some((at, depth.max(before)))
    })
}

/// Returns the memory of a text and of its decoded form, in bytes, if elements down to the depth
/// `levels` are decoded. Fails if the text is nested too deeply.
pub(super) fn decoded_bytes(json: &[u8], levels: usize) -> Result<usize, Error> {
    punctuation(json).try_fold(2 * json.len(), |bytes, (at, depth)| {
        if depth > DEPTH_MAX {
            return Err(invalid(format!("the JSON has more than {DEPTH_MAX} levels")));
        }
        let is_element = depth <= levels && b"[{,".contains(&json[at]);
        Ok(bytes + usize::from(is_element) * ELEMENT_BYTES)
    })
}

/// Returns the unchanged texts of the elements of a valid array, or of the names and values of a
/// valid object in turns.
pub(super) fn parts(json: &[u8]) -> Vec<&[u8]> {
    let cuts: Vec<_> = punctuation(json).filter(|(_, depth)| *depth == 1).collect();
    let parts = cuts.windows(2).map(|pair| json[pair[0].0 + 1..pair[1].0].trim_ascii());
    parts.filter(|part| !part.is_empty()).collect()
}

pub(super) fn parse<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, Error> {
    serde_json::from_slice(json).map_err(|error| invalid(format!("invalid JSON: {error}")))
}

/// Writes a value as one line.
pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(value).expect("all names are texts");
    line.push(b'\n');
    line
}

pub(super) fn check_count(count: usize, what: &str) -> Result<(), Error> {
    let text = || format!("the request has more than {ITEMS_MAX} {what}; divide it");
    if count > ITEMS_MAX { Err(Error::new(ErrorKind::TooLarge, text())) } else { Ok(()) }
}

/// Reads a time of RFC 3339, or a number of ms, as ms since the epoch.
pub(super) fn time_ms(text: &str) -> Option<u64> {
    let time = match instant_ms(text.as_bytes()) {
        // fails for µs and ns, which would be after the year 9999
        Some(ms) => Timestamp::from_millisecond(ms.try_into().ok()?),
        None => text.parse::<Timestamp>(),
    };
    time.ok()?.as_millisecond().try_into().ok()
}

/// Writes ms since the epoch as a time of RFC 3339.
pub(super) fn time_text(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    format!("{:.3}", time.unwrap_or(Timestamp::MAX))
}

/// A duration as resources have it, or in a further form that HTTP's clients write: `PT30S`,
/// `00:00:30`, or with a unit below ms.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Span(pub(super) Duration);

impl Span {
    pub(super) fn ms(self) -> u64 {
        self.0.as_millis() as u64
    }
}

impl TryFrom<String> for Span {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if text == "0" {
            return Ok(Self::default());
        }
        let further = || {
            let span = text.parse::<jiff::Span>().ok()?;
            span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
        };
        let read = duration::millis(&text).ok().map(Duration::from_millis).or_else(further);
        let read = read.filter(|duration| u32::try_from(duration.as_secs()).is_ok());
        read.map(Self).ok_or("invalid duration; use a form such as 500ms, 30s, 5m or 2h")
    }
}

/// A parameter that is on or off. Python and PowerShell write `True`.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Flag(pub(super) bool);

impl TryFrom<String> for Flag {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.to_ascii_lowercase().as_str() {
            "true" | "1" => Ok(Self(true)),
            "false" | "0" => Ok(Self(false)),
            _ => Err("invalid flag; use true or false"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_keep_their_bytes_and_strings_hide_their_punctuation() {
        let json = br#" {"a\\" : [1.10, {"b": 2}] ,"c":"\",}"} "#;
        let expected = [r#""a\\""#, r#"[1.10, {"b": 2}]"#, r#""c""#, r#""\",}""#];
        assert_eq!(parts(json), expected.map(str::as_bytes));
        assert!(parts(b"[ ]").is_empty());
    }

    #[test]
    fn a_time_or_a_duration_is_read_only_if_it_has_one_meaning() {
        for text in ["2027-01-31T08:00:00Z", "2027-01-31 13:30:00+05:30", "1801382400000"] {
            assert_eq!(time_ms(text), Some(1_801_382_400_000), "{text}");
        }
        for text in ["2027-01-31T08:00:00", "2027-01-31", "1801382400", "1801382400000000"] {
            assert_eq!(time_ms(text), None, "{text}");
        }
        let seconds = |text: &str| Span::try_from(text.to_owned()).ok().map(|s| s.0.as_secs());
        for (text, expected) in
            [("0", 0), ("1.5h", 5_400), ("5min", 300), ("1 day", 86_400), ("00:00:30", 30)]
        {
            assert_eq!(seconds(text), Some(expected), "{text}");
        }
        assert_eq!(["30", "-1s", "1 month", "1M", ""].map(seconds), [None; 5]);
        assert_eq!(["PT30S", "30000000us"].map(seconds), [Some(30); 2]);
        for text in ["1.5d", "2H", "7 Days", "30m1h", "1w", "1.5h30m", "45d 12h"] {
            assert_eq!(seconds(text), Some(duration::millis(text).unwrap() / 1_000), "{text}");
        }
    }

    #[test]
    fn depth_is_limited_and_small_elements_count_with_their_decoded_size() {
        assert!(decoded_bytes(&[b'['; 32], 1).is_ok() && decoded_bytes(&[b'['; 33], 1).is_err());
        assert_eq!(decoded_bytes(b"[{},{}]", 1).unwrap(), 14 + 2 * ELEMENT_BYTES);
    }
}
