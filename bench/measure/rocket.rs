//! RocketMQ: a name server and one broker, driven by its own client.

use crate::run::{Stage, free_port, jars, java, java_client, loopback, result_of, run};
use crate::{Args, Figures, Load, weir};
use std::path::{Path, PathBuf};
use std::process::Command;

const VERSION: &str = "5.3.3";
/// Version of the gRPC client.
const CLIENT_VERSION: &str = "5.2.0";
/// Options with which RocketMQ's scripts open internal packages of the JVM.
const OPENED: [&str; 3] = [
    "--add-opens=java.base/java.nio=ALL-UNNAMED",
    "--add-exports=java.base/sun.nio.ch=ALL-UNNAMED",
    "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED",
];

pub(crate) const SETTINGS: &str = "5.3.3, a name server and one broker with a heap of 1 GiB, \
    asynchronous flush (an acknowledged message is not on disk yet); batches of 500 from \
    4 threads; *singles*: one by one from 32 threads; its client (bench/clients/RocketLoad.java)";

/// Topics of a new broker, with their types and queues. The proxy does not create topics. All but
/// the first are those of `tests/system/clients/rocketmq.rs`.
const TOPICS: [(&str, &str, u32); 5] = [
    ("singles", "NORMAL", 6),
    ("filtered", "NORMAL", 1),
    ("delayed", "DELAY", 1),
    ("pushed", "NORMAL", 3),
    ("ordered", "FIFO", 1),
];
/// The stored consumer groups of a new broker.
const GROUPS: &str =
    r#"{"subscriptionGroupTable": {"fifo": {"groupName": "fifo", "consumeMessageOrderly": true}}}"#;

fn stored_topics() -> String {
    let topic = |(name, kind, queues): (&str, &str, u32)| {
        let topic = serde_json::json!({
            "topicName": name, "perm": 6, "readQueueNums": queues, "writeQueueNums": queues,
            "attributes": {"message.type": kind},
        });
        (name.to_owned(), topic)
    };
    serde_json::json!({"topicConfigTable": serde_json::Map::from_iter(TOPICS.map(topic))})
        .to_string()
}

fn server_jars(cache: &Path) -> anyhow::Result<PathBuf> {
    let folder = cache.join(format!("rocketmq-proxy-{VERSION}"));
    let artifacts = ["rocketmq-proxy", "rocketmq-namesrv"]
        .map(|a| format!("org.apache.rocketmq:{a}:{VERSION}"));
    jars(&folder, &artifacts.each_ref().map(String::as_str))?;
    Ok(folder)
}

fn program(stage: &Stage, jars_at: &Path, heap: &str) -> anyhow::Result<Command> {
    let (mut command, home) = (java(jars_at, heap), stage.folder("home")?);
    command.args(OPENED).arg(format!("-Duser.home={}", home.display())).env("ROCKETMQ_HOME", &home);
    Ok(command)
}

/// Starts a name server and a broker, and returns the address of the former. With a port for
/// `grpc`, the broker runs within its proxy, which saves a hop.
fn start(jars_at: &Path, grpc: Option<u16>) -> anyhow::Result<(Stage, String)> {
    let mut stage = Stage::new()?;
    let (names, broker, replicas) = (free_port()?, free_port()?, free_port()?);
    let config = stage.file("names.conf", &format!("listenPort={names}\n"))?;
    let mut server = program(&stage, jars_at, "-Xmx256m")?;
    server.args(["org.apache.rocketmq.namesrv.NamesrvStartup", "-c"]).arg(config);
    stage.start("names", &mut server)?;
    stage.until_open("names", loopback(names))?;
    let text = format!(
        "brokerClusterName=bench\nbrokerName=b\nbrokerId=0\n\
         namesrvAddr=127.0.0.1:{names}\nbrokerIP1=127.0.0.1\nlistenPort={broker}\n\
         haListenPort={replicas}\nstorePathRootDir={0}\nstorePathCommitLog={0}/commitlog\n\
         autoCreateTopicEnable=true\nflushDiskType=ASYNC_FLUSH\n\
         enablePropertyFilter=true\nrecallMessageEnable=true\n",
        stage.folder("store")?.display()
    );
    let config = stage.file("broker.conf", &text)?;
    let mut server = program(&stage, jars_at, "-Xmx1G")?;
    server.arg("-Xms1G");
    if let Some(port) = grpc {
        let stored = stage.folder("store/config")?;
        std::fs::write(stored.join("topics.json"), stored_topics())?;
        std::fs::write(stored.join("subscriptionGroup.json"), GROUPS)?;
        let proxy = serde_json::json!({
            "rocketMQClusterName": "bench", "proxyMode": "local", "brokerConfigPath": config,
            "namesrvAddr": loopback(names), "grpcServerPort": port,
            "remotingListenPort": free_port()?,
        });
        let proxy = stage.file("proxy.json", &proxy.to_string())?;
        server.args(["org.apache.rocketmq.proxy.ProxyStartup", "-pc"]).arg(proxy);
    } else {
        server.args(["org.apache.rocketmq.broker.BrokerStartup", "-c"]).arg(config);
    }
    stage.start("broker", &mut server)?;
    stage.until_open("broker", loopback(grpc.unwrap_or(broker)))?;
    std::thread::sleep(std::time::Duration::from_secs(3)); // by then it is registered
    Ok((stage, loopback(names).to_string()))
}

