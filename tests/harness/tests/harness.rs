//! What other tests rely on: no process outlives its test, no port is given twice, and no test is
//! left out unnoticed.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use weir_harness::{Need, Process, Spawned, eventually_blocking, free_address, requires};

#[test]
fn a_dropped_child_ends_with_its_descendants() {
    let child = Spawned::new(Command::new("sh").args(["-c", "sleep 600 & sleep 600 & wait"]));
    let all = || Some(child.process().family()).filter(|family| family.len() == 3);
    let family = eventually_blocking("both have started", all);
    assert!(family.iter().all(|process| process.runs()));
    drop(child);
    assert!(family.iter().all(|process| !process.runs() && process.resident_mib() == 0.0));
}

#[test]
fn the_monitor_sees_memory_and_processor_time() {
    let _memory = std::hint::black_box(vec![1u8; 64 << 20]);
    assert!(Process::this().resident_mib() >= 64.0 && Process::this().peak_mib() >= 64.0);
    eventually_blocking("time is counted", || Process::this().cpu_time() > Duration::ZERO);
}

#[test]
fn no_port_is_given_twice() {
    let take = || Vec::from_iter((0..120).map(|_| free_address()));
    let addresses = [take(), std::thread::spawn(take).join().unwrap()].concat();
    assert_eq!(BTreeSet::from_iter(addresses).len(), 240);
}

#[test]
#[should_panic(expected = "NOT TESTED: this test needs the program no-such-program")]
fn a_missing_need_fails_the_test() {
    requires(Need::Program("sh"));
    requires(Need::Program("no-such-program"));
}

/// Returns the recipe of a target or the command of a suite, with the variables and the scripts that it names.
fn recipe(root: &Path, target: &str) -> String {
    let makefile = std::fs::read_to_string(root.join("Makefile")).unwrap();
    let is_rule = |line: &str| line.starts_with(&format!("{target}:")) && line.contains("##");
    let lines = makefile.lines().skip_while(|line| !is_rule(line)).skip(1);
    let mut text = Vec::from_iter(lines.take_while(|line| line.starts_with('\t'))).join("\n");
    for (name, value) in makefile.lines().filter_map(|line| line.split_once("= ")) {
        text = text.replace(&format!("$({})", name.trim_end_matches([' ', ':', '?'])), value);
    }

    let suites = std::fs::read_to_string(root.join("tests/suites.toml")).unwrap();
    if let Some(suite) = suites.split("\n[").find(|suite| suite.starts_with(&format!("{target}]")))
    {
        let (_, command) = suite.split_once("\ncommand = ").unwrap();
        text += &command.replace("ignored_system_tests", "--ignored").replace('\'', " ");
    }

    for _ in 0..2 {
        let scripts = text.split([' ', '\t', '\n', '"']).filter(|word| word.ends_with(".sh"));
        let paths = scripts.map(|script| root.join(script.replace("$here/", "e2e/")));
        text += &String::from_iter(paths.filter_map(|path| std::fs::read_to_string(path).ok()));
    }
    text
}

/// The target must run ignored tests, and name the test, its file or its module.
#[test]
fn every_ignored_test_names_the_target_that_runs_it() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut grep = Command::new("grep");
    grep.args(["-rE", "-A1", "--include=*.rs", "--exclude-dir=target", r"^\s*#\[ignore", "."]);
    let found = String::from_utf8(grep.current_dir(&root).output().unwrap().stdout).unwrap();
    for test in found.split("\n--\n") {
        let (attribute, function) = test.split_once('\n').expect("an ignored test");
        let (_, target) = attribute.rsplit_once(" make ").unwrap_or_else(|| panic!("{test}"));
        let recipe = recipe(&root, target.trim_end_matches(['"', ']']));
        let words = Vec::from_iter(recipe.split(|c: char| !c.is_alphanumeric() && c != '_'));
        let mut path = attribute.split_once(".rs").unwrap().0.split('/');
        let is_module = |part: &str| !["system", "broker", "tests", "e2e", "."].contains(&part);
        let name = function.split_once("fn ").unwrap().1;
        let is_named = path.any(|part| is_module(part) && words.contains(&part))
            || words.iter().any(|word| word.contains('_') && name.starts_with(word));
        assert!(words.contains(&"ignored") && is_named, "the target does not run it: {test}");
    }
}
