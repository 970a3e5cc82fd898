//! libzmq's `inproc` beside the broker of `weir-embed`, and `zmq_proxy` beside a ZMTP listener.
//! Their programs print one figure in each line.

use crate::load::Load;
use crate::table::{Figures, Table, in_turns};
use crate::weir::{Weir, brokers};
use anyhow::Context as _;
use std::path::PathBuf;
use std::process::Command;
use weir_harness::foreign::{Servers, run};
use weir_harness::free_address;

/// Compiles a program of `bench/clients` into the folder of `servers`.
fn compile(name: &str, servers: &Servers) -> PathBuf {
    let source = format!("{}/clients/{name}.c", env!("CARGO_MANIFEST_DIR"));
    let program = servers.path(name);
    run(Command::new("cc")
        .args(["-O2", "-Wall", "-Werror", &source, "-lzmq", "-pthread", "-o"])
        .arg(&program));
    program
}

fn figures(program: &mut Command) -> anyhow::Result<Figures> {
    let mut out = Figures::default();
    for line in run(program).lines() {
        let (name, value) = line.split_once(" | ").with_context(|| format!("it prints {line}"))?;
        out.put(name, value.parse()?);
    }
    Ok(out)
}

pub(crate) fn compare_embedded(load: &Load) -> anyhow::Result<Table> {
    let folder = Servers::default();
    let embedded = std::env::current_exe()?.with_file_name("weir-bench-embedded");
    let programs = [embedded, compile("inproc", &folder)];
    in_turns(load.rounds, &["Weir", "libzmq"], |at| {
        figures(Command::new(&programs[at]).arg(load.scaled(5_000_000).to_string()))
    })
}

pub(crate) fn compare_proxy(load: &Load) -> anyhow::Result<Table> {
    let folder = Servers::default();
    let program = compile("proxy", &folder);
    let url = |address| format!("tcp://{address}");
    let client = |urls: [String; 2]| {
        figures(Command::new(&program).args(urls).arg(load.scaled(5_000_000).to_string()))
    };
    in_turns(load.rounds, &["Weir", "zmq_proxy"], |at| {
        let (front, back) = (free_address(), free_address());
        if at == 0 {
            let _weir = Weir::start(brokers(1).arg(format!("--zmtp=work={}", front.port())), "")?;
            return client([url(front), url(front)]);
        }
        let servers = Servers::default();
        servers.start("proxy", Command::new(&program).args([url(front), url(back)]));
        servers.until_open("proxy", front);
        client([url(front), url(back)])
    })
}
