//! `Read`.

use crate::small_clients::{Stubs, reason, request};
use crate::trio::Trio;
use futures::TryStreamExt as _;
use tonic::Status;
use weir_proto::v1::log_client::LogClient;
use weir_proto::v1::{self, read_request::Start};

/// Returns the partitions and offsets in order, and the position at the end.
async fn read(
    at: &Stubs,
    partition: Option<u32>,
    start: Option<Start>,
) -> Result<(Vec<(u32, u64)>, Start), Status> {
    let request = v1::ReadRequest { topic: "t".into(), partition, start, follow: false };
    let stream = LogClient::new(at.0.clone()).read(request).await?.into_inner();
    let responses: Vec<_> = stream.try_collect().await?;

    let messages = responses.iter().flat_map(|response| &response.messages);
    let mut places = Vec::from_iter(messages.map(|message| (message.partition, message.offset)));
    places.sort_by_key(|(partition, _)| *partition);
    Ok((places, Start::Position(responses.last().unwrap().position.clone())))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_ends_with_the_topic_and_continues_at_another_broker() {
    let trio = Trio::open().await;
    trio.topic_with("t", 3, 1).await;
    let (a, b) = (Stubs(trio.channel(0).await), Stubs(trio.channel(1).await));
    let publish = async |partition| {
        let mut one = v1::PublishRequest { partition: Some(partition), ..request(&[""], "") };
        one.messages[0].value = Some(vec![0; 300_000].into()); // a fetch for each
        a.publish(one).await.unwrap();
    };
    for partition in [0, 2, 2, 2] {
        publish(partition).await;
    }

    let (places, end) = read(&a, None, None).await.unwrap();
    assert_eq!(places, [(0, 0), (2, 0), (2, 1), (2, 2)]);
    let (places, end_of_one) = read(&a, Some(2), Some(Start::Offset(1))).await.unwrap();
    assert_eq!(places, [(2, 1), (2, 2)]);
    assert_eq!(read(&a, Some(0), Some(Start::TimeMs(1))).await.unwrap().0, [(0, 0)]);
    assert_eq!(read(&a, None, Some(Start::Latest(true))).await.unwrap().0, []);

    publish(1).await;
    publish(2).await;
    assert_eq!(read(&b, None, Some(end)).await.unwrap().0, [(1, 0), (2, 3)]);
    assert_eq!(read(&b, Some(2), Some(end_of_one)).await.unwrap().0, [(2, 3)]);

    assert_eq!(reason(read(&a, None, Some(Start::Offset(0))).await), "PARTITION");
    assert_eq!(reason(read(&a, Some(0), Some(Start::Offset(9))).await), "OFFSET");
    assert_eq!(reason(read(&a, Some(u32::MAX), None).await), "NO_PARTITION");
    trio.stop().await;
}
