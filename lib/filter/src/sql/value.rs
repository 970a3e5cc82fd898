//! Values of selectors, with their comparison and arithmetic.

use std::cmp::Ordering;

/// Longest text that is read as a number, in bytes.
const NUMBER_BYTES_MAX: usize = 64;

/// A numeric value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    /// A whole number.
    Exact(i64),
    /// A finite floating-point number.
    Approximate(f64),
}

/// The value of a property or of an expression.
#[derive(Clone, Copy, Debug)]
pub enum Value<'a> {
    /// A missing value, or UNKNOWN.
    Null,
    /// TRUE or FALSE.
    Truth(bool),
    /// A number.
    Number(Number),
    /// Text that is never converted, such as a literal.
    Text(&'a [u8]),
    /// Text that takes the type of the other operand, such as the value of a header.
    Untyped(&'a [u8]),
    /// A message id. It is untyped, and also equals the text that JMS shows for it.
    Id(&'a [u8]),
}

/// An arithmetic operator.
#[derive(Clone, Copy, Debug)]
pub(super) enum Operator {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

impl Number {
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(Some(text).filter(|t| t.len() <= NUMBER_BYTES_MAX)?).ok()?;
        text.parse().ok().map(Self::Exact).or_else(|| Self::finite(text.parse().ok()?))
    }

    /// Parses a literal of Java, such as `7L`, `0x7` or `7f`. A leading zero does not mean octal.
    pub(super) fn literal(text: &str) -> Option<Self> {
        let text = text.to_ascii_lowercase();
        let long = text.strip_suffix('l');
        if let Some(digits) = long.unwrap_or(&text).strip_prefix("0x") {
            i64::from_str_radix(digits, 16).ok().map(Self::Exact)
        } else if let Some(digits) = long {
            digits.parse().ok().map(Self::Exact)
        } else if let Some(digits) = text.strip_suffix(['f', 'd']) {
            Self::finite(digits.parse().ok()?)
        } else {
            Self::parse(text.as_bytes())
        }
    }

    fn finite(value: f64) -> Option<Self> {
        value.is_finite().then_some(Self::Approximate(value))
    }

    fn rounded(self) -> f64 {
        match self {
            Self::Exact(value) => value as f64,
            Self::Approximate(value) => value,
        }
    }

    fn compare(self, other: Self) -> Option<Ordering> {
        // Whole numbers above 2^53 can be rounded to the same value.
        let whole = |number| match number {
            Self::Exact(value) => i128::from(value),
            Self::Approximate(value) => value as i128,
        };
        let order = self.rounded().partial_cmp(&other.rounded())?;
        Some(order.then_with(|| whole(self).cmp(&whole(other))))
    }

    /// Returns `None` for an overflow or a division by zero. A quotient of whole numbers is whole.
    pub(super) fn apply(self, operator: Operator, other: Self) -> Option<Self> {
        if let (Self::Exact(left), Self::Exact(right)) = (self, other) {
            let result = match operator {
                Operator::Add => left.checked_add(right),
                Operator::Subtract => left.checked_sub(right),
                Operator::Multiply => left.checked_mul(right),
                Operator::Divide => left.checked_div(right),
                Operator::Remainder => left.checked_rem(right),
            };
            return result.map(Self::Exact);
        }
        let left = self.rounded();
        let right = other.rounded();
        Self::finite(match operator {
            Operator::Add => left + right,
            Operator::Subtract => left - right,
            Operator::Multiply => left * right,
            Operator::Divide => left / right,
            Operator::Remainder => left % right,
        })
    }
}

impl<'a> Value<'a> {
    pub(crate) fn truth(self) -> Option<bool> {
        match self {
            Self::Truth(truth) => Some(truth),
            Self::Untyped(text) | Self::Id(text) if text.eq_ignore_ascii_case(b"true") => {
                Some(true)
            }
            Self::Untyped(text) | Self::Id(text) if text.eq_ignore_ascii_case(b"false") => {
                Some(false)
            }
            _ => None,
        }
    }

    pub(crate) fn number(self) -> Option<Number> {
        match self {
            Self::Number(number) => Some(number),
            Self::Untyped(text) | Self::Id(text) => Number::parse(text),
            _ => None,
        }
    }

    pub(super) fn text(self) -> Option<&'a [u8]> {
        match self {
            Self::Text(text) | Self::Untyped(text) | Self::Id(text) => Some(text),
            _ => None,
        }
    }

    pub(super) fn is_typed(self) -> bool {
        matches!(self, Self::Truth(_) | Self::Number(_) | Self::Text(_))
    }

    /// Returns `None` for a missing value or unlike types. Texts are compared by their bytes.
    pub(super) fn compare(self, other: Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Id(id), Self::Text(text)) | (Self::Text(text), Self::Id(id))
                if shows_id(text, id) =>
            {
                Some(Ordering::Equal)
            }
            (Self::Number(_), _) | (_, Self::Number(_)) => self.number()?.compare(other.number()?),
            (Self::Truth(_), _) | (_, Self::Truth(_)) => Some(self.truth()?.cmp(&other.truth()?)),
            _ => Some(self.text()?.cmp(other.text()?)),
        }
    }
}

/// Returns true if JMS shows an id of AMQP 1.0 as this text, whose prefix names the id's type.
fn shows_id(text: &[u8], id: &[u8]) -> bool {
    let Some(typed) = text.strip_prefix(b"ID:AMQP_") else { return false };
    if let Some(hex) = typed.strip_prefix(b"BINARY:") {
        let digits =
            id.iter().flat_map(|byte| [byte >> 4, byte & 15]).map(|digit| Some(digit.into()));
        return hex.iter().map(|digit| char::from(*digit).to_digit(16)).eq(digits);
    }
    matches!(typed.strip_suffix(id), Some(b"UUID:" | b"ULONG:" | b"STRING:" | b"NO_PREFIX:"))
}
