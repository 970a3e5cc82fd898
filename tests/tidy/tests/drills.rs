//! Every remedy of the manual has a drill: a test that causes the trouble, and runs the remedy.

use std::collections::BTreeSet;
use weir_tidy::{files, read};

/// Returns the headings of the sections of a page that contain a text.
fn sections(page: &str, containing: &str) -> BTreeSet<String> {
    let page = read(page);
    let sections = page.split("\n##").skip(1).filter_map(|text| text.split_once('\n'));
    let selected = sections.filter(|(_, text)| text.contains(containing));
    selected.map(|(heading, _)| heading.trim_start_matches('#').trim().to_owned()).collect()
}

#[test]
fn every_remedy_has_a_drill_and_every_drill_a_section() {
    let mut drilled = BTreeSet::new();
    for text in files(&[".rs"]).iter().map(|file| read(file)) {
        let marks = text.lines().filter_map(|line| line.trim().strip_prefix("/// Drill: "));
        drilled.extend(marks.flat_map(|headings| headings.split("; ")).map(str::to_owned));
    }

    let mut remedies = sections("docs/runbook.md", "**Remedy:**");
    remedies.extend(sections("docs/operations/repair.md", ""));
    remedies.extend(sections("docs/operations/upgrade.md", ""));
    remedies.remove("What continues to work"); // it asks for no action
    remedies.remove("WeirScheduledRefused"); // only a fault of Weir causes it
    let untried = Vec::from_iter(remedies.difference(&drilled));
    assert!(untried.is_empty(), "no test has the line `/// Drill: HEADING` for {untried:#?}");

    let headings = files(&[".md"]).iter().flat_map(|page| sections(page, "")).collect();
    let unknown = Vec::from_iter(drilled.difference(&headings));
    assert!(unknown.is_empty(), "the manual has no sections {unknown:#?}");
}
