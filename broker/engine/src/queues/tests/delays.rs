//! Delayed messages in transactions.

use super::*;
use crate::transactions::{NativeCommit, StagedPublish, TransactionName};
use crate::{Engine, retry_until};
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(60);
const HOUR_MS: u64 = 3_600_000;

fn staged(record: Record, due_ms: Option<u64>) -> StagedPublish {
    let due_ms = Vec::from_iter(due_ms);
    StagedPublish { topic: full("t"), records: vec![record], due_ms, ..Default::default() }
}

async fn end_of(engine: &Engine, topic: &str) -> u64 {
    let group = engine.find_partition(topic, 0).unwrap().group;
    engine.led_partition(group).await.unwrap().tail.high_watermark()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_schedules_its_delayed_messages_once_or_stores_nothing() {
    let engine = testing::start().await;
    engine.create_topic(1).await;
    let broker = Broker::new(engine.clone());
    let session = Session::default();
    let name = TransactionName::new(full("id"));

    let deadline = Instant::now() + TIMEOUT;
    let is_transient = crate::error::Error::is_transient;
    let init = || broker.transactions.init(&session, &name);
    let epoch = retry_until(deadline, is_transient, init).await.unwrap();
    let due_ms = records::now_ms() + HOUR_MS;
    let commit = async |delayed: Record| {
        let publishes = vec![staged(Record::default(), None), staged(delayed, Some(due_ms))];
        let commit = NativeCommit { epoch, sequence: 1, publishes, waits: true, acks: Vec::new() };
        let send = || broker.transactions.commit(&session, &name, commit.clone());
        retry_until(deadline, is_transient, send).await.map_err(|error| error.kind)
    };

    let topic = engine.find_partition(&full("t"), 0).unwrap();
    let value = Some(vec![0; topic.batch_bytes_max as usize].into());
    assert_eq!(commit(Record { value, ..Default::default() }).await, Err(ErrorKind::TooLarge));
    assert_eq!(end_of(&engine, &full("t")).await, 0);

    for _ in 0..2 {
        commit(Record::default()).await.unwrap();
    }
    assert_eq!(end_of(&engine, &full("t")).await, 1);
    assert_eq!(end_of(&engine, &broker.schedules.log_of(topic.topic_id)).await, 1);
}
