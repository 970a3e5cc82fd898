//! NATS JetStream: three servers with a stream in files, which they sync every two minutes.
//! `nats bench` publishes asynchronously, and awaits 500 acknowledgements at a time.

use super::output::number_before;
use crate::load::Load;
use crate::native::PEAK_MEMORY;
use crate::table::Figures;
use crate::weir::largest;
use std::process::Command;
use weir_harness::foreign::{Servers, cache, run};
use weir_harness::{Process, free_address};

const SERVER: &str = "github.com/nats-io/nats-server/v2@v2.15.2";
const CLIENT: &str = "github.com/nats-io/natscli/nats@v0.5.1";

pub(crate) fn figures(load: &Load) -> anyhow::Result<Figures> {
    let bin = cache("nats-2.15.2");
    for (module, name) in [(SERVER, "nats-server"), (CLIENT, "nats")] {
        if !bin.join(name).exists() {
            run(Command::new("go").args(["install", module]).env("GOBIN", &bin).env("GOFLAGS", ""));
        }
    }
    let servers = Servers::default();
    let [clients, peers] = [(); 2].map(|()| [(); 3].map(|()| free_address()));
    let routes = peers.map(|peer| format!("nats://{peer}")).join(",");
    for (at, (client, peer)) in clients.into_iter().zip(peers).enumerate() {
        let name = format!("nats-{at}");
        let text = format!(
            "listen: {client}\nserver_name: {name}\n\
             jetstream {{store_dir: {:?}, max_file: 100GB}}\n\
             cluster {{name: bench, listen: {peer}, routes: [{routes}]}}\n",
            servers.path(&name)
        );
        let config = servers.file(&format!("{name}.conf"), &text);
        servers.start(&name, Command::new(bin.join("nats-server")).arg("-c").arg(config));
    }
    for (at, client) in clients.into_iter().enumerate() {
        servers.until_open(&format!("nats-{at}"), client);
    }
    std::thread::sleep(std::time::Duration::from_secs(3)); // by then the metadata has a leader
    let publish = |how: &str, stream: &str, bytes: usize, records: u64| {
        let arguments = format!(
            "--server nats://{} bench js pub {how} --stream {stream} --size {bytes} --msgs \
             {records} --no-progress --replicas 3 --storage file --create --purge {stream}.subject",
            clients[0]
        );
        number_before(&run(Command::new(bin.join("nats")).args(arguments.split(' '))), " msgs/sec")
    };
    let mut out = Figures::default();
    for (size, bytes, records) in load.sizes() {
        let rate = publish("async --batch 500", &format!("three{bytes}"), bytes, records / 5)?;
        out.put(format!("publish {size} to three brokers, records/s"), rate);
    }
    let rate = publish("sync", "latency", 100, load.singles())?;
    out.put("three brokers acknowledge one record, mean µs", 1e6 / rate);
    out.put(PEAK_MEMORY, largest(servers.processes(), Process::peak_mib));
    Ok(out)
}
