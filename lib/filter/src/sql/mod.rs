//! SQL-92 selectors: conditions over the properties of a message, as RocketMQ and JMS have them.
//!
//! The logic has three values. A missing property, unlike types, an overflow and a division by zero
//! give UNKNOWN, and only TRUE selects a message. Properties are text. A property counts as a
//! number or a truth value only where the other operand is one. As in JMS, a property that has a type
//! gives FALSE when it is compared with another type. Evaluation does not allocate.

mod like;
mod parser;
#[cfg(test)]
mod tests;
mod tokens;
mod tree;
mod value;

pub use tokens::SelectorError;
pub use value::{Number, Value};

/// Longest selector, in bytes.
pub const SELECTOR_BYTES_MAX: usize = 8 << 10;

/// A parsed selector.
#[derive(Debug)]
pub struct Selector {
    root: tree::Node,
    nodes: usize,
}

impl Selector {
    /// Parses a selector. Fails if it is malformed, too long or nested too deeply.
    pub fn parse(text: &str) -> Result<Self, SelectorError> {
        if text.len() > SELECTOR_BYTES_MAX {
            return Err(SelectorError::at(1, format!("use at most {SELECTOR_BYTES_MAX} bytes")));
        }
        let (root, nodes) = parser::parse(tokens::split(text)?)?;
        Ok(Self { root, nodes })
    }

    /// Returns the names of the properties that a selector reads; none if it is malformed.
    pub fn properties(text: &str) -> impl Iterator<Item = String> {
        tokens::split(text).into_iter().flatten().filter_map(|(token, _)| match token {
            tokens::Token::Name(name) => Some(name),
            _ => None,
        })
    }

    /// Number of nodes. Evaluating one takes at most time linear in the size of the properties.
    pub fn nodes(&self) -> usize {
        self.nodes
    }

    /// Evaluates the selector with the properties of a message; `None` is UNKNOWN.
    pub fn evaluate<'a>(&'a self, property: &impl Fn(&str) -> Value<'a>) -> Option<bool> {
        self.root.value(property).truth()
    }
}
