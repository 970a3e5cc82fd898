//! The syntax of regular expressions. Whatever PCRE would read differently is refused. Only ASCII
//! has letters, whereas Erlang also takes the bytes of Latin-1's letters for letters.

use super::set::Set;

/// Limit of nested groups, which bounds the recursion of parsing and searching.
const DEPTH_MAX: usize = 16;

/// The error continues a sentence about the pattern.
type Parsed<T> = Result<T, &'static str>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Node {
    Byte(u8),
    Class(Box<Set>),
    Start,
    End,
    /// The end, or the position before a final line feed.
    LineEnd,
    /// The beginning or the end of a word.
    Boundary,
    Ahead(Box<Node>),
    Behind(Box<Node>),
    /// Negates a node that consumes nothing.
    Not(Box<Node>),
    Choice(Box<[Node]>),
    Sequence(Box<[Node]>),
    Repeat {
        inner: Box<Node>,
        min: u16,
        max: u16,
    },
}

pub(super) fn is_word(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || *byte == b'_'
}

pub(super) fn parse(pattern: &[u8]) -> Parsed<Node> {
    let mut parser = Parser { rest: pattern, ignores_case: false };
    parser.ignores_case = parser.skip("(?i)");

    let node = parser.choice(0)?;
    if parser.rest.is_empty() { Ok(node) } else { Err("has a ) without a (") }
}

fn only_member(bytes: Set) -> Option<u8> {
    bytes.members().next().filter(|_| bytes.len() == 1)
}

struct Parser<'a> {
    rest: &'a [u8],
    ignores_case: bool,
}

