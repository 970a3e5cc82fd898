//! The wait of deliveries for more urgent messages.

use super::*;
use crate::subscribe::dispatcher::Update;
use crate::subscribe::response::Content;

#[test]
fn a_backlog_is_ranked_for_a_consumer_that_asks_long_after_its_head_was_read() {
    run(1, async |rig| {
        rig.declare("q", |spec| spec.subscription.priorities = true).await;
        // Each of them takes a turn to read.
        let mut large = Record { value: Some(vec![0; 5 << 20].into()), ..Default::default() };
        for priority in ["0", "0", "0", "9"] {
            large.set_header("weir-priority", priority);
            rig.publish("q", std::slice::from_ref(&large)).await.unwrap();
        }

        let (consumer, mut inlet) = rig.attach(&Session::default(), "q").await.unwrap();
        sleep(10_000).await;
        consumer.update(Update { credit: 1, ..Default::default() }).await;

        let first = loop {
            let sent = inlet.recv().await.unwrap().unwrap();
            if let Content::Messages(all) = sent.response.content {
                break all[0].offset;
            }
        };
        assert_eq!(first, 3);
    });
}
