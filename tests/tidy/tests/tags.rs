//! prost decodes only those variants of a `oneof` whose tags the field repeats. A replica would take
//! any other variant for a record of a newer version, and stop.

use std::collections::BTreeSet;
use weir_tidy::{files, read};

/// Returns the text in quotes after each `key`.
fn quoted<'a>(code: &'a str, key: &'a str) -> impl Iterator<Item = &'a str> {
    code.split(key).skip(1).filter_map(|rest| rest.split('"').nth(1))
}

#[test]
fn each_oneof_field_lists_the_tags_of_all_its_variants() {
    let sources = files(&[".rs"]).into_iter().filter(|file| file.starts_with("broker/core/src/"));
    let code: String = sources.map(|file| read(&file)).collect();
    assert!(code.contains("oneof = "));
    for (name, tags) in quoted(&code, "oneof = ").zip(quoted(&code, " tags = ")) {
        let (_, rest) = code.split_once(&format!("enum {name} {{")).expect(name);
        let (variants, _) = rest.split_once("\n}").expect(name);
        let listed = tags.split([',', ' ', '\\', '\n']).filter(|tag| !tag.is_empty());
        let declared = BTreeSet::from_iter(quoted(variants, " tag = "));
        assert_eq!(BTreeSet::from_iter(listed), declared, "the tags of {name}");
    }
}
