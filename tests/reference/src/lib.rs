//! Generates the tables of the book's reference. The crate that owns a subject calls [`check`] in a
//! test whose name ends in `reference_is_current`; `make generate` runs these tests to write the
//! tables. The text around them is written by hand. No program links this crate.

mod command;
mod constants;
mod schema;

pub use command::command;
pub use schema::{chart_values, resource, settings};

use std::path::{Path, PathBuf};

const END: &str = "<!-- end of generated text -->";

/// Compares a marked section of a reference page with `text`, or writes it if `WEIR_BLESS` is set.
/// Tests of one program run in parallel, so two of them must not share a page.
///
/// # Panics
/// Panics if the section is missing or stale.
pub fn check(page: &str, section: &str, text: &str) {
    update(page, section, |written, _| {
        let begin = format!("<!-- `make generate` writes: {section} -->");
        let (before, rest) =
            written.split_once(&begin).unwrap_or_else(|| panic!("{page}: no {begin}"));
        let (_, after) = rest.split_once(END).unwrap_or_else(|| panic!("{page}: no {END}"));
        format!("{before}{begin}\n\n{}\n\n{END}{after}", text.trim())
    });
}

/// As [`check`], for each element `<data value="PATH NAME">` of a page. Its text is the value of the
/// constant, or the default of the field, with this name in this file or folder.
pub fn check_constants(page: &str) {
    update(page, "constants", constants::fill_in);
}

/// As [`check`], for a whole file.
pub fn check_file(file: &str, text: &str) {
    update(file, "whole file", |_, _| text.to_owned());
}

/// `current` gets the text of the page and the root of the repository.
fn update(page: &str, section: &str, current: impl Fn(&str, &Path) -> String) {
    let package = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("run by cargo"));
    let root = package.ancestors().find(|at| at.join("docs/reference").exists()).expect("a manual");
    let file = root.join("docs/reference").join(page);
    let written = std::fs::read_to_string(&file).unwrap_or_else(|error| panic!("{page}: {error}"));
    let current = current(&written, root);
    if written != current {
        let may_write = std::env::var_os("WEIR_BLESS").is_some();
        assert!(may_write, "{page} is stale ({section}): run `make generate`");
        std::fs::write(file, current).expect("the page is writable");
    }
}

/// Formats a Markdown table. Columns without any content are omitted.
pub fn table<const N: usize>(
    head: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let rows: Vec<_> = rows.into_iter().collect();
    if rows.is_empty() {
        return String::new();
    }
    let used: Vec<_> = (0..N).filter(|at| rows.iter().any(|row| !row[*at].is_empty())).collect();
    let cell = |text: &str| text.replace('\n', " ").replace('|', "\\|");
    let line = |row: &[String; N]| {
        let cells: Vec<_> = used.iter().map(|at| cell(&row[*at])).collect();
        format!("| {} |\n", cells.join(" | "))
    };
    let body: String = rows.iter().map(line).collect();
    format!("{}{}|\n{body}\n", line(&head.map(str::to_owned)), "|---".repeat(used.len()))
}

/// Formats a table of metrics, each given as name, type, labels and help.
pub fn metrics(all: impl IntoIterator<Item = (String, String, Vec<String>, String)>) -> String {
    let row = |(name, kind, labels, help): (String, String, Vec<String>, String)| {
        [code([name]), kind, code(labels), help]
    };
    table(["metric", "type", "labels", "meaning"], all.into_iter().map(row))
}

/// Formats the texts that are not empty as a list of code spans.
fn code(texts: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let texts = texts.into_iter().filter(|text| !text.as_ref().is_empty());
    texts.map(|text| format!("`{}`", text.as_ref())).collect::<Vec<_>>().join(", ")
}
