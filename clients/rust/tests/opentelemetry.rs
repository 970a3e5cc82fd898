//! Records get the trace of the current span.

use opentelemetry::Context;
use opentelemetry::trace::{FutureExt as _, SpanContext, TraceContextExt as _, TraceFlags};
use std::time::UNIX_EPOCH;
use weir_client::producer::Producer;
use weir_client::requester::{Requester, reply};
use weir_client::schedule::schedule;
use weir_client::subscriber::Subscriber;
use weir_client::{Client, Record};
use weir_harness::{Cluster, PATIENCE, eventually};

const MANIFESTS: &str = "apiVersion: weir.dev/v1alpha1\nkind: Topic\nmetadata: {name: t}\n\
    spec: {partitions: 1}\n---\napiVersion: weir.dev/v1alpha1\nkind: Subscription\n\
    metadata: {name: s}\nspec: {topic: t, start: earliest}\n";
const TRACE: [Option<&str>; 2] =
    [Some("00-000000000000000000000000000000ab-00000000000000cd-01"), Some("a=1")];

fn span() -> Context {
    let state = "a=1".parse().unwrap();
    let span =
        SpanContext::new(0xab_u128.into(), 0xcd_u64.into(), TraceFlags::SAMPLED, false, state);
    Context::new().with_remote_span_context(span)
}

fn trace_of(record: &Record) -> [Option<&str>; 2] {
    ["traceparent", "tracestate"].map(|name| str::from_utf8(record.header(name)?).ok())
}

async fn next(subscriber: &mut Subscriber) -> Record {
    let delivered = tokio::time::timeout(PATIENCE, subscriber.next()).await;
    let delivered = delivered.unwrap().unwrap().unwrap();
    let record = delivered.message.record.clone();
    delivered.ack();
    record
}

#[tokio::test(flavor = "multi_thread")]
async fn every_way_to_send_adds_the_current_span_to_a_record_without_a_trace() {
    let manifests = tempfile::tempdir().unwrap();
    std::fs::write(manifests.path().join("a.yaml"), MANIFESTS).unwrap();
    let cluster = Cluster::builder().manifests(&manifests).start();
    let client = Client::new(&cluster.servers).unwrap();
    eventually("the manifests are applied", async || {
        client.refresh().await.is_ok_and(|known| known.subscription("s").is_some())
    })
    .await;
    let producer = Producer::open(&client, "t", Default::default()).await.unwrap();
    let mut subscriber = Subscriber::open(&client, "s", Default::default()).await.unwrap();

    producer.send(Record::default()).await.unwrap();
    assert_eq!(trace_of(&next(&mut subscriber).await), [None, None]);

    producer.send(Record::default()).with_context(span()).await.unwrap();
    assert_eq!(trace_of(&next(&mut subscriber).await), TRACE);

    let mut own = Record::default();
    own.set_header("traceparent", "own");
    producer.send(own).with_context(span()).await.unwrap();
    assert_eq!(trace_of(&next(&mut subscriber).await), [Some("own"), None]);

    let due = vec![(Record::default(), UNIX_EPOCH)];
    schedule(&client, "t", due).with_context(span()).await.unwrap();
    assert_eq!(trace_of(&next(&mut subscriber).await), TRACE);

    let requester = Requester::open(&client);
    let ask = requester.request("t", Record::default(), PATIENCE).with_context(span());
    let answer = async {
        let request = next(&mut subscriber).await;
        assert_eq!(trace_of(&request), TRACE);
        reply(&client, &request, Record::default()).with_context(span()).await.unwrap();
    };
    let (replied, ()) = tokio::join!(ask, answer);
    assert_eq!(trace_of(&replied.unwrap()), TRACE);
}
