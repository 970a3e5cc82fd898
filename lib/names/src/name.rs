//! Names of topics, subscriptions and snapshots, without their namespace. A name is any text in
//! which the reserved characters are written as `%XX`. No other character may be written that way,
//! so each text has exactly one name, and no name is a pattern or has a namespace.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Limit of a name with its escapes, in bytes.
pub const BYTES_MAX: usize = 255;

fn is_reserved(c: char) -> bool {
    matches!(c, '/' | '%' | '*' | '#' | '@') || c.is_control()
}

/// Returns true if a text is a name. It allocates only for escapes.
pub fn is_valid(name: &str) -> bool {
    (1..=BYTES_MAX).contains(&name.len())
        && (!name.contains(is_reserved) || encode(&decode(name)) == name)
}

/// Returns the name of a text. It is valid unless it is empty or too long.
pub fn encode(text: &str) -> Cow<'_, str> {
    if !text.contains(is_reserved) {
        return text.into();
    }
    let mut name = String::new();
    for c in text.chars() {
        if is_reserved(c) {
            for byte in c.encode_utf8(&mut [0; 4]).bytes() {
                let _ = write!(name, "%{byte:02X}");
            }
        } else {
            name.push(c);
        }
    }
    name.into()
}

/// Returns the text of a valid name.
pub fn decode(name: &str) -> Cow<'_, str> {
    let Some((first, rest)) = name.split_once('%') else { return name.into() };
    let mut text = Vec::from(first);
    for piece in rest.split('%') {
        let byte = piece.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        text.push(byte.unwrap_or(b'%'));
        text.extend(piece.bytes().skip(if byte.is_some() { 2 } else { 0 }));
    }
    String::from_utf8_lossy(&text).into_owned().into()
}

/// Returns the namespace of a full name; empty if it has none.
pub fn namespace(full_name: &str) -> &str {
    full_name.split_once('/').map_or("", |(namespace, _)| namespace)
}

/// Returns the text of a full name without its namespace.
pub fn short_text(full_name: &str) -> Cow<'_, str> {
    decode(full_name.split_once('/').map_or(full_name, |(_, name)| name))
}

/// Returns the beginning of a text that may be no name, with escapes, for an error message.
pub fn shown(text: &str) -> String {
    text.chars().take(60).flat_map(char::escape_default).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{covers, is_pattern};
    use proptest::prelude::*;

    const TEXT: &str = "([a./%*#@é\n\u{85}]|%25|%2A|%2a|%2E|%61|%C2){1,3}";

    #[test]
    fn only_reserved_characters_have_an_escape_and_each_has_one() {
        assert_eq!(encode("%DLQ%é /*#@\0\u{85}"), "%25DLQ%25é %2F%2A%23%40%00%C2%85");
        assert!(is_valid(&"x".repeat(255)));
        for bad in ["", "%", "%2", "%2f", "%41", "%2E", "%+A", "%C2", "%aé", &"é".repeat(128)] {
            assert!(!is_valid(bad), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn each_text_has_exactly_one_name(texts in prop::collection::vec(TEXT, 30)) {
            for text in &texts {
                let name = encode(text);
                prop_assert!(is_valid(&name) && decode(&name) == *text);
                let spells_it = |other: &&String| is_valid(other) && decode(other) == *text;
                prop_assert!(texts.iter().filter(spells_it).all(|other| *other == name));
            }
        }

        #[test]
        fn a_grant_for_a_name_covers_nothing_else(texts in prop::collection::vec(TEXT, 20)) {
            for text in &texts {
                let name = encode(text);
                prop_assert!(!is_pattern(&name) && !name.contains('/'));
                prop_assert_eq!(covers("a.#", &name), text == "a" || text.starts_with("a."));
                for other in &texts {
                    prop_assert_eq!(covers(&name, &encode(other)), text == other);
                    prop_assert!(!is_pattern(other) || !covers(&name, other));
                }
            }
        }
    }
}
