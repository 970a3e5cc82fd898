//! Runs a program with invalid values for each of its options. The program never serves, because
//! its environment makes it exit after it has read all arguments.

use crate::process::Spawned;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

/// Each refusal contains one of these texts, which introduce the valid values.
const REMEDIES: [&str; 6] =
    ["use ", "such as ", "names are ", "possible values", "a value is required", "invalid UTF-8"];
/// Texts of Rust's parsers, which users would not understand.
const JARGON: [&str; 4] = ["digit found", "parse", "too large to fit", "invalid socket address"];

/// Placeholder for values of thousands of characters.
pub const LONG: &str = "LONG";
/// Placeholder for a value that is not UTF-8.
pub const BINARY: &str = "BINARY";
const BINARY_BYTES: &[u8] = b"\xff\xfe";

/// A program, with the settings that all its runs share.
pub struct Program<'a> {
    pub path: &'a str,
    /// Working directory of the program, to which it may write.
    pub folder: &'a Path,
    /// All environment variables.
    pub variables: &'a [(&'a str, &'a str)],
}

impl Program<'_> {
    /// Runs the program with additional arguments. Returns exit code and output.
    fn run(&self, more: &[&OsStr]) -> (i32, String) {
        let mut command = Command::new(self.path);
        command.args(more).current_dir(self.folder);
        command.env_clear().envs(self.variables.iter().copied());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = Spawned::new(&mut command).output();
        let text = [output.stdout, output.stderr].concat();
        let code = output.status.code().unwrap_or_else(|| panic!("{more:?}: {}", output.status));
        (code, String::from_utf8(text).unwrap())
    }

    /// Returns the options that take a value, as listed in the help.
    fn options(&self) -> Vec<String> {
        let (code, help) = self.run(&["--help".as_ref()]);
        assert_eq!(code, 0, "{help}");
        let option = |line: &str| {
            let (name, value) = line.split_once("--")?.1.split_once(' ')?;
            value.starts_with('<').then(|| format!("--{name}"))
        };
        help.lines().filter_map(option).collect()
    }

    /// Tries every option without a value, and with empty, negative, large, long and binary values.
    /// Each must be refused with exit code 2 and a text that names the valid values. The exceptions
    /// are the values in `taken`: they are accepted, and the program ends with exit code 1 and one
    /// of the texts in `ends`.
    pub fn refuses_wrong_values(&self, taken: &[(&str, &[&str])], ends: &[&str]) {
        let (long, digits) = ("x".repeat(10_000), "9".repeat(1_000));
        let texts = ["", "-1", "1.5", "18446744073709551616", "a b", "\u{1f4a5}", &long, &digits];
        let values = texts.map(OsStr::new).into_iter().chain([OsStr::from_bytes(BINARY_BYTES)]);
        let values: Vec<&OsStr> = values.collect();
        let options = self.options();
        for (option, _) in taken {
            assert!(options.iter().any(|o| o == option), "{option} is no option");
        }
        for option in &options {
            let taken = taken.iter().find(|(o, _)| o == option).map_or(&[][..], |(_, v)| v);
            let is_taken = |value: &OsStr| {
                taken.iter().any(|t| match *t {
                    LONG => value == &*long || value == &*digits,
                    BINARY => value.as_bytes() == BINARY_BYTES,
                    text => value == text,
                })
            };
            let (code, said) = self.run(&[option.as_ref()]);
            assert!(code == 2 && said.contains("a value is required"), "{option}: {code} {said}");
            for value in &values {
                let shown: String = value.to_string_lossy().chars().take(30).collect();
                let (code, said) = self.run(&[option.as_ref(), value]);
                let says = |parts: &[&str]| parts.iter().any(|part| said.contains(part));
                assert!(!says(&JARGON), "{option} '{shown}': {said}");
                if is_taken(value) {
                    assert!(code == 1 && says(ends), "{option} '{shown}': {code} {said}");
                } else {
                    let names_it = said.contains(option.as_str()) || says(&["invalid UTF-8"]);
                    let is_refused = code == 2 && names_it && says(&REMEDIES);
                    assert!(is_refused, "{option} '{shown}': {code} {said}");
                }
            }
        }
    }

    /// Checks that each of these command lines ends with this exit code, and that its output
    /// contains this text.
    pub fn ends_with(&self, lines: &[(&[&str], i32, &str)]) {
        for (line, code, says) in lines {
            let arguments: Vec<OsString> = line.iter().map(OsString::from).collect();
            let arguments: Vec<&OsStr> = arguments.iter().map(OsString::as_os_str).collect();
            let (ended, said) = self.run(&arguments);
            assert!(ended == *code && said.contains(says), "{line:?}: {ended} {said}");
        }
    }
}
