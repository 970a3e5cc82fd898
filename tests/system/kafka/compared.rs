//! Weir's answers are those of the Kafka in `KAFKA_SERVERS`, except for the differences in
//! `tests/clients/kafka-probe-go/differences.txt`.

use super::{Brokers, probe};

async fn compare(script: &str) {
    let kafka = std::env::var("KAFKA_SERVERS").expect("weir-bench-peers --beside-kafka sets it");
    let (weir, folder) = (Brokers::start().await, tempfile::tempdir().unwrap());
    let [theirs, ours] =
        ["kafka", "weir"].map(|name| format!("{}/{name}", folder.path().display()));
    probe(&[script, &kafka, &theirs]).await;
    probe(&[script, &weir.bootstrap, &ours]).await;
    print!("{}", probe(&["compare", &theirs, &ours]).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Go and Kafka: make kafka-clients"]
async fn requests_are_answered_as_by_kafka() {
    compare("requests").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Go and Kafka: make kafka-clients"]
async fn the_tools_of_kafka_print_the_same_text() {
    compare("tools").await;
}
