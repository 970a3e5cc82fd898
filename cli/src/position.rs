//! Checks a position of `--from` or `--to` against the logs of a topic. Only they tell whether a
//! number is an offset, or a time in a unit that the command line does not accept.

use crate::Output;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use std::time::{Duration, UNIX_EPOCH};
use weir_client::consumer::{self, From};
use weir_client::{Client, Error};
use weir_proto::v1;

/// Smallest number that may be a time in seconds since the epoch, which is in the year 2001.
const SECONDS_MIN: u64 = 1_000_000_000;
/// Limit of the partitions that are asked at one time.
const CONCURRENT_MAX: usize = 16;

/// Refuses a time in seconds that no partition has as an offset. Notes any other offset that is
/// beyond the end of a partition.
pub(crate) async fn check(
    client: &Client,
    topic: &str,
    position: From,
    output: Output,
) -> Result<(), Error> {
    check_partition(client, topic, None, position, output).await
}

/// As [`check`], for one partition or for all.
pub(crate) async fn check_partition(
    client: &Client,
    topic: &str,
    partition: Option<u32>,
    position: From,
    output: Output,
) -> Result<(), Error> {
    let From::Offset(offset) = position else { return Ok(()) };
    let partitions = client.topic(topic, v1::Action::Read).await?.partitions.len() as u32;
    let end = |partition: u32| async move {
        consumer::offsets(client, topic, partition, None).await.map(|log| log.high_watermark)
    };
    let partitions = partition.map_or(0..partitions, |only| only..only + 1);
    let ends = stream::iter(partitions).map(end).buffered(CONCURRENT_MAX);
    let ends: Vec<u64> = ends.try_collect().await?;
    let refused = |message| Error::Refused {
        code: tonic::Code::OutOfRange,
        reason: "OFFSET".into(),
        message,
    };
    if let Some(note) = compare(topic, offset, &ends).map_err(refused)? {
        output.note(note);
    }
    Ok(())
}

/// Returns the note or the refusal for an offset, given the end of each partition.
fn compare(topic: &str, offset: u64, ends: &[u64]) -> Result<Option<String>, String> {
    let shorter = ends.iter().filter(|end| **end < offset).count();
    if shorter == ends.len() && offset >= SECONDS_MIN {
        let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(offset));
        return Err(format!(
            "no partition of {topic} has the offset {offset}; if it is a time in seconds, write \
             {time}, or {offset}000 in ms"
        ));
    }
    let all = ends.len();
    Ok((shorter > 0).then(|| {
        format!("offset {offset} is beyond the end of {shorter} of {all} partitions of {topic}")
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_an_offset_if_a_partition_has_it_however_large_it_is() {
        let seconds = 1_769_846_400;
        assert_eq!(compare("t", seconds, &[seconds]), Ok(None));
        assert!(compare("t", seconds, &[3, seconds]).unwrap().unwrap().contains("1 of 2"));
        assert!(compare("t", 4, &[3]).unwrap().unwrap().contains("1 of 1"));
        let refusal = compare("t", seconds, &[3, seconds - 1]).unwrap_err();
        assert!(refusal.ends_with("write 2026-01-31T08:00:00Z, or 1769846400000 in ms"));
    }
}
