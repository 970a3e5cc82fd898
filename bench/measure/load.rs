//! The amount of work in a measurement, and the threads that generate it.

use std::path::PathBuf;
use std::process::Command;
use tokio::runtime::Builder;
use weir_harness::foreign::run;

#[derive(Clone, clap::Args)]
pub(crate) struct Load {
    /// Turns of each system or variant
    #[arg(long, env = "ROUNDS", default_value_t = 5)]
    pub(crate) rounds: usize,
    /// Factor for the usual number of records, consumers or subscriptions
    #[arg(long, env = "SCALE", default_value_t = 1.0)]
    pub(crate) scale: f64,
    /// Only these systems, parts or hot paths; nothing is recorded
    #[arg(long, env = "ONLY", value_delimiter = ',')]
    pub(crate) only: Vec<String>,
    /// Folder with the programs of another build, for the measurements that name it; nothing is recorded
    #[arg(long, env = "BEFORE")]
    pub(crate) before: Option<PathBuf>,
}

impl Load {
    pub(crate) fn scaled(&self, usual: u64) -> u64 {
        (usual as f64 * self.scale) as u64
    }

    /// Names of the builds that take turns.
    pub(crate) fn builds(&self) -> &'static [&'static str] {
        if self.before.is_some() { &["Weir", "before"] } else { &["Weir"] }
    }

    /// A cluster of the build at a place in [`Self::builds`].
    pub(crate) fn brokers_of(&self, build: usize, count: u32) -> weir_harness::Builder {
        let brokers = weir_harness::Cluster::builder().brokers(count);
        match &self.before {
            Some(folder) if build == 1 => brokers.program(folder.join("weir")),
            _ => brokers,
        }
    }

    /// Number of records that are sent one by one.
    pub(crate) fn singles(&self) -> u64 {
        self.scaled(5_000)
    }

    /// Name, record size in bytes and number of records of each throughput run.
    pub(crate) fn sizes(&self) -> [(&'static str, usize, u64); 2] {
        [("100 B", 100, self.scaled(5_000_000)), ("1 KiB", 1_024, self.scaled(1_000_000))]
    }
}

/// Waits until the disk has done the writes and deletions so far, which would slow the next load.
pub(crate) fn flush_disk() {
    run(Command::new("sync").arg("-f").arg(std::env::temp_dir()));
}

/// Runs a generator on this thread alone, which leaves the other processors to the brokers.
pub(crate) fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    Builder::new_current_thread().enable_all().build()?.block_on(work)
}

/// Runs a generator whose tasks use all processors.
pub(crate) fn in_parallel<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    Builder::new_multi_thread().enable_all().build()?.block_on(work)
}
