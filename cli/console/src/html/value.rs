//! The bytes of keys, headers and values as JSON, text or hex.

use super::format;
use crate::address::Address;
use crate::failure::Failure;
use maud::{Markup, html};
use serde::de::IgnoredAny;

/// Deepest indentation of JSON, which keeps the page in proportion to the value.
const DEPTH_MAX: usize = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Notation {
    /// The first of the others that fits.
    Auto,
    Json,
    Text,
    Hex,
}

/// The values of the parameter `format` with their labels.
pub(crate) const NOTATIONS: [(&str, &str); 4] =
    [("", "Auto"), ("json", "JSON"), ("text", "Text"), ("hex", "Hex")];

impl Notation {
    pub(crate) fn of(address: &Address) -> Result<Self, Failure> {
        match address.get("format") {
            "" => Ok(Self::Auto),
            "json" => Ok(Self::Json),
            "text" => Ok(Self::Text),
            "hex" => Ok(Self::Hex),
            other => Err(Failure::invalid(format!(
                "format: '{other}' is unknown; use json, text or hex"
            ))),
        }
    }

    /// Returns the notation in which some bytes are shown, which is never [`Self::Auto`].
    fn fitted(self, bytes: &[u8]) -> Self {
        match (self, std::str::from_utf8(bytes)) {
            (Self::Text | Self::Hex, _) => self,
            (_, Ok(text)) if serde_json::from_str::<IgnoredAny>(text).is_ok() => Self::Json,
            (_, Ok(text)) if !text.contains(|c: char| c < '\t') => Self::Text,
            _ => Self::Hex,
        }
    }
}

/// Returns the beginning of some bytes for one line.
pub(crate) fn line(bytes: &[u8], notation: Notation, limit: usize) -> String {
    let head = &bytes[..limit.min(bytes.len())];
    let text = match notation.fitted(bytes) {
        Notation::Hex => format!("0x{}", hex::encode(head)),
        _ => format::visible(&String::from_utf8_lossy(head)),
    };
    if head.len() < bytes.len() { text + "…" } else { text }
}

/// Shows a value, or its first `limit` bytes.
pub(crate) fn block(bytes: &[u8], notation: Notation, limit: usize) -> Markup {
    let head = &bytes[..limit.min(bytes.len())];
    let fitted = notation.fitted(bytes);
    html! {
        @if notation == Notation::Json && fitted != notation { p.hint { "The value is not JSON." } }
        // Without the inner element, a browser would drop a line feed at the beginning.
        pre.value.hex[fitted == Notation::Hex] { code {
            @match fitted {
                Notation::Json => { (json(&String::from_utf8_lossy(head))) }
                Notation::Hex => { (dump(head)) }
                _ => { (format::visible(&String::from_utf8_lossy(head))) }
            }
        } }
        @if head.len() < bytes.len() {
            p.hint {
                "These are the first " (format::bytes(limit as f64)) " of "
                (format::bytes(bytes.len() as f64)) "."
            }
        }
    }
}

/// Writes bytes as `hexdump -C` does.
fn dump(bytes: &[u8]) -> String {
    let row = |(at, row): (usize, &[u8])| {
        let digits = Vec::from_iter(row.iter().map(|byte| format!("{byte:02x}"))).join(" ");
        let letter = |byte: &u8| if (b' '..=b'~').contains(byte) { char::from(*byte) } else { '.' };
        format!("{:08x}  {digits:<47}  {}\n", at * 16, String::from_iter(row.iter().map(letter)))
    };
    bytes.chunks(16).enumerate().map(row).collect()
}

/// Splits the beginning of valid JSON into its tokens. Parsing it would round numbers, and reorder
/// or merge keys.
fn tokens(text: &str) -> Vec<&str> {
    let mut all = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let end = match first {
            '{' | '}' | '[' | ']' | ',' | ':' => Some(1),
            '"' => {
                let mut is_escaped = false;
                let closing = rest.bytes().skip(1).position(|byte| {
                    let closes = byte == b'"' && !is_escaped;
                    is_escaped = byte == b'\\' && !is_escaped;
                    closes
                });
                closing.map(|at| at + 2)
            }
            _ => rest.find(|c: char| c.is_whitespace() || ",]}".contains(c)),
        };
        let (token, after) = rest.split_at(end.unwrap_or(rest.len()));
        all.push(token);
        rest = after.trim_start();
    }
    all
}

/// Indents and colours JSON.
fn json(text: &str) -> Markup {
    let tokens = tokens(text);
    let mut parts = Vec::new();
    let mut depth = 0_usize;
    let mut previous = "";
    for (at, &token) in tokens.iter().enumerate() {
        let has_opened = matches!(previous, "{" | "[");
        let closes = matches!(token, "}" | "]");
        depth = (depth + usize::from(has_opened)).saturating_sub(usize::from(closes));
        let space = match previous {
            _ if previous == "," || has_opened != closes => {
                format!("\n{}", "  ".repeat(depth.min(DEPTH_MAX)))
            }
            ":" => " ".to_owned(),
            _ => String::new(),
        };
        let class = match token {
            "{" | "}" | "[" | "]" | "," | ":" => None,
            _ if tokens.get(at + 1) == Some(&":") => Some("key"),
            _ if token.starts_with('"') => Some("string"),
            _ => Some("literal"),
        };
        parts.push((space, class, format::visible(token)));
        previous = token;
    }
    html! {
        @for (space, class, token) in parts {
            (space)
            @if let Some(class) = class { span class=(class) { (token) } } @else { (token) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what a browser shows of a value.
    fn shown(bytes: &[u8], notation: Notation, limit: usize) -> String {
        let markup = block(bytes, notation, limit).into_string();
        let texts = markup.split('<').filter_map(|part| Some(part.split_once('>')?.1));
        texts.collect::<String>().replace("&quot;", "\"")
    }

    #[test]
    fn json_is_indented_and_otherwise_unchanged() {
        let value = br#"{"z":12345678901234567890123,"z":[1.10,{}],"a":"\\\", {"}"#;
        let wanted = r#"{
  "z": 12345678901234567890123,
  "z": [
    1.10,
    {}
  ],
  "a": "\\\", {"
}"#;
        assert_eq!(shown(value, Notation::Auto, 100), wanted);
    }

    #[test]
    fn a_value_may_be_cut_anywhere_and_says_so() {
        let value = r#"{"é":["\"é", -1e3, null]}"#.as_bytes();
        for notation in [Notation::Json, Notation::Text, Notation::Hex] {
            for limit in 0..value.len() {
                assert!(shown(value, notation, limit).contains("These are the first"));
                assert!(line(value, notation, limit).ends_with('…'));
            }
        }
    }

    #[test]
    fn bytes_that_are_not_text_are_shown_in_hex() {
        assert_eq!(line(b"\xff\x00A", Notation::Auto, 9), "0xff0041");
        assert!(shown(b"\x00A", Notation::Auto, 9).starts_with("00000000  00 41  "));
        assert_eq!(shown(b"{oops", Notation::Json, 9), "The value is not JSON.{oops");
    }

    #[test]
    fn markup_is_escaped_in_every_notation() {
        for notation in [Notation::Json, Notation::Text, Notation::Hex] {
            assert!(!block(br#"["<b>"]"#, notation, 99).into_string().contains("<b>"));
        }
    }
}
