//! The tasks that publish, and the creation of topics.

use crate::{flag, read_line, reason_of, record, timeout, value_of};
use anyhow::{Context as _, Result};
use std::time::{Duration, SystemTime};
use tokio::sync::OnceCell;
use tokio::task::JoinSet;
use weir_client::producer::{Options, Position, Producer};
use weir_client::requester::Requester;
use weir_client::schedule::schedule;
use weir_client::{Client, Error, Record, proto};

async fn open(client: &Client, topic: &str) -> Result<Producer, Error> {
    let defaults = Options::default();
    let memory_bytes = flag("buffer-bytes").unwrap_or(defaults.memory_bytes);
    Producer::open(client, topic, Options { memory_bytes, deadline: timeout(), ..defaults }).await
}

pub(crate) async fn singly(client: &Client, topic: &str) -> Result<()> {
    let producer = OnceCell::new();
    while let Some(line) = read_line().await {
        let mut record = Record { key: Some("k".into()), ..record(&line) };
        record.set_header("h", "v");

        let producer = producer.get_or_try_init(|| open(client, topic)).await?;
        println!("stored {}", producer.send(record).await?.await?.offset);
    }
    Ok(())
}

/// Returns the value as it is given, the record, and its delay.
fn parse(line: &str) -> Result<(String, Record, Option<Duration>)> {
    let mut words = line.split(' ');
    let key = words.next().filter(|key| *key != "-").map(|key| key.to_owned().into());
    let given = words.next().context("the line has no value")?;
    let value = match given.strip_prefix('*') {
        Some(size) => "x".repeat(size.parse()?),
        None => given.to_owned(),
    };
    let delay = words.next().map(str::parse).transpose()?.map(Duration::from_millis);
    Ok((given.to_owned(), Record { key, ..record(&value) }, delay))
}

pub(crate) async fn pipelined(client: &Client, topic: &str) -> Result<()> {
    let producer = OnceCell::new();
    let mut outcomes = JoinSet::new();
    while let Some(line) = read_line().await {
        if line == "echo" {
            println!("echo");
            continue;
        }
        if line == "flush" {
            std::mem::take(&mut outcomes).join_all().await;
            println!("flushed");
            continue;
        }

        let (value, record, delay) = parse(&line)?;
        if let Some(delay) = delay {
            let list = schedule(client, topic, vec![(record, SystemTime::now() + delay)]).await?;
            println!("stored {value} {} {}", list[0].partition, list[0].offset);
            continue;
        }

        let receipt = match producer.get_or_try_init(|| open(client, topic)).await {
            Ok(producer) => producer.send(record).await,
            Err(error) => Err(error),
        };
        outcomes.spawn(async move {
            match async { receipt?.await }.await {
                Ok(Position { partition, offset }) => {
                    println!("stored {value} {partition} {offset}")
                }
                Err(error) => println!("failed {value} {}", reason_of(&error)),
            }
        });
    }
    outcomes.join_all().await;
    Ok(())
}

pub(crate) async fn request(client: &Client, topic: &str) -> Result<()> {
    let requester = Requester::open(client);
    while let Some(line) = read_line().await {
        match requester.request(topic, record(&line), timeout()).await {
            Ok(reply) => println!("reply {}", value_of(&reply)),
            Err(error) => println!("failed {}", reason_of(&error)),
        }
    }
    Ok(())
}

pub(crate) async fn create(client: &Client, name: &str) -> Result<()> {
    let mut admin = client.admin().await?;
    let cluster = client.cluster();

    if cluster.topic(name).is_none() {
        let spec = Some(proto::TopicSpec { partitions: 3, replicas: 1, ..Default::default() });
        let request = proto::ApplyTopicRequest { name: name.into(), spec, ..Default::default() };
        admin.apply_topic(request).await.map_err(Error::from)?;
    }
    if cluster.subscription(name).is_none() {
        let mode = proto::SubscriptionMode::Shared.into();
        let spec = Some(proto::SubscriptionSpec { topic: name.into(), mode, ..Default::default() });
        let request =
            proto::ApplySubscriptionRequest { name: name.into(), spec, ..Default::default() };
        admin.apply_subscription(request).await.map_err(Error::from)?;
    }
    println!("created");
    Ok(())
}
