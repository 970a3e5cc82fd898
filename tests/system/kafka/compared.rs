//! Weir's responses are those of Kafka, except for the differences in
//! `tests/clients/kafka-probe-go/differences.txt`.

use super::probe;
use super::system::System;

async fn compare(script: &str) {
    let kafka = System::kafka();
    let weir = System::weir();
    let [theirs, ours] = [&kafka, &weir].map(|of| format!("{}/out", of.folder.path().display()));
    probe(&[script, &kafka.bootstrap, &theirs]).await;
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
