//! libzmq's `inproc`, and the broker of `weir-embed`. A program for each prints the same lines.

use crate::load::Load;
use crate::table::{Figures, Table, in_turns};
use anyhow::Context as _;
use std::process::Command;
use weir_harness::foreign::run;

const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/clients/inproc.c");

pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    let folder = tempfile::tempdir()?;
    let inproc = folder.path().join("inproc");
    run(Command::new("cc")
        .args(["-O2", "-Wall", "-Werror", SOURCE, "-lzmq", "-pthread", "-o"])
        .arg(&inproc));
    let programs = [std::env::current_exe()?.with_file_name("weir-bench-embedded"), inproc];
    in_turns(load.rounds, &["Weir", "libzmq"], |at| {
        let mut out = Figures::default();
        let printed = run(Command::new(&programs[at]).arg(load.scaled(5_000_000).to_string()));
        for line in printed.lines() {
            let (name, value) =
                line.split_once(" | ").with_context(|| format!("it prints {line}"))?;
            out.put(name, value.parse()?);
        }
        Ok(out)
    })
}
