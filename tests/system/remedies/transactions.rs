//! Transactions and half messages that do not end.

use super::{has_records, secure, weir};
use crate::cluster::administrator;
use weir_client::transaction::HalfMessage;
use weir_harness::manual::runbook;

#[tokio::test(flavor = "multi_thread")]
async fn undecided_half_messages_are_listed_and_decided() {
    let cluster = secure().await;
    for id in ["paid", "unpaid"] {
        let mut half = HalfMessage::new(id);
        half.publish("t", weir_client::Record { value: Some(id.into()), ..Default::default() });
        administrator(&cluster).producer_group("shop").prepare(half).await.unwrap();
    }
    let list = runbook("WeirHalfMessageUndecided").command("weir transaction list");
    assert!(weir(&cluster, &list).contains("unpaid"));

    for (decision, id) in [("transaction rollback", "unpaid"), ("transaction commit", "paid")] {
        let command = runbook("WeirHalfMessagesParked").command(&format!("weir {decision}"));
        weir(&cluster, &command.replace("GROUP", "shop").replace("ID", id));
    }
    has_records(&cluster, "t", &["paid"]).await;
}
