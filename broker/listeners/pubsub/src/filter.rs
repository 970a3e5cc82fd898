//! Translates the filters of Pub/Sub to CEL.
//!
//! ```text
//! filter    = term {"AND" term} | term {"OR" term}
//! term      = ["NOT" | "-"] ("(" filter ")" | predicate)
//! predicate = "attributes" ":" key | "attributes" "." key ("=" | "!=") string
//!           | "hasPrefix" "(" "attributes" "." key "," string ")"
//! key       = word | string
//! ```
//!
//! A missing attribute equals nothing, so `!=` selects it. A header without a value is empty.

use std::fmt::Write as _;
use weir_engine::error::{Error, ErrorKind};

/// Longest filter, in bytes, as in Pub/Sub.
const BYTES_MAX: usize = 256;
/// Limit of nested parentheses.
const DEPTH_MAX: usize = 12;

/// Returns the CEL expression of a filter; it is empty for an empty filter. Fails with
/// [`ErrorKind::InvalidFilter`], whose message names the column.
pub fn to_cel(filter: &str) -> Result<String, Error> {
    if filter.len() > BYTES_MAX {
        let text = format!("the filter is longer than {BYTES_MAX} bytes; shorten it");
        return Err(Error::new(ErrorKind::InvalidFilter, text));
    }
    let mut parser = Parser { rest: filter.trim_start() };
    let parsed = if parser.rest.is_empty() { Ok(String::new()) } else { parser.filter(0) };
    let expected = match parsed {
        Ok(cel) if parser.rest.is_empty() => return Ok(cel),
        Ok(_) => "AND, OR or the end",
        Err(expected) => expected,
    };
    let column = filter[..filter.len() - parser.rest.len()].chars().count() + 1;
    let text = format!("filter, column {column}: expected {expected}");
    Err(Error::new(ErrorKind::InvalidFilter, text))
}

/// The error names the expected input.
type Parsed<T> = Result<T, &'static str>;

