//! ActiveMQ Classic: one broker with default settings. KahaDB syncs each message of 8 producers,
//! and reads acknowledge each. The delivered record is not persistent.

use super::output::{compile, number_after};
use crate::load::Load;
use crate::native::{DELIVERED, PEAK_MEMORY};
use crate::table::{Figures, Table, summary, take_turns};
use crate::weir::{Weir, brokers, largest};
use std::path::PathBuf;
use weir_harness::foreign::{Servers, jars, java, run};
use weir_harness::{Process, free_address};

/// Returns the folder with ActiveMQ and with the program `ActiveLoad`.
fn programs() -> PathBuf {
    let artifacts = ["activemq-broker", "activemq-kahadb-store", "activemq-amqp"];
    let jars = jars("org.apache.activemq", &artifacts, "6.3.3");
    compile("ActiveLoad", &jars);
    jars
}

/// Drives the broker at a URL: with ActiveMQ's own client, or for `amqp://` with Qpid JMS.
/// `one_by_one` adds the delivery of single records, which is very slow with ActiveMQ over AMQP.
fn drive(
    load: &Load,
    url: &str,
    one_by_one: bool,
    processes: Vec<Process>,
) -> anyhow::Result<Figures> {
    let (own, qpid) = (programs(), jars("org.apache.qpid", &["qpid-jms-client"], "2.10.0"));
    let path = format!("{1}/*:{0}:{0}/*", own.display(), qpid.display());
    let client = |queue: &str, bytes: usize, records: u64, mode: &str| {
        let arguments = format!("ActiveLoad {url} {queue} {bytes} {records} {mode}");
        let mut command = java(&own, "-Xmx512m");
        number_after(&run(command.args(["-cp", &path]).args(arguments.split(' '))), "result ")
    };
    let mut out = Figures::default();
    // ActiveMQ handles a few thousand records a second, so the usual number would take an hour.
    let records = 6 * load.singles();
    for (size, bytes, _) in load.sizes() {
        for (verb, mode) in [("publish", "sends"), ("consume", "reads")] {
            let rate = client(&format!("load-{bytes}"), bytes, records, mode)?;
            out.put(format!("one broker, {verb} {size}, records/s"), rate);
        }
    }
    if one_by_one {
        out.put(DELIVERED, client("delivery", 100, load.singles(), "delivery")?);
    }
    out.put(PEAK_MEMORY, largest(processes, Process::peak_mib));
    Ok(out)
}

fn with_scheme(scheme: &str, one_by_one: bool, load: &Load) -> anyhow::Result<Figures> {
    let servers = Servers::default();
    let address = free_address();
    let url = format!("{scheme}://{address}");
    let mut server = java(&programs(), "-Xmx1G");
    servers.start("activemq", server.args(["ActiveLoad", "serve", &url]).arg(servers.path("data")));
    servers.until_open("activemq", address);
    drive(load, &url, one_by_one, servers.processes())
}

/// ActiveMQ with its own client, over OpenWire.
pub(crate) fn figures(load: &Load) -> anyhow::Result<Figures> {
    with_scheme("tcp", true, load)
}

/// Weir with Qpid JMS, beside ActiveMQ with that client, and then beside ActiveMQ with its own.
pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    let turns = take_turns(load.rounds, &["Weir", "ActiveMQ", "OpenWire"], |at| {
        if at > 0 {
            return with_scheme(["amqp", "tcp"][at - 1], false, load);
        }
        let weir = Weir::start(brokers(1).arg("--amqp=0"), "")?;
        let url = format!("amqp://{}", weir.cluster.addresses("amqp")[0]);
        drive(load, &url, false, weir.processes())
    })?;
    let beside = |at: usize| summary(&["Weir", "ActiveMQ"], &[turns[0].clone(), turns[at].clone()]);
    let own = beside(2).into_iter().skip(1).map(|row| format!("vs. OpenWire: {row}"));
    Ok(beside(1).into_iter().chain(own).collect())
}
