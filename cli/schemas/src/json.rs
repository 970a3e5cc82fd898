//! JSON whose numbers keep their text. `serde_json` rounds long decimals, and may change the last
//! bit of a double; its features against that would also change how brokers read JSON.

use anyhow::{Context as _, Result};
use regex::{Captures, Regex};
use serde::de::IgnoredAny;
use serde_json::{Number, Value};
use std::sync::LazyLock;

static STRING_OR_NUMBER: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#""(?:[^"\\]|\\.)*"|[-0-9][-+.eE0-9]*"#).expect("the pattern is valid")
});

pub(crate) struct Document {
    /// Each number in it is an index of `numbers`.
    pub(crate) root: Value,
    numbers: Vec<String>,
}

/// Returns the text of valid JSON on one line.
pub(crate) fn checked(bytes: &[u8]) -> Result<String> {
    let text = crate::text::decode(bytes)?;
    serde_json::from_str::<IgnoredAny>(&text).context("it is not JSON")?;
    Ok(text.replace(['\r', '\n'], ""))
}

impl Document {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self> {
        let text = checked(bytes)?;
        let mut numbers = Vec::new();
        let indexed = STRING_OR_NUMBER.replace_all(&text, |token: &Captures<'_>| {
            let token = token[0].to_owned();
            if token.starts_with('"') {
                return token;
            }
            numbers.push(token);
            (numbers.len() - 1).to_string()
        });

        Ok(Self { root: serde_json::from_str(&indexed)?, numbers })
    }

    /// Returns the text of a number in `root`.
    pub(crate) fn number(&self, index: &Number) -> &str {
        &self.numbers[index.as_u64().expect("all numbers are indexes") as usize]
    }

    /// Converts each number to an integer, or to the nearest double. An integer beyond 64 bits
    /// becomes a string, which an integer field refuses instead of saturating.
    pub(crate) fn into_value(mut self) -> Result<Value> {
        let mut root = self.root.take();
        let mut pending = vec![&mut root];
        while let Some(value) = pending.pop() {
            match value {
                Value::Number(index) => *value = nearest(self.number(index))?,
                Value::Array(items) => pending.extend(items),
                Value::Object(fields) => pending.extend(fields.values_mut()),
                _ => {}
            }
        }
        Ok(root)
    }
}

fn nearest(text: &str) -> Result<Value> {
    let whole = text.strip_suffix(".0").filter(|whole| *whole != "-0").unwrap_or(text);
    if let Some(integer) = whole.parse().ok().and_then(Number::from_i128) {
        return Ok(Value::Number(integer));
    }

    let number = text.parse().ok().and_then(Number::from_f64);
    let number = number.with_context(|| format!("the number {text} is out of range"))?;
    Ok(if whole.contains(['.', 'e', 'E']) { Value::Number(number) } else { whole.into() })
}
