//! Consumers and single messages, through a broker that does not lead their partition.

use crate::node::available;
use crate::small_clients::{Stubs, call, reason, request, shared};
use crate::trio::Trio;
use weir_proto::v1::{self, MessageState, subscriber_client::SubscriberClient};

#[tokio::test(flavor = "multi_thread")]
async fn the_holder_of_a_message_is_shown_and_skipping_it_leaves_the_others() {
    let trio = Trio::open().await;
    trio.topic_with("t", 1, 1).await;
    trio.subscribe("s", shared("t")).await;
    let follower = Stubs(trio.channel(trio.follower("t", 0).await).await);
    let mut stub = SubscriberClient::new(follower.0.clone());
    follower.publish(request(&["a", "b", "c", "d"], "")).await.unwrap();

    let mut receive = tonic::Request::new(v1::ReceiveRequest {
        subscription: "s".into(),
        consumer: "pod-7-\n1".into(),
        max_outstanding_messages: Some(1),
        ..Default::default()
    });
    receive.metadata_mut().insert("weir-client", "pod-7".parse().unwrap());
    let mut stream = stub.receive(receive).await.unwrap().into_inner();
    let mut next = async || loop {
        if let Some(message) = stream.message().await.unwrap().unwrap().messages.pop() {
            return message.offset;
        }
    };
    assert_eq!(next().await, 0);

    let held = call!(stub, describe_message(MessageRequest { subscription: "s" })).unwrap();
    assert_eq!(held.state(), MessageState::Leased);
    let holder = held.holder.unwrap();
    assert_eq!((holder.name.as_str(), holder.held), (r"pod-7-\n1", 1));
    let mut connections = v1::connections_client::ConnectionsClient::new(follower.0.clone());
    let listed = call!(connections, list_connections(ListConnectionsRequest { contains: "pod-7" }));
    assert_eq!(listed.unwrap().connections, [holder.connection.unwrap()]);

    let mut skip = async |offsets: &[u64]| {
        call!(stub, skip(SkipRequest { subscription: "s", offsets: offsets }))
            .map(|response| response.skipped)
    };
    assert_eq!(reason(skip(&[1, 4]).await), "OFFSET");
    assert_eq!(reason(skip(&[u64::MAX]).await), "OFFSET");
    assert_eq!(reason(skip(&[]).await), "INVALID");
    assert_eq!(reason(skip(&[1; 1_001]).await), "INVALID");
    assert_eq!(skip(&[2, 0]).await.unwrap(), 2);
    assert_eq!(next().await, 1);
    assert_eq!(skip(&[0, 1]).await.unwrap(), 1);
    assert_eq!(next().await, 3);

    let redriven = call!(stub, redrive(MessageRequest { subscription: "s", offset: 3u64 }));
    assert_eq!(reason(redriven), "INVALID", "it is not the position of a redrive");
    drop(stream);
    trio.stop().await;
}