/// Prints how fast RocketMQ's gRPC client sends single messages to three brokers of Weir, which
/// sync them, and to one of RocketMQ, which does not.
pub(crate) fn compare_singles(args: &Args) -> anyhow::Result<()> {
    let client = args.cache.join(format!("rocketmq-client-{CLIENT_VERSION}"));
    jars(&client, &[&format!("org.apache.rocketmq:rocketmq-client-java:{CLIENT_VERSION}")])?;
    java_client(&client, "RocketSingles", include_str!("../clients/RocketSingles.java"))?;
    let topic = weir::topic("singles", 6, 3, "");
    let weir = weir::start(&args.weir, 3, &["--apis=rocketmq".as_ref()], topic)?;
    let port = free_port()?;
    let (stage, _) = start(&server_jars(&args.cache)?, Some(port))?;
    let mut command = program(&stage, &client, "-Xmx512m")?;
    command.arg("RocketSingles").args([args.rounds.to_string(), args.scale.to_string()]);
    let pid = |stage: &Stage, name| stage.pid(name).map(|pid| pid.to_string());
    command.args(weir.servers.split(',').next()).args(pid(&weir.stage, "weir"));
    command.arg(loopback(port).to_string()).args(pid(&stage, "broker"));
    print!("{}", run(&mut command)?);
    Ok(())
}

/// Runs a shell command with the address of a new RocketMQ in `ROCKETMQ_PROXY`.
pub(crate) fn run_beside(cache: &Path, command: &str) -> anyhow::Result<()> {
    let port = free_port()?;
    let _running = start(&server_jars(cache)?, Some(port))?;
    let mut shell = Command::new("sh");
    let status = shell.args(["-c", command]).env("ROCKETMQ_PROXY", loopback(port).to_string());
    anyhow::ensure!(status.status()?.success(), "'{command}' failed");
    Ok(())
}

pub(crate) fn figures(cache: &Path, load: &Load) -> anyhow::Result<Figures> {
    let jars_at = server_jars(cache)?;
    java_client(&jars_at, "RocketLoad", include_str!("../clients/RocketLoad.java"))?;
    let (stage, servers) = start(&jars_at, None)?;
    let client = |topic: &str, bytes: usize, records: u64, mode: &str| {
        let mut command = program(&stage, &jars_at, "-Xmx512m")?;
        command.args([
            "RocketLoad",
            &servers,
            topic,
            &bytes.to_string(),
            &records.to_string(),
            mode,
        ]);
        result_of(&mut command)
    };
    let mut out = Figures::default();
    for (name, bytes, records) in load.sizes() {
        let topic = format!("load-{bytes}");
        out.put(&format!("one {name}"), client(&topic, bytes, records / 2, "batches")?);
        out.put(&format!("read {name}"), client(&topic, bytes, records / 2, "reads")?);
        out.put(
            &format!("one {name}, singles"),
            client("singles", bytes, 20 * load.singles, "singles")?,
        );
    }
    out.put("latency one, memory p50 µs", client("latency", 100, load.singles, "latency")?);
    out.put("memory MiB", stage.memory_mib());
    Ok(out)
}
