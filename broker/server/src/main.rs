//! `weir-broker`: runs one broker of a cluster, or reads the data folder of a stopped one.

#![deny(clippy::print_stdout, clippy::print_stderr)] // see `weir_broker::output`

use anyhow::Context as _;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use tokio::signal::unix::{SignalKind, signal};
use weir_broker::config::Config;
use weir_broker::export::{self, Export};
use weir_broker::output::Unwritten;
use weir_broker::scrub::{self, Scrub};
use weir_broker::verify::{self, Verify};
use weir_broker::{memory, output};

/// jemalloc returns unused memory to the system, unlike the C library's allocator.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static MEMORY: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// One broker of a Weir cluster.
#[derive(Parser)]
#[command(
    name = "weir-broker",
    version,
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_help = weir_broker::config::EXAMPLE
)]
struct Program {
    #[command(subcommand)]
    _tool: Option<Tool>,
    #[command(flatten)]
    config: Option<Config>,
    /// Folder with one file for each variable, such as WEIR_PEERS. The environment has precedence.
    #[arg(long, value_name = "FOLDER", allow_negative_numbers = true)]
    variables: Option<PathBuf>,
    /// Listen at [::] in place of 0.0.0.0: on IPv4 and, if the system has it, on IPv6.
    #[arg(long, env = "WEIR_DUAL_STACK")]
    dual_stack: bool,
    /// Memory that the broker divides among its pools, 512Mi or more. Default: the limit of its
    /// cgroup, or the memory of the machine. The pools stop growing at 4Gi.
    #[arg(long, env = memory::VARIABLE, value_name = "SIZE", value_parser = memory::parse)]
    #[arg(allow_negative_numbers = true)]
    memory_limit: Option<u64>,
    #[command(flatten)]
    log: weir_stderr::log::Flags,
}

#[derive(Subcommand)]
enum Tool {
    Verify(Verify),
    Export(Export),
    Scrub(Scrub),
}

impl Tool {
    fn run(self) -> ExitCode {
        let (succeeded, format) = match self {
            Self::Verify(what) => (verify::run(&what), what.output),
            Self::Export(what) => (export::run(&what).map(|()| true), verify::Output::Text),
            Self::Scrub(what) => (scrub::request(&what).map(|()| true), verify::Output::Text),
        };

        match succeeded {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => ExitCode::FAILURE,
            Err(error) if error.downcast_ref().is_some_and(Unwritten::is_unread) => {
                ExitCode::from(output::UNREAD)
            }
            Err(error) => {
                output::note(format.error(&error));
                ExitCode::FAILURE
            }
        }
    }
}

fn main() -> ExitCode {
    // A tool ignores the broker's variables, which would otherwise begin an incomplete `Config`.
    let matches = Program::command().get_matches();
    if let Ok(tool) = Tool::from_arg_matches(&matches) {
        return tool.run();
    }

    let program = Program::from_arg_matches(&matches)
        .unwrap_or_else(|error| error.format(&mut Program::command()).exit());
    // Without any of its arguments, the parser of `Config` reports which are missing.
    let mut config = program.config.unwrap_or_else(Config::parse);
    if program.dual_stack {
        let Config { client_listen, peer_listen, admin_listen, metrics_listen, .. } = &mut config;
        for address in [client_listen, peer_listen, admin_listen, metrics_listen] {
            *address = weir_tls::listen::dual_stack(*address);
        }
    }
    let loaded = program.variables.map_or(Ok(()), |folder| {
        restart_with_variables(&folder).with_context(|| format!("--variables {}", folder.display()))
    });
    program.log.start(weir_proto::log_filter::from_env());
    let done = loaded.and_then(|()| run(config, program.memory_limit));
    if let Err(error) = &done {
        output::error(verify::Output::Text.error(error));
    }
    output::exit(done.is_err().into())
}

/// Replaces this process by one with the variables of a folder, unless it has them all.
fn restart_with_variables(folder: &Path) -> std::io::Result<()> {
    let mut again = Command::new(std::env::current_exe()?);
    for file in std::fs::read_dir(folder)? {
        let name = file?.file_name().to_string_lossy().into_owned();
        if name.starts_with("WEIR_") && !name.contains('=') && std::env::var_os(&name).is_none() {
            again.env(&name, std::fs::read_to_string(folder.join(&name))?.trim_end());
        }
    }
    if again.get_envs().len() == 0 {
        return Ok(());
    }
    Err(again.args(std::env::args_os().skip(1)).exec())
}

fn run(config: Config, memory_limit: Option<u64>) -> anyhow::Result<()> {
    let runtime = weir_broker::runtime()?;
    runtime.block_on(runtime.spawn(serve(config, memory_limit)))?
}

async fn serve(config: Config, memory_limit: Option<u64>) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let starting = match memory_limit {
        Some(limit) => weir_broker::start_within(config, limit),
        None => weir_broker::start(config),
    };
    let running = tokio::select! {
        running = starting => running?,
        _ = terminate.recv() => return Ok(()),
        _ = interrupt.recv() => return Ok(()),
    };
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    tracing::info!("stopping: transferring leadership first");
    running.stop().await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reference_is_current() {
        let options = weir_reference::command(Program::command());
        weir_reference::check("configuration.md", "weir-broker", &options);
    }
}
