//! Runs one hot path a given number of times and nothing else, so that callgrind counts its
//! instructions.

use clap::Parser;

/// Runs one of the hot paths repeatedly.
#[derive(Parser)]
struct Args {
    /// Name of the path.
    path: String,
    /// Number of runs.
    times: u64,
    /// Runs the path `declare-queue` or `delete-queue` on metadata with this many queues.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    queues: Option<u32>,
}

fn prepare(name: &str) -> anyhow::Result<Box<dyn FnMut()>> {
    let names: Vec<&str> = weir_bench::PATHS.iter().map(|p| p.name).collect();
    let path = weir_bench::PATHS.iter().find(|p| p.name == name);
    let path = path.ok_or_else(|| {
        anyhow::anyhow!("no path is called {name}; there are {}", names.join(", "))
    })?;
    Ok((path.prepare)())
}

fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let mut step = match args.queues {
        Some(count) => weir_bench::metadata::change_among_queues(&args.path, count)?,
        None => prepare(&args.path)?,
    };
    (0..args.times).for_each(|_| step());
    Ok(())
}
