//! Rules of the source tree that no compiler checks: who may import whom, how large files and
//! functions may be, which words are avoided, and whether links lead somewhere. The tests are in
//! this crate's `tests` folder; this file reads the tree and compares findings with `ratchet.txt`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Findings above a limit: rule and file, with the measured value.
pub type Findings = BTreeMap<(String, String), usize>;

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

/// Compares findings of `rules` with the recorded ones, which may only shrink. With `WEIR_BLESS`
/// set, smaller values are recorded; larger ones never are.
///
/// # Panics
/// Panics with a list of all differences.
pub fn compare_with_ratchet(rules: &[&str], found: &Findings) {
    let path = root().join("tests/tidy/ratchet.txt");
    let text = std::fs::read_to_string(&path).unwrap_or_default();
    let parse = |line: &str| {
        let mut words = line.split_whitespace();
        let (rule, file, value) = (words.next()?, words.next()?, words.next()?);
        Some(((rule.to_owned(), file.to_owned()), value.parse().ok()?))
    };
    let mut recorded: Findings = text.lines().filter_map(parse).collect();
    let mut wrong = Vec::new();
    for ((rule, file), value) in found {
        match recorded.get(&(rule.clone(), file.clone())) {
            None => wrong.push(format!("{file}: {rule}: {value}, over the limit")),
            Some(most) if value > most => {
                wrong.push(format!("{file}: {rule}: {value}, was {most}: it may only shrink"));
            }
            Some(_) => {}
        }
    }
    let mine = |rule: &str| rules.contains(&rule);
    let shrunk = |key: &(String, String), most: &usize| found.get(key).is_none_or(|v| v < most);
    let better: Vec<_> = recorded
        .iter()
        .filter(|(k, v)| mine(&k.0) && shrunk(k, v))
        .map(|(k, _)| k.clone())
        .collect();
    if std::env::var_os("WEIR_BLESS").is_some() {
        for key in better {
            match found.get(&key) {
                Some(value) => recorded.insert(key, *value),
                None => recorded.remove(&key),
            };
        }
        let line =
            |((rule, file), value): (&(String, String), &usize)| format!("{rule} {file} {value}\n");
        std::fs::write(&path, recorded.iter().map(line).collect::<String>()).expect("writable");
    } else if !better.is_empty() {
        let names: Vec<_> = better.iter().map(|(rule, file)| format!("{rule} {file}")).collect();
        wrong.push(format!("improved, record it with `make ratchet`: {}", names.join(", ")));
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}
