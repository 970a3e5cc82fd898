//! Direct reply-to: a channel consumes replies from an inbox, which needs no queue. As in RabbitMQ,
//! a reply that does not arrive is dropped.

use super::deliveries::Deliveries;
use crate::client::Client;
use crate::codec::Short;
use crate::errors::Result;
use crate::message::REPLY_QUEUE;
use std::sync::{Arc, OnceLock};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use weir_engine::error::{Error, ErrorKind};
use weir_records::Record;

/// The inbox of a channel. Dropping it closes the inbox soon.
pub(super) struct Replies {
    pub(super) tag: Vec<u8>,
    pub(super) address: String,
    open: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Replies {
    pub(super) fn open(
        client: &Client,
        deliveries: &Arc<Deliveries>,
        tag: Short<'_>,
    ) -> Result<Self> {
        let key = Arc::new(OnceLock::<String>::new());
        let receive = {
            let deliveries = deliveries.clone();
            let answers = client.answers.clone();
            let key = key.clone();
            let tag = tag.bytes().to_vec();
            move |reply: Record| {
                let held = answers.try_take(weir_records::encoded_bytes_max(&reply));
                let held = held.ok_or_else(|| {
                    Error::new(ErrorKind::InboxFull, "the requester does not read its replies")
                })?;
                let key = key.get().map_or("", String::as_str);
                deliveries.send_reply(Short::new(&tag).unwrap_or_default(), key, &reply, held);
                Ok(())
            }
        };
        let inbox = client.broker().inboxes.open(&client.session, receive)?;
        let address = inbox.address();
        key.get_or_init(|| format!("{REPLY_QUEUE}.{address}"));
        let (open, closed) = oneshot::channel();
        let output = client.output.clone();
        let task = tokio::spawn(async move {
            tokio::select! {
                why = inbox.revocation() => output.fail(why.into()),
                _ = closed => {}
            }
        });
        Ok(Self { tag: tag.bytes().to_vec(), address, open, task })
    }

    pub(super) async fn close(self) {
        drop(self.open);
        let _ = self.task.await;
    }
}
