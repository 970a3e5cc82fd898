//! The end of a broker's process.

use crate::cluster::power::compile_library;
use std::process::{Command, Stdio};
use weir_harness::{Broker, Cluster, Spawned, eventually_blocking, programs};

/// It stands for the exit handlers of RocksDB, which only rarely meet a thread that still runs.
const EXIT_HANDLER: &str =
    "#include <stdlib.h>\n__attribute__((destructor)) static void end(void) { abort(); }\n";

#[tokio::test]
async fn an_orderly_stop_runs_no_exit_handlers() {
    let folder = tempfile::tempdir().unwrap();
    let library = compile_library(folder.path(), "handler", EXIT_HANDLER);

    let mut program = Command::new(programs().join("weir-broker"));
    program.env("LD_PRELOAD", &library);
    Broker::start(program, &folder.path().join("data")).await.stop();

    let builder = Cluster::builder().env("LD_PRELOAD", &library);
    let printed = folder.path().join("printed");
    let mut command = builder.command();
    command.stdout(std::fs::File::create(&printed).unwrap()).stderr(Stdio::null());
    let mut serve = Spawned::new(&mut command);
    eventually_blocking("it serves", || printed.metadata().unwrap().len() > 0);
    assert_eq!(serve.terminate().status.code(), Some(0));
}
