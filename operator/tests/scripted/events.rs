//! Events of one reason about one object.

use crate::api::Server;
use crate::context;
use k8s_openapi::api::core::v1::ObjectReference;
use weir_operator::reason::Reason;

#[tokio::test]
async fn an_event_is_no_repetition_of_one_with_another_note() {
    let server = Server::default();
    let context = context(&server, Default::default());
    let notes = ["broker-2 is replaced", "broker-1 is replaced", "broker-2 is replaced"];

    for note in notes {
        let cluster = ObjectReference::default();
        context.event(&cluster, Reason::BrokerReplaced, "Roll", note.to_owned()).await;
    }
    assert_eq!(server.notes("BrokerReplaced"), notes);
}
