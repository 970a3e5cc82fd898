//! Regular expressions over names: the part of PCRE that RabbitMQ's policies use, on bytes.
//!
//! Replicas of the metadata match them, so every version must accept the same patterns and spend the
//! same [`Steps`]. No library promises that. A change here needs a feature level.

mod parse;
mod set;

use parse::Node;
use set::Set;

/// Limit of a pattern, in bytes.
pub const PATTERN_BYTES_MAX: usize = 1_024;
/// Cost of visiting a part of a pattern, beside one step for each position that it inspects.
const VISIT_STEPS: u32 = 4;

/// The work that searches may still do.
#[derive(Debug)]
pub struct Steps(pub u64);

/// A regular expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern(Node);

impl Pattern {
    /// Parses a pattern. The error names what is wrong or not supported.
    pub fn new(text: &str) -> Result<Self, String> {
        if text.len() > PATTERN_BYTES_MAX {
            return Err(format!("a pattern may have {PATTERN_BYTES_MAX} bytes"));
        }
        let invalid = |why| format!("the pattern '{}' {why}", crate::name::shown(text));
        parse::parse(text.as_bytes()).map(Self).map_err(invalid)
    }

    /// Returns whether any part of a name matches, or `None` if the steps run out. A text that is too
    /// long for a name never matches.
    pub fn search(&self, name: &str, steps: &mut Steps) -> Option<bool> {
        let Ok(end) = u8::try_from(name.len()) else { return Some(false) };
        let mut search = Search { text: name.as_bytes(), all: Set::up_to(end), steps };
        Some(!search.ends(&self.0, search.all)?.is_empty())
    }

    /// As [`Self::search`], for tools. A search that brokers would give up counts as no match.
    pub fn is_match(&self, name: &str) -> bool {
        self.search(name, &mut Steps::for_one_name()) == Some(true)
    }
}

impl Steps {
    /// The limit for matching all patterns of a namespace against one name.
    pub fn for_one_name() -> Self {
        Self(1_000_000)
    }

    fn spend(&mut self, count: u32) -> Option<()> {
        self.0 = self.0.checked_sub(count.into())?;
        Some(())
    }
}

/// Follows all ways through a pattern at once, as sets of positions, and so never backtracks.
struct Search<'a> {
    text: &'a [u8],
    /// The positions before each byte, and after the last.
    all: Set,
    steps: &'a mut Steps,
}

