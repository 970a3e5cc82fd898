//! Brokers in this process, and a client that reaches them without a socket.

use anyhow::Context as _;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use weir_broker::Running;
use weir_broker::config::Config;
use weir_client::consumer::{From, Message, read_partition};
use weir_client::producer::{Options, Producer};
use weir_client::{Client, Error, Record, proto as v1};
use weir_harness::{Addresses, PATIENCE, eventually};

/// One or three brokers, which end when this is dropped.
pub struct Embedded {
    runtime: Runtime,
    client: Client,
    _brokers: Vec<Running>,
    _folder: TempDir,
}

impl Embedded {
    /// Starts `brokers` brokers, whose names begin with `name`. Their topics `synced` and `memory`
    /// have one partition with a replica on every broker.
    pub fn start(name: &str, brokers: usize) -> anyhow::Result<Self> {
        let runtime = weir_broker::runtime()?;
        let folder = tempfile::tempdir()?;
        let names: Vec<String> = (0..brokers).map(|at| format!("{name}-{at}")).collect();
        let all = Vec::from_iter(names.iter().map(|name| (name, Addresses::free())));
        let peers = Vec::from_iter(all.iter().map(|(name, at)| format!("{name}={}", at.peer)));
        let configs = all.iter().map(|(name, at)| {
            let flags = ["--name", name, "--peers", &peers.join(",")];
            Config { inproc: true, ..at.config(&folder.path().join(name), &flags) }
        });
        let seeds: Vec<String> = names.iter().map(|name| format!("inproc:{name}")).collect();
        let (running, client) = runtime.block_on(async {
            let running = futures::future::try_join_all(configs.map(weir_broker::start)).await?;
            let client = Client::new(&seeds.join(","))?;
            client.connect(PATIENCE).await?;
            for (name, quorum_memory) in [("synced", false), ("memory", true)] {
                let spec = v1::TopicSpec {
                    partitions: 1,
                    replicas: brokers as u32,
                    quorum_memory,
                    ..Default::default()
                };
                let request = v1::ApplyTopicRequest {
                    name: name.into(),
                    spec: Some(spec),
                    ..Default::default()
                };
                // three brokers respond before they have elected a leader
                eventually("the topic has a leader", async || {
                    client.admin().await?.apply_topic(request.clone()).await?;
                    client.refresh().await?.leader(name, 0).context("it has none")
                })
                .await;
            }
            anyhow::Ok((running, client))
        })?;
        Ok(Self { runtime, client, _brokers: running, _folder: folder })
    }

    /// Sends `times` messages one after the other, and returns how long each took until it was
    /// acknowledged, or until a reader had it.
    pub fn one_by_one(
        &self,
        topic: &'static str,
        times: u64,
        until_read: bool,
    ) -> anyhow::Result<Vec<Duration>> {
        let client = self.client.clone();
        // on a worker thread, so that the tasks it wakes stay on that thread's processor
        self.runtime.block_on(self.runtime.spawn(async move {
            let options = Options { linger: Duration::ZERO, ..Default::default() };
            let producer = Producer::open(&client, topic, options).await?;
            let (sender, mut reader) = mpsc::channel::<Result<Vec<Message>, Error>>(64);
            if until_read {
                tokio::spawn(read_partition(
                    client,
                    topic.to_owned(),
                    0,
                    From::Latest,
                    false,
                    sender,
                ));
                // the reader begins at the end that the topic has when it starts
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            let mut took = Vec::new();
            for at in 0..times + 100 {
                let record = Record {
                    value: Some(vec![b'x'; 100].into()),
                    timestamp_ms: 1,
                    ..Default::default()
                };
                let begun = Instant::now();
                let receipt = producer.send_to(0, record).await?;
                if until_read {
                    reader.recv().await.context("the reader ended")??;
                } else {
                    receipt.await?;
                }
                if at >= 100 {
                    took.push(begun.elapsed()); // the first ones only warm up
                }
            }
            Ok(took)
        }))?
    }
}
