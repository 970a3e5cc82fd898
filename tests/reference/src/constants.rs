//! Writes the values of constants into a page. They are read from the source, so that a constant
//! need not be public to be documented.

use std::path::Path;

const BEGIN: &str = "<data value=\"";

pub(crate) fn fill_in(page: &str, root: &Path) -> String {
    let mut pieces = page.split(BEGIN);
    let mut filled = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (source, rest) = piece.split_once("\">").expect("the end of a tag");
        let (_, rest) = rest.split_once("</data>").expect("a closing tag");
        let (path, name) = source.split_once(' ').expect("a path and a name");
        let found = values(&root.join(path), name);
        assert!(found.len() == 1, "the page needs one value of {name} in {path}, not {found:?}");
        filled += &format!("{BEGIN}{source}\">{}</data>{rest}", found[0]);
    }
    filled
}

/// Returns each value that a name has in a file or folder, outside of tests.
fn values(path: &Path, name: &str) -> Vec<String> {
    if let Ok(folder) = path.read_dir() {
        let inner = folder.map(|entry| entry.expect("a readable folder").path());
        let inner = inner.filter(|path| path.file_stem().is_some_and(|stem| stem != "tests"));
        return inner.flat_map(|path| values(&path, name)).collect();
    }
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let value = |line: &str| {
        let (before, after) = line.trim().split_once(": ")?;
        let is_constant = before.ends_with(&format!("const {name}"));
        let code = if is_constant { after.split_once(" = ")?.1 } else { after };
        (is_constant || before == name).then(|| shown(name, code.trim_end_matches([';', ','])))?
    };
    text.lines().take_while(|line| *line != "mod tests {").filter_map(value).collect()
}

/// Formats a literal, a shifted literal or a `Duration`, in the unit that it or its name has.
fn shown(name: &str, code: &str) -> Option<String> {
    let number = |text: &str| text.trim_end_matches(')').replace('_', "").parse::<u64>().ok();
    let has = |word: &str| name.split('_').any(|own| own.eq_ignore_ascii_case(word));
    let time = [("h", 3_600_000), ("s", 1_000), ("ms", 1)];
    let (value, units) = match code.split_once('(') {
        Some(("Duration::from_secs", seconds)) => (number(seconds)? * 1_000, time),
        Some(("Duration::from_millis", ms)) => (number(ms)?, time),
        _ => {
            let (base, shift) = code.split_once(" << ").unwrap_or((code, "0"));
            let value = number(base)? << number(shift)?;
            if !has("ms") && !has("bytes") {
                return Some(if code.starts_with("1 << ") {
                    format!("2^{shift}")
                } else {
                    code.replace('_', ",")
                });
            }
            (
                value,
                if has("ms") { time } else { [("MiB", 1 << 20), ("KiB", 1 << 10), ("bytes", 1)] },
            )
        }
    };
    let (unit, size) = units.into_iter().find(|(_, size)| value.is_multiple_of(*size))?;
    Some(format!("{} {unit}", value / size))
}
