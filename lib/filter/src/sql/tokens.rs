//! Splits the text of a selector into tokens.

use super::value::Number;

const KEYWORDS: [&str; 11] =
    ["AND", "OR", "NOT", "IS", "NULL", "TRUE", "FALSE", "BETWEEN", "IN", "LIKE", "ESCAPE"];
/// Longer symbols come before their prefixes.
const SYMBOLS: [&str; 14] =
    ["<>", "<=", ">=", "=", "<", ">", "+", "-", "*", "/", "%", "(", ")", ","];

/// Reason why a text is not a selector.
#[derive(Debug, thiserror::Error)]
#[error("selector, column {column}: {message}")]
pub struct SelectorError {
    /// in characters, from 1
    column: usize,
    message: String,
}

impl SelectorError {
    pub(super) fn at(column: usize, message: impl Into<String>) -> Self {
        Self { column, message: message.into() }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token {
    /// A symbol, or a keyword in upper case.
    Fixed(&'static str),
    Name(String),
    Text(String),
    Number(Number),
    End,
}

/// Returns the tokens with their columns. The last one is [`Token::End`].
pub(super) fn split(mut text: &str) -> Result<Vec<(Token, usize)>, SelectorError> {
    let mut tokens = Vec::new();
    let mut column = 1;
    while let Some(first) = text.chars().next() {
        let mut rest = text.trim_start();
        if !first.is_whitespace() {
            let read = read(first, text).map_err(|why| SelectorError::at(column, why))?;
            tokens.push((read.0, column));
            rest = read.1;
        }
        column += text[..text.len() - rest.len()].chars().count();
        text = rest;
    }
    tokens.push((Token::End, column));
    Ok(tokens)
}

/// Reads the token that begins with the character `first`, and returns the text after it.
fn read(first: char, text: &str) -> Result<(Token, &str), &'static str> {
    let is_in_name = |c: char| c.is_alphanumeric() || matches!(c, '_' | '$' | '.');
    match first {
        '\'' => quoted(first, &text[1..]).map(|(text, rest)| (Token::Text(text), rest)),
        '"' => quoted(first, &text[1..]).map(|(name, rest)| (Token::Name(name), rest)),
        '0'..='9' | '.' => {
            let is_hex = text.starts_with("0x") || text.starts_with("0X");
            let is_sign = |at: usize, c| {
                !is_hex && matches!(c, '+' | '-') && text[..at].ends_with(['e', 'E'])
            };
            let end = text.char_indices().find(|(at, c)| !is_in_name(*c) && !is_sign(*at, *c));
            let (digits, rest) = text.split_at(end.map_or(text.len(), |(at, _)| at));
            let number = Number::literal(digits);
            Ok((Token::Number(number.ok_or("use a number such as 7, 0.5 or 1e3")?), rest))
        }
        _ if is_in_name(first) => {
            let (word, rest) = text.split_at(text.find(|c| !is_in_name(c)).unwrap_or(text.len()));
            let keyword = KEYWORDS.into_iter().find(|keyword| keyword.eq_ignore_ascii_case(word));
            Ok((keyword.map_or_else(|| Token::Name(word.to_owned()), Token::Fixed), rest))
        }
        _ => (SYMBOLS.into_iter())
            .find_map(|symbol| Some((Token::Fixed(symbol), text.strip_prefix(symbol)?)))
            .ok_or("unknown operator; use =, <>, AND, OR or NOT"),
    }
}

/// Reads up to the closing quote. Two quotes mean one.
fn quoted(quote: char, mut text: &str) -> Result<(String, &str), &'static str> {
    let mut content = String::new();
    loop {
        let (part, rest) = text.split_once(quote).ok_or("the closing quote is missing")?;
        content.push_str(part);
        let Some(rest) = rest.strip_prefix(quote) else { return Ok((content, rest)) };
        content.push(quote);
        text = rest;
    }
}
