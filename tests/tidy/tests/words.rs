//! Words that readers who know Kafka, Raft and Kubernetes would have to learn.

use std::collections::BTreeMap;
use weir_tidy::{Findings, compare_with_ratchet, files, read};

/// Everyday words that were used as private terms; the field has its own for each.
const WORDS: &[&str] = &[
    "told", "tells", "stands", "goes", "whoever", "tend", "bury", "heard", "hub", "hubs", "desk",
    "aside", "vouch", "vouched", "people",
];
const PHRASES: &[&str] = &[
    "comes again",
    "who asks",
    "of before",
    "is none",
    "for ever",
    "so many",
    "so often",
    "looks at",
];

/// Words of a text, also those inside of identifiers, in lower case.
fn words(text: &str) -> Vec<String> {
    let mut out = vec![String::new()];
    let mut before = ' ';
    for c in text.chars() {
        if !c.is_alphabetic() || (c.is_uppercase() && before.is_lowercase()) {
            out.push(String::new());
        }
        if c.is_alphabetic() {
            out.last_mut().expect("never empty").extend(c.to_lowercase());
        }
        before = c;
    }
    out.retain(|w| !w.is_empty());
    out
}

#[test]
fn private_terms_are_not_used() {
    let mut found = Findings::new();
    for file in files(&[".rs", ".md", ".proto", ".sh", ".yaml", ".toml", "Makefile"]) {
        let words = words(&read(&file).replace("is_none", ""));
        let single = words.iter().filter(|w| WORDS.contains(&w.as_str())).count();
        let pairs = words.windows(2).filter(|p| PHRASES.contains(&p.join(" ").as_str())).count();
        if single + pairs > 0 {
            found.insert(("private-words".to_owned(), file), single + pairs);
        }
    }
    compare_with_ratchet(&["private-words"], &found);
}

/// Names that suit many types. One type may have such a name beyond its module.
const GENERAL_NAMES: &str =
    "Answer Command Context Held Kind Lane Member Open Outcome Partition Place Plan Snapshot";

#[test]
fn a_general_name_has_one_meaning() {
    let mut taken = BTreeMap::new();
    for file in files(&[".rs"]).into_iter().filter(|file| !file.contains("/gen/")) {
        for line in read(&file).lines() {
            let Some(item) = line.strip_prefix("pub ").or(line.strip_prefix("pub(crate) ")) else {
                continue;
            };
            let name = item.split(|c: char| !c.is_alphanumeric()).nth(1).unwrap_or_default();
            if GENERAL_NAMES.split(' ').any(|general| general == name) {
                let other = taken.insert(name.to_owned(), file.clone());
                assert_eq!(other, None, "{file} also defines {name}; qualify one of the names");
            }
        }
    }
}
