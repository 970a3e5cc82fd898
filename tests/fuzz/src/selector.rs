//! The fuzz target for SQL-92 selectors.

use weir_filter::sql::{Selector, Value};

/// Parses the first line, and evaluates it with the other lines as properties. Its negation must
/// have the opposite result.
pub fn selector(data: &[u8]) {
    let lines: Vec<&[u8]> = data.split(|byte| *byte == b'\n').collect();
    let text = String::from_utf8_lossy(lines[0]);
    let evaluate = |text: &str| {
        let selector = Selector::parse(text).ok()?;
        let line = |name: &str| lines.get(name.len()).copied();
        Some(selector.evaluate(&|name| line(name).map_or(Value::Null, Value::Untyped)))
    };
    if let (Some(truth), Some(negated)) = (evaluate(&text), evaluate(&format!("NOT ({text})"))) {
        assert_eq!(negated, truth.map(|truth| !truth), "{text}");
    }
}
