//! What a test takes from its machine: programs, privileges and variables.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::LazyLock;

/// Something without which a test cannot run.
#[derive(Clone, Copy, Debug)]
pub enum Need {
    Root,
    /// A program on the `PATH`.
    Program(&'static str),
}

/// Fails the test unless its need is met.
#[track_caller]
pub fn requires(need: Need) {
    match need {
        Need::Root if rustix::process::geteuid().is_root() => {}
        Need::Root => unmet("root; NEXTEST_PROFILE=unprivileged skips such tests"),
        Need::Program(name) => {
            let path = std::env::var_os("PATH").unwrap_or_default();
            if !std::env::split_paths(&path).any(|folder| folder.join(name).is_file()) {
                unmet(&format!("the program {name}; install it"));
            }
        }
    }
}

/// Ends a test that lacks something. It fails, because a test that has begun cannot be skipped.
#[track_caller]
pub fn unmet(need: &str) -> ! {
    panic!("NOT TESTED: this test needs {need}")
}

/// Returns the value of an environment variable.
pub fn setting<T: FromStr>(variable: &str, default: T) -> T {
    let parse = |text: String| text.parse().unwrap_or_else(|_| panic!("invalid {variable}={text}"));
    std::env::var(variable).map_or(default, parse)
}

/// Folder that keeps tools, downloads and builds for all clones: `WEIR_CACHE`, or `~/.cache/weir`.
pub fn cache_dir() -> PathBuf {
    let default = || std::env::home_dir().expect("a home folder").join(".cache/weir");
    let chosen = std::env::var_os("WEIR_CACHE").filter(|path| !path.is_empty());
    chosen.map_or_else(default, PathBuf::from)
}

/// Folder of Weir's programs: `WEIR_BIN_DIR`, or the one into which cargo has built this test.
pub fn programs() -> PathBuf {
    let context = std::env::var_os("WEIR_CONTEXT");
    assert!(context.is_none(), "unset WEIR_CONTEXT: the tests would change that cluster");

    let beside = || std::env::current_exe().unwrap().ancestors().nth(2).unwrap().to_owned();
    std::env::var_os("WEIR_BIN_DIR").map_or_else(beside, PathBuf::from)
}

/// Path of the program `weir`.
pub fn program() -> &'static str {
    static PATH: LazyLock<String> = LazyLock::new(|| programs().join("weir").display().to_string());
    assert!(Path::new(&*PATH).exists(), "{} is missing: run `make programs` first", *PATH);
    &PATH
}
