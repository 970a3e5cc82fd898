//! ActiveMQ Classic: one broker with default settings and its JMS client. KahaDB syncs each message
//! of 8 producers, and reads acknowledge each. The delivered record is not persistent.

use super::output::{compile, number_after};
use crate::load::Load;
use crate::native::{DELIVERED, PEAK_MEMORY};
use crate::table::Figures;
use crate::weir::largest;
use weir_harness::foreign::{Servers, jars, java, run};
use weir_harness::{Process, free_address};

pub(crate) fn figures(load: &Load) -> anyhow::Result<Figures> {
    let jars = jars("org.apache.activemq", &["activemq-broker", "activemq-kahadb-store"], "6.1.4");
    compile("ActiveLoad", &jars);
    let servers = Servers::default();
    let address = free_address();
    let url = format!("tcp://{address}");
    let mut server = java(&jars, "-Xmx1G");
    servers.start("activemq", server.args(["ActiveLoad", "serve", &url]).arg(servers.path("data")));
    servers.until_open("activemq", address);
    let client = |queue: &str, bytes: usize, records: u64, mode: &str| {
        let arguments = format!("ActiveLoad {url} {queue} {bytes} {records} {mode}");
        number_after(&run(java(&jars, "-Xmx512m").args(arguments.split(' '))), "result ")
    };
    let mut out = Figures::default();
    // ActiveMQ handles a few thousand records a second, so the usual number would take an hour.
    let records = 6 * load.singles();
    for (size, bytes, _) in load.sizes() {
        for (verb, mode) in [("takes", "sends"), ("serves", "reads")] {
            let rate = client(&format!("load-{bytes}"), bytes, records, mode)?;
            out.put(format!("one broker {verb} {size}, records/s"), rate);
        }
    }
    out.put(DELIVERED, client("delivery", 100, load.singles(), "delivery")?);
    out.put(PEAK_MEMORY, largest(servers.processes(), Process::peak_mib));
    Ok(out)
}