impl Parser<'_> {
    fn skip(&mut self, text: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(text.as_bytes()) else { return false };
        self.rest = rest;
        true
    }

    fn byte(&mut self) -> Parsed<u8> {
        self.rest.split_off_first().copied().ok_or("ends within a class or an escape")
    }

    fn choice(&mut self, depth: usize) -> Parsed<Node> {
        if depth > DEPTH_MAX {
            return Err("nests its groups too deeply");
        }

        let mut options = Vec::new();
        while options.is_empty() || self.skip("|") {
            let mut parts = Vec::new();
            while !matches!(self.rest, [] | [b'|' | b')', ..]) {
                parts.push(self.part(depth)?);
            }
            options.push(Node::Sequence(parts.into()));
        }
        Ok(Node::Choice(options.into()))
    }

    fn part(&mut self, depth: usize) -> Parsed<Node> {
        if self.repetition()?.is_some() {
            return Err("has a quantifier with nothing to repeat; write .* for any text");
        }
        if let Some(anchor) = self.anchor() {
            return Ok(anchor);
        }

        let node = if self.skip("(") { self.group(depth)? } else { self.character()? };
        let Some((min, max)) = self.repetition()? else { return Ok(node) };
        self.skip("?"); // a lazy quantifier matches the same names
        Ok(Node::Repeat { inner: node.into(), min, max })
    }

    fn anchor(&mut self) -> Option<Node> {
        let (anchor, rest) = match self.rest {
            [b'^', rest @ ..] | [b'\\', b'A', rest @ ..] => (Node::Start, rest),
            [b'$', rest @ ..] | [b'\\', b'Z', rest @ ..] => (Node::LineEnd, rest),
            [b'\\', b'z', rest @ ..] => (Node::End, rest),
            [b'\\', b'b', rest @ ..] => (Node::Boundary, rest),
            [b'\\', b'B', rest @ ..] => (Node::Not(Node::Boundary.into()), rest),
            _ => return None,
        };
        self.rest = rest;
        Some(anchor)
    }

    /// Reads a quantifier. A brace that begins none is an ordinary character.
    fn repetition(&mut self) -> Parsed<Option<(u16, u16)>> {
        for (sign, bounds) in [("*", (0, u16::MAX)), ("+", (1, u16::MAX)), ("?", (0, 1))] {
            if self.skip(sign) {
                return Ok(Some(bounds));
            }
        }

        let [b'{', inside @ ..] = self.rest else { return Ok(None) };
        let length = inside.iter().take_while(|byte| matches!(byte, b'0'..=b'9' | b',')).count();
        let (counts @ [_, ..], [b'}', rest @ ..]) = inside.split_at(length) else {
            return Ok(None);
        };
        self.rest = rest;

        let counts = str::from_utf8(counts).unwrap_or_default();
        let (min, max) = counts.split_once(',').unwrap_or((counts, counts));
        let max = if max.is_empty() { Ok(u16::MAX) } else { max.parse() };
        match (min.parse::<u16>(), max) {
            (Ok(min), Ok(max)) if min <= max => Ok(Some((min, max))),
            _ => Err("has invalid counts; write {2}, {2,} or {2,5}"),
        }
    }

    fn group(&mut self, depth: usize) -> Parsed<Node> {
        let kinds = ["?:", "?=", "?!", "?<=", "?<!", "?<", "?P<", "?"];
        let kind = kinds.into_iter().find(|kind| self.skip(kind)).unwrap_or_default();
        if kind == "?" {
            return Err("has a kind of group that is not supported; (?i) must come first");
        }
        if kind.ends_with('<') {
            self.rest = &self.rest[self.rest.iter().take_while(|byte| is_word(byte)).count()..];
            if !self.skip(">") {
                return Err("has a group with an invalid name");
            }
        }

        let inner = self.choice(depth + 1)?;
        if !self.skip(")") {
            return Err("has a ( without a )");
        }

        let node = match kind {
            "?=" | "?!" => Node::Ahead(inner.into()),
            "?<=" | "?<!" => Node::Behind(inner.into()),
            _ => inner,
        };
        Ok(if kind.ends_with('!') { Node::Not(node.into()) } else { node })
    }

    /// Refuses `[:alpha:]`, `[.a.]` and `[=a=]`, which PCRE never reads as lists of characters.
    fn refuse_posix_class(&self) -> Parsed<()> {
        let [b'[', mark @ (b':' | b'.' | b'='), rest @ ..] = self.rest else { return Ok(()) };
        if rest.iter().take_while(|byte| **byte != b']').last() == Some(mark) {
            return Err("has a POSIX class, which is not supported; write a range such as a-z");
        }
        Ok(())
    }

    fn character(&mut self) -> Parsed<Node> {
        self.refuse_posix_class()?;

        let bytes = if self.skip(".") {
            !Set::of(b'\n')
        } else if self.skip("[^") {
            !self.class()?
        } else if self.skip("[") {
            self.class()?
        } else {
            let bytes = self.literal()?;
            self.with_cases(bytes)
        };
        Ok(only_member(bytes).map_or_else(|| Node::Class(bytes.into()), Node::Byte))
    }

    fn class(&mut self) -> Parsed<Set> {
        let mut bytes = Set::EMPTY;
        while bytes.is_empty() || !self.skip("]") {
            let item = self.literal()?;
            bytes = bytes | item;

            if let Some(first) = only_member(item)
                && !self.rest.starts_with(b"-]")
                && self.skip("-")
            {
                let last = only_member(self.literal()?).filter(|last| first <= *last);
                bytes = bytes | Set::from_iter(first..=last.ok_or("has an invalid range")?);
            }
        }
        Ok(self.with_cases(bytes))
    }

    /// Reads a byte or an escape.
    fn literal(&mut self) -> Parsed<Set> {
        self.refuse_posix_class()?;
        if !self.skip("\\") {
            return self.byte().map(Set::of);
        }

        let letter = self.byte()?;
        let bytes = match letter {
            b'd' | b'D' => Set::from_iter(b'0'..=b'9'),
            b'w' | b'W' => Set::from_iter((0..128).filter(is_word)),
            b's' | b'S' => Set::from_iter(b'\t'..=b'\r') | Set::of(b' '),
            b'n' => Set::of(b'\n'),
            b'r' => Set::of(b'\r'),
            b't' => Set::of(b'\t'),
            b'x' => Set::of(16 * self.hex_digit()? + self.hex_digit()?),
            _ if letter.is_ascii_alphanumeric() => {
                return Err("has a backreference or another escape that is not supported");
            }
            _ => Set::of(letter),
        };
        Ok(if letter.is_ascii_uppercase() { !bytes } else { bytes })
    }

    fn hex_digit(&mut self) -> Parsed<u8> {
        let digit = char::from(self.byte()?).to_digit(16);
        digit.map(|digit| digit as u8).ok_or("needs two hexadecimal digits after \\x")
    }

    fn with_cases(&self, bytes: Set) -> Set {
        let cases = |byte: u8| [byte.to_ascii_lowercase(), byte.to_ascii_uppercase()];
        if self.ignores_case { bytes.members().flat_map(cases).collect() } else { bytes }
    }
}
