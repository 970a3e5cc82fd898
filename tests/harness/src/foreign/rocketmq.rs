//! A name server and one broker of Apache RocketMQ.

use super::servers::Servers;
use super::tools::{jars, java};
use crate::ports::{free_address, free_ports};
use serde_json::json;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Options with which RocketMQ's scripts open internal packages of the JVM.
const OPENED: [&str; 3] = [
    "--add-opens=java.base/java.nio=ALL-UNNAMED",
    "--add-exports=java.base/sun.nio.ch=ALL-UNNAMED",
    "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED",
];
/// Topics with their types and queues, because the proxy creates none. The first is measured, and
/// the others are those of `tests/system/clients/rocketmq.rs`, as is the group.
const TOPICS: [(&str, &str, u32); 6] = [
    ("singles", "NORMAL", 6),
    ("filtered", "NORMAL", 1),
    ("delayed", "DELAY", 1),
    ("pushed", "NORMAL", 3),
    ("ordered", "FIFO", 1),
    ("half", "TRANSACTION", 1),
];
const GROUPS: &str =
    r#"{"subscriptionGroupTable": {"fifo": {"groupName": "fifo", "consumeMessageOrderly": true}}}"#;

/// The broker has a heap of 1 GiB, and acknowledges a message before it is on disk.
pub struct RocketMq {
    /// The processes `names` and `broker`.
    pub servers: Servers,
    /// Address of the name server.
    pub names: SocketAddr,
}

impl RocketMq {
    /// Returns the folder with the jars of the servers, and of the client without gRPC.
    pub fn jars() -> PathBuf {
        jars("org.apache.rocketmq", &["rocketmq-proxy", "rocketmq-namesrv"], "5.3.3")
    }

    /// Returns the command for a server or a client, which writes its files beside the servers'.
    pub fn java(&self, jars: &Path, heap: &str) -> Command {
        let home = self.servers.path("");
        let mut command = java(jars, heap);
        command.args(OPENED).arg(format!("-Duser.home={}", home.display()));
        command.env("ROCKETMQ_HOME", home);
        command
    }

    /// With an address for `grpc`, the broker runs within its proxy, which saves a hop.
    pub fn start(grpc: Option<SocketAddr>) -> Self {
        let rocket = Self { servers: Servers::default(), names: free_address() };
        let Self { servers, names } = &rocket;
        let config = servers.file("names.conf", &format!("listenPort={}\n", names.port()));
        let mut server = rocket.java(&Self::jars(), "-Xmx256m");
        server.args(["org.apache.rocketmq.namesrv.NamesrvStartup", "-c"]).arg(config);
        servers.start("names", &mut server);
        servers.until_open("names", *names);
        // The broker also listens two ports below its own.
        let broker = SocketAddr::new(names.ip(), free_ports() + 2);
        let text = format!(
            "brokerClusterName=bench\nbrokerName=b\nbrokerId=0\nnamesrvAddr={names}\n\
             brokerIP1=127.0.0.1\nlistenPort={}\nhaListenPort={}\n\
             storePathRootDir={store}\nstorePathCommitLog={store}/commitlog\n\
             autoCreateTopicEnable=true\nflushDiskType=ASYNC_FLUSH\n\
             enablePropertyFilter=true\nrecallMessageEnable=true\n",
            broker.port(),
            free_address().port(),
            store = servers.path("store").display()
        );
        let config = servers.file("broker.conf", &text);
        let mut server = rocket.java(&Self::jars(), "-Xmx1G");
        server.arg("-Xms1G");
        if let Some(grpc) = grpc {
            servers.file("store/config/topics.json", &stored_topics());
            servers.file("store/config/subscriptionGroup.json", GROUPS);
            let proxy = json!({
                "rocketMQClusterName": "bench", "proxyMode": "local", "brokerConfigPath": config,
                "namesrvAddr": names, "grpcServerPort": grpc.port(),
                "remotingListenPort": free_address().port(),
            });
            let proxy = servers.file("proxy.json", &proxy.to_string());
            server.args(["org.apache.rocketmq.proxy.ProxyStartup", "-pc"]).arg(proxy);
        } else {
            server.args(["org.apache.rocketmq.broker.BrokerStartup", "-c"]).arg(config);
        }
        servers.start("broker", &mut server);
        servers.until_open("broker", grpc.unwrap_or(broker));
        std::thread::sleep(std::time::Duration::from_secs(3)); // by then it is registered
        rocket
    }
}

fn stored_topics() -> String {
    let topic = |(name, kind, queues): (&str, &str, u32)| {
        let topic = json!({
            "topicName": name, "perm": 6, "readQueueNums": queues, "writeQueueNums": queues,
            "attributes": {"message.type": kind},
        });
        (name.to_owned(), topic)
    };
    json!({"topicConfigTable": serde_json::Map::from_iter(TOPICS.map(topic))}).to_string()
}
