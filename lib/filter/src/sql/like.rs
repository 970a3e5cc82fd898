//! Patterns of LIKE. A pattern is an automaton whose states are the bits of one word (Shift-And),
//! so a text is read once, without backtracking.

use std::collections::BTreeMap;

/// Limit of the characters of a pattern, without `%` and escapes.
const CHARS_MAX: u32 = u128::BITS - 1;

/// A pattern. Bit `n` is the state in which `n` of its characters have matched.
#[derive(Debug, Default)]
pub(super) struct Like {
    /// states that a character advances
    literals: BTreeMap<char, u128>,
    /// states that any character advances (`_`)
    any: u128,
    /// states that any character keeps (`%`)
    loops: u128,
    end: u128,
}

impl Like {
    pub(super) fn new(pattern: &str, escape: Option<char>) -> Result<Self, String> {
        let mut like = Self { end: 1, ..Self::default() };
        let mut chars = pattern.chars();
        while let Some(next) = chars.next() {
            let states = match next {
                _ if Some(next) == escape => {
                    let escaped = chars.next().ok_or("the pattern ends with its escape")?;
                    like.literals.entry(escaped).or_default()
                }
                '%' => {
                    like.loops |= like.end;
                    continue;
                }
                '_' => &mut like.any,
                _ => like.literals.entry(next).or_default(),
            };
            *states |= like.end;
            let too_long = || format!("use a pattern of at most {CHARS_MAX} characters");
            like.end = like.end.checked_mul(2).ok_or_else(too_long)?;
        }
        Ok(like)
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        let step = |states: u128, next: char| {
            let advancing = self.any | self.literals.get(&next).unwrap_or(&0);
            Some((states & advancing) << 1 | states & self.loops).filter(|states| *states != 0)
        };
        text.chars().try_fold(1, step).is_some_and(|states| states & self.end != 0)
    }
}
