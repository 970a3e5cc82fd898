//! The commands that the manual prints, for the drills that run them.

use std::path::Path;

/// The text under a heading, up to the next heading.
pub struct Section(String);

/// Returns a section of the runbook.
pub fn runbook(heading: &str) -> Section {
    section("runbook.md", heading)
}

/// Returns a section of a page in `docs`.
pub fn section(page: &str, heading: &str) -> Section {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let page = std::fs::read_to_string(docs.join(page)).expect(page);

    let mut sections = page.split("\n##").filter_map(|text| text.split_once('\n'));
    let found = sections.find(|(line, _)| line.trim_start_matches('#').trim() == heading);
    Section(found.expect(heading).1.to_owned())
}

impl Section {
    /// Returns the code in the running text that begins with these words, on one line.
    pub fn command(&self, words: &str) -> String {
        let prose = self.0.split("```").step_by(2);
        let codes = prose.flat_map(|text| text.split('`').skip(1).step_by(2));
        let mut lines = codes.map(|code| Vec::from_iter(code.split_whitespace()).join(" "));
        lines.find(|line| line.starts_with(words)).expect(words)
    }

    /// Returns the fenced block that contains these words.
    pub fn block(&self, words: &str) -> String {
        let block = self.0.split("```").skip(1).step_by(2).find(|block| block.contains(words));
        block.and_then(|block| block.split_once('\n')).expect(words).1.to_owned()
    }
}