impl Search<'_> {
    /// Returns the positions at which a match ends that begins at one of `starts`.
    fn ends(&mut self, node: &Node, starts: Set) -> Option<Set> {
        self.steps.spend(VISIT_STEPS)?;
        let text = self.text;
        match node {
            Node::Byte(wanted) => self.consume(starts, |byte| byte == *wanted),
            Node::Class(bytes) => self.consume(starts, |byte| bytes.contains(byte)),
            Node::Start => Some(starts & Set::of(0)),
            Node::End => self.keep(starts, |at| at == text.len()),
            Node::LineEnd => self.keep(starts, |at| matches!(text[at..], [] | [b'\n'])),
            Node::Boundary => {
                let is_word = |byte: Option<&u8>| byte.is_some_and(parse::is_word);
                self.keep(starts, |at| is_word(text[..at].last()) != is_word(text.get(at)))
            }
            Node::Not(assertion) => Some(starts & !self.ends(assertion, starts)?),
            Node::Behind(inner) => Some(starts & self.ends(inner, self.all)?),
            Node::Ahead(inner) => starts.members().map(Set::of).try_fold(Set::EMPTY, |kept, at| {
                Some(if self.ends(inner, at)?.is_empty() { kept } else { kept | at })
            }),
            Node::Choice(options) => options
                .iter()
                .try_fold(Set::EMPTY, |ends, option| Some(ends | self.ends(option, starts)?)),
            Node::Sequence(parts) => self.follow(parts.iter(), starts),
            Node::Repeat { inner, min, max } => {
                let mut ends = self.follow((0..*min).map(|_| &**inner), starts)?;
                let mut newest = ends;
                for _ in *min..*max {
                    newest = self.ends(inner, newest)? & !ends;
                    if newest.is_empty() {
                        break;
                    }
                    ends = ends | newest;
                }
                Some(ends)
            }
        }
    }

    fn follow<'n>(&mut self, parts: impl Iterator<Item = &'n Node>, mut at: Set) -> Option<Set> {
        for part in parts {
            if at.is_empty() {
                break;
            }
            at = self.ends(part, at)?;
        }
        Some(at)
    }

    fn keep(&mut self, starts: Set, holds: impl Fn(usize) -> bool) -> Option<Set> {
        self.steps.spend(starts.len())?;
        Some(starts.members().filter(|at| holds(usize::from(*at))).collect())
    }

    fn consume(&mut self, starts: Set, accepts: impl Fn(u8) -> bool) -> Option<Set> {
        self.steps.spend(starts.len())?;
        let is_accepted = |at: &u8| self.text.get(usize::from(*at)).is_some_and(|b| accepts(*b));
        Some(starts.members().filter(is_accepted).map(|at| at + 1).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn patterns_match_as_in_pcre() {
        for (pattern, matching, other) in [
            (r"^(?!amq\.).*", "orders amqp a.amq.b", "amq.gen-1"),
            (r"^((?!dlq).)*$", "dl.q", "dlq a.dlq.b"),
            (r"(?<!\.dlq)$", "dlq a.dlq.b", "a.dlq"),
            (r"(?<=a)b(?=c)", "abc", "ab bc"),
            (r"^a|b$", "ax xb xb\n", "xa bx"),
            (r"\Aa.\z", "ab", "a\n ab\n"),
            (r"^(?:ab){2,3}?$", "abab ababab", "ab abababab"),
            (r"^\d{2}x{1,}y?$", "12x 12xxy", "1x 12y 12xyy"),
            (r"^[]a-c\d_-]+$", "]b7_-", "d ^"),
            (r"^[.][:_][[:]$", ".:[ ._:", "a:[ .:]"),
            (r"(?i)^q[^a]", "Qb qB", "qA qa"),
            (r"\bq\B", "a.qa", "aqa q"),
            (r"^(?<name>a*)*\x2e{b}é$", "aa.{b}é .{b}é", "ab{b}é"),
        ] {
            let parsed = Pattern::new(pattern).unwrap();
            assert!(matching.split(' ').all(|name| parsed.is_match(name)), "{pattern}");
            assert!(!other.split(' ').any(|name| parsed.is_match(name)), "{pattern}");
        }
        assert!(Pattern::new("").unwrap().is_match("a"));
        assert!(Pattern::new("^a{255}$").unwrap().is_match(&"a".repeat(255)));
    }

    #[test]
    fn what_is_malformed_or_not_supported_is_refused() {
        let all =
            r"* ^* a** a++ ( ) [a [b-a] \ (a)\1 \p{L} (?>a) a(?i) [[:alpha:]] a{2,1} {2} a{99999}";
        let posix = ["[:digit:]", "[[.a.]]", "[[=a=]]", "[+-[:alpha:]]"];
        let deep = "(".repeat(99) + &")".repeat(99);
        for pattern in all.split(' ').chain(posix).chain([&*deep, &*"a".repeat(1_025)]) {
            assert!(Pattern::new(pattern).is_err(), "{pattern}");
        }
    }

    #[test]
    fn the_steps_of_a_search_are_bounded_and_the_same_in_every_version() {
        let mut steps = Steps(1_000);
        assert_eq!(Pattern::new("^a.*").unwrap().search("abc", &mut steps), Some(true));
        assert_eq!(steps.0, 964);

        let costly = Pattern::new("(((){999}){999}){999}").unwrap();
        assert_eq!(costly.search("a", &mut steps), None);
    }

    proptest! {
        #[test]
        fn no_pattern_panics(pattern in r"[ab1,()\[\]{}?*+|^$\\<=!xé-]{0,12}", name in "[abé]{0,5}") {
            if let Ok(pattern) = Pattern::new(&pattern) {
                pattern.is_match(&name);
            }
        }
    }
}
