//! The disk space of topics with different retention, whose batches share payload files.

use crate::cluster::{launch, make_topic_of, publish_all, read_all, start};
use weir_client::Record;
use weir_harness::{disk_bytes, eventually};
use weir_proto::v1;

const VALUE_BYTES: u64 = 512 << 10;
/// Turns in which the topic `t` gets four values, and the topic `brief` five times as many.
const TURNS: u64 = 60;

fn value(number: u64) -> Record {
    Record { value: Some(vec![number as u8; VALUE_BYTES as usize].into()), ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_records_free_their_space_between_those_that_are_kept() {
    let (cluster, client) = start(1).await;
    let retention_bytes = Some(1 << 20);
    let spec = v1::TopicSpec { partitions: 1, replicas: 1, retention_bytes, ..Default::default() };
    make_topic_of(&client, "brief", spec).await;
    for turn in 0..TURNS {
        publish_all(&client, "t", (4 * turn..4 * turn + 4).map(value)).await.unwrap();
        publish_all(&client, "brief", (0..20).map(value)).await.unwrap();
    }
    let kept = 4 * TURNS * VALUE_BYTES;
    let reserve = cluster.data.path().join("reserve").metadata().unwrap().len();
    eventually("the garbage is freed", async || {
        match disk_bytes(&cluster.data.path().join("db")) {
            bytes if bytes > kept * 3 / 2 + reserve => Err(bytes),
            _ => Ok(()),
        }
    })
    .await;
    eventually("the moves are counted", async || {
        cluster.metric(0, "weir_store_moved_bytes_total ").await > 0.0
    })
    .await;

    let (_cluster, client) = launch(cluster.kill_all());
    let values = read_all(&client, "t", 1).await.into_iter().map(|message| message.record.value);
    assert!(values.eq((0..4 * TURNS).map(|number| value(number).value)));
}
