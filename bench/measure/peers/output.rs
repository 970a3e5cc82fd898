//! Compiles our clients in Java, and finds numbers in what the clients of other systems print.

use anyhow::Context as _;
use std::path::Path;
use std::process::Command;
use weir_harness::foreign::run;

/// Compiles a class of `bench/clients` with the jars of a folder, into that folder.
pub(crate) fn compile(class: &str, jars: &Path) {
    let mut javac = Command::new("javac");
    javac.arg("-cp").arg(jars.join("*")).arg("-d").arg(jars);
    run(javac.arg(format!("{}/clients/{class}.java", env!("CARGO_MANIFEST_DIR"))));
}

/// Returns the first number after the last `after`, with or without commas between thousands.
pub(crate) fn number_after(text: &str, after: &str) -> anyhow::Result<f64> {
    let number = text.rsplit_once(after).and_then(|(_, rest)| {
        let rest = rest.trim_start_matches(|c: char| !c.is_ascii_digit());
        let word = rest.split(|c: char| !c.is_ascii_digit() && !".,".contains(c)).next()?;
        word.replace(',', "").trim_end_matches('.').parse().ok()
    });
    number.with_context(|| format!("no number after '{after}' in: {text}"))
}

/// Returns the number before the first `before`.
pub(crate) fn number_before(text: &str, before: &str) -> anyhow::Result<f64> {
    let word = text.split_once(before).and_then(|(head, _)| head.split_whitespace().next_back());
    let number = word.and_then(|word| word.replace(',', "").trim_start_matches('(').parse().ok());
    number.with_context(|| format!("no number before '{before}' in: {text}"))
}
