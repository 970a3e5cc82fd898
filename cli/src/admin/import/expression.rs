//! Finds names that the regular expression of a permission certainly matches.

use std::iter::Peekable;
use std::str::Chars;
use weir_proto::names;
use weir_proto::policy::Pattern;

/// Limit of the alternatives of an expression, after its groups are multiplied out.
const BRANCHES_MAX: usize = 256;

/// A set of RabbitMQ's names. These contain no line breaks, so `.*` matches any part of them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Names {
    StartingWith(String),
    Exactly(String),
}

impl Names {
    pub(super) const ALL: Self = Self::StartingWith(String::new());

    /// Returns a name or a pattern for a grant, which matches none but these names.
    pub(super) fn in_grant(&self) -> Option<String> {
        let text = match self {
            Self::Exactly(name) => names::encode(name).into_owned(),
            Self::StartingWith(prefix) => match prefix.chars().next_back() {
                None => "#".to_owned(),
                // `a.#` would also match `a`
                Some('.') => format!("{}*.#", names::encode(prefix)),
                Some(last) if last.is_alphanumeric() => format!("{}.#", names::encode(prefix)),
                Some(_) => return None,
            },
        };
        names::is_object_or_pattern(&text).then_some(text)
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Token {
    Start,
    End,
    Literal(char),
    AnyCharacter,
    AnyText,
}

/// The regular expression of a permission. RabbitMQ searches it in a name.
#[derive(Default)]
pub(super) struct Expression {
    pattern: Option<Pattern>,
    /// Sets of names that it matches.
    pub(super) matched: Vec<Names>,
    /// Whether grants for those sets cover every name that it matches.
    pub(super) is_exact: bool,
}

impl Expression {
    /// An expression that Weir cannot read matches nothing.
    pub(super) fn new(text: &str) -> Self {
        // In a permission, the empty expression allows nothing.
        if ["", "^$"].contains(&text) {
            return Self { is_exact: true, ..Self::default() };
        }
        let Ok(pattern) = Pattern::new(text) else {
            return Self::default();
        };

        let branches = alternatives(&mut text.chars().peekable()).unwrap_or_default();
        let matched = Vec::from_iter(branches.iter().filter_map(|branch| names_of(branch)));
        let is_exact = matched.contains(&Names::ALL)
            || !branches.is_empty() && branches.iter().all(|branch| has_exact_grant(branch));
        Self { pattern: Some(pattern), matched, is_exact }
    }

    pub(super) fn is_unreadable(&self) -> bool {
        self.pattern.is_none() && !self.is_exact
    }

    /// Returns true only if it matches all of these names.
    pub(super) fn covers(&self, names: &Names) -> bool {
        let (Names::StartingWith(text) | Names::Exactly(text)) = names;
        let is_prefix =
            |set: &Names| matches!(set, Names::StartingWith(prefix) if text.starts_with(prefix));
        let is_one_name = matches!(names, Names::Exactly(_));

        self.matched.iter().any(is_prefix)
            || is_one_name && self.pattern.as_ref().is_some_and(|pattern| pattern.is_match(text))
    }
}

/// Multiplies out a valid expression up to the end of its group. Returns `None` if it has other
/// syntax than groups, alternatives and [`Token`]s.
fn alternatives(rest: &mut Peekable<Chars<'_>>) -> Option<Vec<Vec<Token>>> {
    let mut finished = Vec::new();
    let mut open = vec![Vec::new()];
    while let Some(next) = rest.next().filter(|next| *next != ')') {
        let endings = match next {
            '|' => {
                finished.extend(std::mem::replace(&mut open, vec![Vec::new()]));
                continue;
            }
            '(' => {
                if rest.next_if_eq(&'?').is_some() {
                    rest.next_if_eq(&':')?;
                }
                alternatives(rest)?
            }
            other => vec![vec![token(other, rest)?]],
        };
        if finished.len() + open.len() * endings.len() > BRANCHES_MAX {
            return None;
        }

        let pairs = open.iter().flat_map(|start| endings.iter().map(move |end| (start, end)));
        open = pairs.map(|(start, end)| [&start[..], &end[..]].concat()).collect();
    }

    finished.extend(open);
    Some(finished)
}

fn token(first: char, rest: &mut Peekable<Chars<'_>>) -> Option<Token> {
    match first {
        '^' => Some(Token::Start),
        '$' => Some(Token::End),
        '.' => Some(rest.next_if_eq(&'*').map_or(Token::AnyCharacter, |_| Token::AnyText)),
        '\\' => rest.next_if(char::is_ascii_punctuation).map(Token::Literal),
        '*' | '+' | '?' | '[' | '{' => None,
        literal => Some(Token::Literal(literal)),
    }
}

/// Returns names that one alternative matches.
fn names_of(branch: &[Token]) -> Option<Names> {
    let text = |tokens: &[Token]| -> Option<String> {
        let character = |token: &Token| match token {
            Token::Literal(literal) => Some(*literal),
            Token::AnyCharacter => Some('.'),
            _ => None,
        };
        tokens.iter().map(character).collect()
    };

    match branch.strip_prefix(&[Token::Start]).unwrap_or(branch) {
        [prefix @ .., Token::AnyText, Token::End] | [prefix @ .., Token::AnyText] => {
            text(prefix).map(Names::StartingWith)
        }
        [name @ .., Token::End] => text(name).map(Names::Exactly),
        prefix => text(prefix).map(Names::StartingWith),
    }
}

fn has_exact_grant(branch: &[Token]) -> bool {
    let Some(names) = names_of(branch) else { return false };
    let ends_in_word = matches!(&names, Names::StartingWith(prefix) if !prefix.ends_with('.'));

    branch.starts_with(&[Token::Start])
        && !branch.contains(&Token::AnyCharacter)
        && !ends_in_word
        && names.in_grant().is_some()
}