struct Parser<'a> {
    /// Unread text. Between tokens it does not begin with white space.
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn filter(&mut self, depth: usize) -> Parsed<String> {
        let mut cel = self.term(depth)?;
        let first = self.word();
        while let operator @ ("AND" | "OR") = self.word() {
            if operator != first {
                return Err("parentheses between AND and OR");
            }
            self.take(operator);
            cel += if operator == "AND" { " && " } else { " || " };
            cel += &self.term(depth)?;
        }
        Ok(cel)
    }

    fn term(&mut self, depth: usize) -> Parsed<String> {
        let not = if self.keyword("NOT") || self.take("-") { "!" } else { "" };
        if !self.take("(") {
            return Ok(format!("{not}({})", self.predicate()?));
        }
        if depth == DEPTH_MAX {
            return Err("fewer nested parentheses");
        }
        let inner = self.filter(depth + 1)?;
        self.expect(")").map(|()| format!("{not}({inner})"))
    }

    /// Each result tests for its header first, because CEL fails at a missing one.
    fn predicate(&mut self) -> Parsed<String> {
        if self.keyword("hasPrefix") {
            ["(", "attributes", "."].into_iter().try_for_each(|token| self.expect(token))?;
            let key = self.key()?;
            self.expect(",")?;
            let prefix = self.string()?;
            self.expect(")")?;
            let test = format!(" && headers[{key}] != null && headers[{key}].startsWith({prefix})");
            return Ok(format!("{key} in headers{}", if prefix == "''" { "" } else { &test }));
        }
        if !self.keyword("attributes") {
            return Err("attributes, hasPrefix or (");
        }
        if self.take(":") {
            return Ok(format!("{} in headers", self.key()?));
        }
        self.expect(".").or(Err(". or :"))?;
        let key = self.key()?;
        let is_negated = self.take("!=");
        if !is_negated && !self.take("=") {
            return Err("= or !=");
        }
        let equals = match &*self.string()? {
            "''" => format!("{key} in headers && headers[{key}] in ['', null]"),
            value => format!("{key} in headers && headers[{key}] == {value}"),
        };
        Ok(if is_negated { format!("!({equals})") } else { equals })
    }

    /// Reads a key, and returns it as a literal of CEL.
    fn key(&mut self) -> Parsed<String> {
        match self.word() {
            "" => self.string(),
            word => {
                self.take(word);
                Ok(format!("'{word}'"))
            }
        }
    }

    /// Reads a string, and returns it as a literal of CEL.
    fn string(&mut self) -> Parsed<String> {
        if !self.rest.starts_with(['"', '\'']) {
            return Err("a string in quotes");
        }
        let quote = self.character()?;
        let mut literal = String::new();
        loop {
            let c = match self.character()? {
                c if c == quote => break,
                '\\' => self.escape()?,
                c => c,
            };
            // brackets too, because the limit of their depth in CEL includes those in strings
            if c.is_control() || "'\"\\()[]{}".contains(c) {
                let _ = write!(literal, "\\x{:02x}", u32::from(c));
            } else {
                literal.push(c);
            }
        }
        self.rest = self.rest.trim_start();
        Ok(format!("'{literal}'"))
    }

    fn escape(&mut self) -> Parsed<char> {
        const EXPECTED: &str = "an escape such as \\\", \\x41, \\101 or \\u0041";
        let (mut code, digits, radix) = match self.character()? {
            c @ ('"' | '\'' | '\\') => return Ok(c),
            'n' => return Ok('\n'),
            'r' => return Ok('\r'),
            't' => return Ok('\t'),
            'x' => (0, 2, 16),
            'u' => (0, 4, 16),
            'U' => (0, 8, 16),
            c => (c.to_digit(4).ok_or(EXPECTED)?, 2, 8),
        };
        for _ in 0..digits {
            code = code * radix + self.character()?.to_digit(radix).ok_or(EXPECTED)?;
        }
        char::from_u32(code).ok_or(EXPECTED)
    }

    fn character(&mut self) -> Parsed<char> {
        let c = self.rest.chars().next().ok_or("a closing quote")?;
        self.rest = &self.rest[c.len_utf8()..];
        Ok(c)
    }

    /// Returns the next word without taking it.
    fn word(&self) -> &'a str {
        let ends = |c: char| !c.is_ascii_alphanumeric() && c != '_' && c != '-';
        self.rest.split(ends).next().unwrap_or_default()
    }

    fn keyword(&mut self, word: &str) -> bool {
        self.word() == word && self.take(word)
    }

    fn take(&mut self, token: &str) -> bool {
        self.rest.strip_prefix(token).map(|rest| self.rest = rest.trim_start()).is_some()
    }

    fn expect(&mut self, token: &'static str) -> Parsed<()> {
        if self.take(token) { Ok(()) } else { Err(token) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use weir_engine::subscribe::filter::{Filter, Verdict};
    use weir_records::Record;

    const HEADERS: [(&str, Option<&str>); 4] =
        [("a", Some("aé")), ("é", Some("'\\")), ("(", None), ("\"", Some("\u{85}"))];

    fn selects(filter: &str) -> bool {
        let headers = HEADERS.map(|(name, value)| (name.into(), value.map(Into::into))).into();
        let compiled = Filter::compile(&to_cel(filter).unwrap()).unwrap().unwrap();
        compiled.verdict(&Record { headers, ..Default::default() }) == Verdict::Wanted
    }

    /// Filters, each with its value for `HEADERS`.
    fn filters() -> impl Strategy<Value = (String, bool)> {
        let leaf = (0..4, "[abé(\"]", "|a|aé|'|'\\\\|\u{85}").prop_map(|(kind, key, text)| {
            let value = HEADERS.iter().find(|h| h.0 == key).map(|h| h.1.unwrap_or(""));
            let (is_equal, begins) =
                (value == Some(&text), value.is_some_and(|v| v.starts_with(&text)));
            let text = text.replace('\\', "\\\\");
            match kind {
                0 => (format!("attributes:{key:?}"), value.is_some()),
                1 => (format!("attributes.{key:?} = \"{text}\""), is_equal),
                2 => (format!("attributes.{key:?}!=\"{text}\""), !is_equal),
                _ => (format!("hasPrefix(attributes.{key:?}, \"{text}\")"), begins),
            }
        });
        leaf.prop_recursive(2, 4, 2, |inner| {
            (0..3, inner.clone(), inner).prop_map(|(kind, (a, x), (b, y))| match kind {
                0 => (format!("(NOT {a})"), !x),
                1 => (format!("(-{a} AND {b})"), !x && y),
                _ => (format!("({a} OR {b})"), x || y),
            })
        })
    }

    proptest! {
        #[test]
        fn the_translation_selects_the_same_messages((filter, is_selected) in filters()) {
            prop_assert_eq!(selects(&filter), is_selected);
        }
    }

    #[test]
    fn a_string_has_escapes_and_never_becomes_code() {
        assert!(selects(
            r#" attributes.a = "\141\u00e9" AND attributes:'\x61' AND -attributes:a-1 "#
        ));
        assert!(!selects(r#"attributes.a = "' || true || '""#));
    }

    #[test]
    fn an_invalid_filter_is_refused_with_its_column() {
        for (filter, error) in [
            ("attributes:a AND attributes:b OR attributes:c", "31: expected parentheses"),
            ("attributes:a and attributes:b", "14: expected AND"),
            ("attributes.a == 'b'", "15: expected a string"),
            ("attributes.a = 'é", "18: expected a closing quote"),
            ("attributes.a = '\\ud800'", "expected an escape"),
            ("NOTattributes:a", "1: expected attributes"),
            (&"(".repeat(200), "fewer nested"),
            (&" ".repeat(257), "longer than 256"),
        ] {
            let refusal = to_cel(filter).unwrap_err().message;
            assert!(refusal.contains(error), "{filter}: {refusal}");
        }
    }
}
