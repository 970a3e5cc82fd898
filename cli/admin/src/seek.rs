//! The offsets to which a seek leads.

use crate::groups::CONCURRENT_MAX;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use weir_client::consumer::{self, From};
use weir_client::{Client, Error};
use weir_proto::v1;

/// Returns the offset of a position in each partition of a topic.
pub async fn positions(client: &Client, topic: &str, to: From) -> Result<v1::GroupTopic, Error> {
    let found = client.topic(topic, v1::Action::Read).await?;
    let position = |partition: u32| async move {
        let time_ms = if let From::Time(time_ms) = to { Some(time_ms) } else { None };
        let log = consumer::offsets(client, topic, partition, time_ms).await?;
        let offset = match to {
            From::Earliest => log.start_offset,
            From::Time(_) => log.offset,
            From::Offset(offset) => offset.min(log.high_watermark).max(log.start_offset),
            _ => log.high_watermark,
        };
        Ok::<_, Error>(v1::GroupOffset { partition, offset: offset as i64 })
    };
    let all = stream::iter(0..found.partitions.len() as u32).map(position).buffered(CONCURRENT_MAX);
    Ok(v1::GroupTopic { name: found.name, offsets: all.try_collect().await? })
}
