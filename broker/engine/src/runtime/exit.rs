//! Critical threads and tasks. The process exits with its own code when one of them ends, because a
//! broker without its core, its disk thread or a listener would still answer probes but do nothing.

use std::fmt::Display;
use std::future::Future;
use tokio::task::JoinHandle;

pub use weir_stderr::output::exit;

/// Exit code after a failed write or sync, and after a panic; EX_IOERR of sysexits.h.
pub const FAILED: u8 = 74;

/// Exit code of a program that is older than the data or the cluster; EX_PROTOCOL of sysexits.h.
pub const TOO_OLD: u8 = 76;

fn report(why: impl Display) {
    weir_stderr::output::error(format_args!("weir-broker: {why}"));
}

/// Exits after an I/O error or a panic in a critical thread. A write is not retried, because
/// nothing that a disk reports after a failed sync can be trusted.
pub fn fail_stop(why: &str) -> ! {
    report(format_args!("{why}; exiting so that nothing unsynced is acknowledged"));
    exit(FAILED)
}

/// Exits because a newer version wrote what this one would have to skip. Nothing is changed: a
/// newer version continues with the data.
pub fn too_old(why: impl Display) -> ! {
    report(why);
    exit(TOO_OLD)
}

/// Exits the process if its scope is left by a panic. Holds the name for the message.
pub struct EndOnPanic(pub &'static str);

impl Drop for EndOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            fail_stop(&format!("{} panicked", self.0));
        }
    }
}

/// Spawns a task; its panic exits the process.
pub fn spawn(
    name: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    tokio::spawn(async move {
        let _end = EndOnPanic(name);
        task.await;
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;
    use std::process::{Command, Stdio};
    use std::time::{Duration, Instant};

    /// Environment variable with the name of the part that panics in [`victim`], a child process of
    /// the test.
    const VICTIM: &str = "WEIR_TEST_VICTIM";

    /// Runs a broker in which one part panics. The process must exit although nothing calls that
    /// part again and nobody reads its log.
    #[tokio::test(flavor = "multi_thread")]
    async fn victim() {
        let Ok(victim) = std::env::var(VICTIM) else { return };
        weir_stderr::start();
        weir_stderr::line("more than a pipe holds ".repeat(10_000));
        let engine = testing::start_sharded(2).await;
        match victim.as_str() {
            "caller" | "thread" => engine.driver.panic(victim == "thread"),
            "task" => drop(spawn("a task", async { panic!("injected fault") })),
            "disk" => drop(std::thread::spawn(|| {
                let _end = EndOnPanic("the disk's thread");
                panic!("injected fault");
            })),
            other => panic!("{other}"),
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
        std::process::exit(0);
    }

    #[test]
    fn the_process_ends_with_each_thread_and_task_it_cannot_live_without() {
        for name in ["caller", "thread", "task", "disk"] {
            let mut child = Command::new(std::env::current_exe().unwrap());
            child
                .args(["--exact", "runtime::exit::tests::victim", "--nocapture"])
                .env(VICTIM, name);
            let begun = Instant::now();
            let status = child.stdout(Stdio::null()).stderr(Stdio::piped()).status().unwrap();
            assert_eq!(status.code(), Some(FAILED.into()), "{name}, after {:?}", begun.elapsed());
        }
    }
}
