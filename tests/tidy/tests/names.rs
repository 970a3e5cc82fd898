//! What the first line of a file and the name of a type say to a reader.

use std::collections::BTreeMap;
use weir_tidy::{files, read};

#[test]
fn every_source_file_names_its_job() {
    for file in files(&[".rs"]) {
        assert!(read(&file).starts_with("//!"), "{file}: begins without `//!`: say what it owns");
    }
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

/// A crate with a `tests/main.rs` has one test program, and Cargo ignores the files that it omits.
#[test]
fn every_test_file_is_a_module_of_its_program() {
    let sources = files(&[".rs"]);
    for main in files(&["/tests/main.rs"]) {
        let declared = read(&main);
        let folder = main.trim_end_matches("main.rs");
        let modules =
            sources.iter().filter_map(|file| file.strip_prefix(folder)?.strip_suffix(".rs"));
        for module in modules.filter(|module| *module != "main" && !module.contains('/')) {
            assert!(declared.contains(&format!("mod {module};")), "{main} lacks {module}");
        }
    }
}
