//! Rules of the source tree that no compiler checks: who may import whom, and whether links lead
//! somewhere. The tests are in this crate's `tests` folder; this file reads the tree.

pub mod imports;

use std::path::{Path, PathBuf};
use std::process::Command;

/// Root of the repository.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Tracked and new files with one of these endings, generated ones left out.
///
/// # Panics
/// Panics if git is missing or fails.
pub fn files(endings: &[&str]) -> Vec<String> {
    let list = Command::new("git")
        .args(["ls-files", "--cached", "--others", "--exclude-standard"])
        .current_dir(root())
        .output()
        .expect("git is installed");
    assert!(list.status.success(), "git ls-files failed");
    let generated = ["charts/weir/crds/", "charts/weir/golden/", "crds/"];
    let is_generated = |f: &str| {
        f.contains("/src/gen/")
            || (generated.iter().any(|g| f.starts_with(g)) && !f.ends_with(".rs"))
    };
    let text = String::from_utf8(list.stdout).expect("names are UTF-8");
    let wanted = text.lines().filter(|f| endings.iter().any(|e| f.ends_with(e)));
    let wanted = wanted.filter(|f| !is_generated(f) && !f.starts_with("tests/tidy/"));
    wanted.filter(|f| root().join(f).is_file()).map(str::to_owned).collect()
}

/// Text of a file, relative to the root.
///
/// # Panics
/// Panics if the file cannot be read.
pub fn read(file: &str) -> String {
    std::fs::read_to_string(root().join(file)).unwrap_or_else(|e| panic!("{file}: {e}"))
}

/// The part of a source file before its unit tests.
pub fn production(text: &str) -> &str {
    let tests = text.find("\n#[cfg(test)]\nmod ").unwrap_or(text.len());
    &text[..tests]
}
