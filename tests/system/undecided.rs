//! What the command line says about transactions that are not decided.

use crate::cluster::{good, launch, run};
use std::io::Write as _;
use std::process::Command;
use weir_harness::{Cluster, Spawned, eventually};

/// Returns the output and the notes of a command line whose arguments have no spaces.
fn said(cluster: &Cluster, line: &str) -> String {
    let (_, printed, notes) = run(cluster, &Vec::from_iter(line.split(' ')), "");
    printed + &notes
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_that_lacks_the_records_behind_an_open_transaction_says_so() {
    let (cluster, client) = launch(Cluster::builder().brokers(1).kafka());
    good(&cluster, &["topic", "create", "t", "--cleanup-policy=compactAndDelete"], "");
    good(&cluster, &["subscription", "create", "s", "--topic=t"], "");
    let lines = [
        "consume t --until-end",
        "consume t --last 1",
        "topic get t k",
        "topic trim t --all --dry-run",
        "subscription peek s",
        "subscription describe s",
        "subscription purge s --dry-run",
    ];
    let has_note = |line| said(&cluster, line).contains("an open transaction hides");
    assert_eq!(lines.map(has_note), [false; 7]);

    // kcat holds back the end of its input, and commits only when that is closed.
    let mut kcat = Command::new("kcat");
    kcat.args(["-P", "-b", &cluster.addresses("kafka")[0], "-t", "t", "-k", "k"]);
    let (input, mut values) = std::io::pipe().unwrap();
    let _producer = Spawned::new(kcat.args(["-X", "transactional.id=p"]).stdin(input));
    values.write_all("open\n".repeat(2_000).as_bytes()).unwrap();
    let log = async || weir_client::consumer::offsets(&client, "t", 0, None).await.unwrap();
    eventually("records are held back", async || log().await.held_back > 0).await;
    assert_eq!(lines.map(has_note), [true; 7]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_and_a_restore_name_the_half_messages_of_their_topics() {
    let (cluster, client) = launch(Cluster::builder().brokers(1));
    for topic in ["deleted", "restored", "other"] {
        crate::cluster::make_topic(&client, topic, 1, 1).await;
    }
    let backup = cluster.data.path().join("backup").display().to_string();
    good(&cluster, &["backup", "--topic=restored", &backup], "");

    let mut half = weir_client::transaction::HalfMessage::new("order");
    half.publish("deleted", Default::default());
    half.publish("restored", Default::default());
    client.producer_group("shop").prepare(half).await.unwrap();

    assert_eq!(said(&cluster, "topic delete other").trim(), "topic other deleted");
    for line in ["topic delete deleted", &format!("restore {backup}")] {
        let said = said(&cluster, line);
        assert!(said.contains("even if they commit: order of default/shop"), "{line}: {said}");
    }
}
