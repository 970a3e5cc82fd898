//! Tests that every command has an example in its help, and that all examples are valid.

use clap::Command;

/// Returns the words of each call of `weir` or `kubectl weir` in the examples of a help.
fn calls(help: &str) -> Vec<Vec<String>> {
    let help = help.replace("\\\n", " ");
    let lines = help.lines().filter_map(|l| l.strip_prefix("Example: ").or(l.strip_prefix("  ")));
    let mut calls = Vec::new();
    for line in lines.filter(|line| line.contains("weir ")) {
        let words = shlex::split(line).unwrap_or_else(|| panic!("a quote is open: {line}"));
        for command in words.split(|word| ["|", "&&", "||"].contains(&word.as_str())) {
            let words = command.iter().take_while(|word| !word.starts_with(['<', '>']));
            let mut words = Vec::from_iter(words.skip_while(|word| word.contains('=')).cloned());
            if words.starts_with(&["kubectl", "weir"].map(str::to_owned)) {
                words.splice(..2, [crate::kubectl::PROGRAM.to_owned()]);
            }
            calls.push(words);
        }
    }
    calls
}

/// Returns the names of the program and the subcommands that a call selects, or `None` if it calls
/// another program.
fn parse(call: &[String]) -> Result<Option<Vec<String>>, clap::Error> {
    let mut programs = crate::commands_with_pages().into_iter();
    let Some(program) = programs.find(|p| call.first().is_some_and(|name| name == p.get_name()))
    else {
        return Ok(None);
    };
    let matches = program.try_get_matches_from(call)?;
    let nested = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
    Ok(Some(call[..1].iter().cloned().chain(nested.map(|(name, _)| name.to_owned())).collect()))
}

fn find_faults(command: &Command, above: &[String], faults: &mut Vec<String>) {
    let path = [above, &[command.get_name().to_owned()]].concat();
    let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let mut has_example = false;
    for call in calls(&help) {
        match parse(&call) {
            Ok(selected) => has_example |= selected.as_ref() == Some(&path),
            Err(error) => faults.push(format!("{}: {error}", call.join(" "))),
        }
    }
    if !has_example && !command.has_subcommands() {
        faults.push(format!("{} has no example of itself in after_help", path.join(" ")));
    }
    command.get_subcommands().for_each(|inner| find_faults(inner, &path, faults));
}

#[test]
fn every_command_has_an_example_and_every_example_is_valid() {
    let mut faults = Vec::new();
    for program in crate::commands_with_pages() {
        find_faults(&program, &[], &mut faults);
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn a_wrong_example_and_one_of_another_command_are_faults() {
    let help =
        "Examples:\n  echo 'a | b' | weir whoami --wrong\n  weir \\\n    cluster status > file";
    let mut faults = Vec::new();
    find_faults(&Command::new("whoami").after_help(help), &["weir".to_owned()], &mut faults);
    assert_eq!(faults.len(), 2, "{faults:?}");
    assert!(faults[0].contains("--wrong") && faults[1].contains("has no example"), "{faults:?}");
}
