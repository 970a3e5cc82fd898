//! Finds the line of a field in the text of a manifest.

pub(super) fn line_with(text: &str, field: &str) -> usize {
    line_from(text, 0, field).unwrap_or_else(|| first_line(text)) + 1
}

/// Returns the first line that is neither empty nor a comment, counted from 0.
fn first_line(text: &str) -> usize {
    text.lines().position(has_content).unwrap_or(0)
}

fn has_content(line: &str) -> bool {
    !line.trim().is_empty() && !line.trim_start().starts_with('#')
}

/// Finds the first line, from `first` on, that sets a field, in block style or within braces, with
/// or without quotes.
pub(super) fn line_from(text: &str, first: usize, field: &str) -> Option<usize> {
    if field.is_empty() {
        return None;
    }
    let begins =
        |before: &str| before.is_empty() || before.ends_with([' ', '\t', '{', ',', '-', '"', '\'']);
    let ends = |rest: &str| rest.trim_start_matches(['"', '\'']).trim_start().starts_with(':');
    let has = |l: &str| {
        l.match_indices(field).any(|(at, _)| begins(&l[..at]) && ends(&l[at + field.len()..]))
    };
    text.lines().enumerate().skip(first).find(|(_, l)| has(l)).map(|(at, _)| at)
}

/// Returns the line of a field such as `spec.deadLetter.topic`, counted from 1. The search for each
/// part begins at the line of the previous part.
pub(super) fn line_of_field(text: &str, path: &str) -> usize {
    let mut at = first_line(text);
    for part in path.split('.') {
        let (field, index) = part.split_once('[').unwrap_or((part, ""));
        at = line_from(text, at, field).unwrap_or(at);
        if let Ok(index) = index.trim_end_matches(']').parse() {
            at = line_of_item(text, at, index).unwrap_or(at);
        }
    }
    at + 1
}

/// Finds an item of the list in block style that follows the line `field`. Lines count from 0.
fn line_of_item(text: &str, field: usize, index: usize) -> Option<usize> {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let lines = text.lines().enumerate().skip(field + 1);
    let mut lines = lines.filter(|(_, line)| has_content(line)).peekable();
    let depth = indent(lines.peek()?.1);
    let own = lines.filter(|(_, line)| indent(line) <= depth);
    let is_item = |line: &str| indent(line) == depth && line.trim_start().starts_with('-');
    own.take_while(|(_, line)| is_item(line)).nth(index).map(|(at, _)| at)
}
