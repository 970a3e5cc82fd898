//! A session: the way of a frame to its link, and the beginning and the end of links.

use crate::client::Client;
use crate::codec::{Encode, Symbols, codes, read, write};
use crate::errors::{
    FORCED, Fault, INVALID_FIELD, LIMIT_EXCEEDED, NOT_IMPLEMENTED, Result, mandatory,
};
use crate::incoming::{Incoming, transaction_of};
use crate::nodes::Tied;
use crate::outbox::{Outbox, WINDOW};
use crate::outgoing::{Outgoing, settlement};
use crate::session_window::SessionWindow;
use futures::future::join_all;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;
use weir_engine::metrics::Protocol;
use weir_engine::queues::MESSAGE_BYTES_MAX;
use weir_gateway::Settlement;
use weir_queues::{Confirmations, Leaving, QueueClient};

const PROTOCOL: Protocol = Protocol { name: "amqp10", success: "OK" };
/// Limit of the links of a connection.
const LINKS_MAX: usize = 4_096;
/// The value of `rcv-settle-mode` with which the receiver settles without waiting for the sender.
const SETTLE_FIRST: u8 = 0;

enum Link {
    Incoming(Incoming),
    Outgoing(Outgoing),
    /// The broker has detached it, and ignores its frames until the client does so.
    Refused,
}

impl Link {
    async fn close(self, outbox: &Outbox, how: Leaving) -> Option<Tied> {
        match self {
            Self::Incoming(link) => link.tied,
            Self::Outgoing(link) => link.close(outbox, how).await,
            Self::Refused => None,
        }
    }
}

/// The links of one channel, and its publishes that await confirmation.
pub(crate) struct Session {
    outbox: Arc<Outbox>,
    /// By their handles, which the broker uses as the client does. Each counts for the connection.
    links: HashMap<u32, (Link, Arc<()>)>,
    pending: Confirmations<Option<u32>>,
}

fn unattached(handle: u32) -> Fault {
    Fault::new("amqp:session:unattached-handle", format!("no link has the handle {handle}"))
}

/// Answers an `attach`. `terminus` is the broker's end of the link; the client's end is echoed.
fn attach_reply<'a>(attach: &'a read::Attach<'_>, terminus: &'a dyn Encode) -> write::Attach<'a> {
    let common = write::Attach {
        name: attach.name,
        handle: attach.handle,
        is_receiver: Some(!attach.is_receiver),
        snd_settle_mode: attach.snd_settle_mode,
        ..Default::default()
    };

    if attach.is_receiver {
        write::Attach {
            rcv_settle_mode: attach.rcv_settle_mode,
            source: Some(terminus),
            target: Some(&attach.target),
            initial_delivery_count: Some(0),
            offered_capabilities: Some(Symbols(&["SHARED-SUBS"])),
            ..common
        }
    } else {
        write::Attach {
            rcv_settle_mode: Some(SETTLE_FIRST),
            source: Some(&attach.source),
            target: Some(terminus),
            max_message_size: Some(MESSAGE_BYTES_MAX as u64),
            offered_capabilities: Some(Symbols(&["DELAYED_DELIVERY"])),
            ..common
        }
    }
}

impl Session {
    pub(crate) fn begin(client: &Client, channel: u16, begin: &read::Begin<'_>) -> Result<Self> {
        let window = SessionWindow::new(
            mandatory(begin.next_outgoing_id, "next-outgoing-id")?,
            mandatory(begin.incoming_window, "incoming-window")?,
        );
        let outbox = Arc::new(Outbox::new(
            channel,
            client.output.clone(),
            client.frame_max,
            client.deferrable.clone(),
            window,
        ));

        outbox.send(&write::Begin {
            remote_channel: Some(channel),
            next_outgoing_id: Some(0),
            incoming_window: Some(WINDOW),
            outgoing_window: Some(WINDOW),
            ..Default::default()
        });
        Ok(Self { outbox, links: HashMap::new(), pending: Confirmations::default() })
    }

    /// The time since which it has memory for a message that is incomplete.
    pub(crate) fn holds_memory_since(&self) -> Option<Instant> {
        let since = |(link, _): &(Link, _)| {
            if let Link::Incoming(link) = link { link.holds_memory_since() } else { None }
        };
        self.links.values().filter_map(since).min()
    }

    pub(crate) async fn attach(
        &mut self,
        client: &mut Client,
        attach: &read::Attach<'_>,
    ) -> Result {
        let name = mandatory(attach.name, "name")?;
        let handle = mandatory(attach.handle, "handle")?;
        if self.links.contains_key(&handle) {
            return Err(Fault::new(
                "amqp:session:handle-in-use",
                format!("a link has the handle {handle}"),
            ));
        }
        if Arc::strong_count(&client.links) > LINKS_MAX {
            return Err(Fault::new(
                LIMIT_EXCEEDED,
                format!("a connection may have {LINKS_MAX} links"),
            ));
        }

        self.pending.sync().await;
        client.common.catch_up().await?;
        let mut measured = client.common.broker().metrics().requests.begin(PROTOCOL, "attach");
        let opened = if attach.unsettled.entries().next().is_some() {
            Err(Fault::new(NOT_IMPLEMENTED, "the recovery of links is not offered"))
        } else if attach.is_receiver {
            let opened = Outgoing::open(client, &self.outbox, (name, handle), attach).await;
            opened.map(|(link, source)| (Link::Outgoing(link), source))
        } else {
            Incoming::open(client, handle, attach)
                .await
                .map(|(link, target)| (Link::Incoming(link), target))
        };
        measured.answer(opened.as_ref().map_or_else(|why| why.condition, |_| PROTOCOL.success));

        // a refused link is attached without the broker's terminus, and then detached
        let terminus = opened.as_ref().ok().map(|(_, terminus)| terminus);
        self.outbox.attach(handle, &attach_reply(attach, &terminus));
        let mut link = match opened {
            Ok((link, _)) => link,
            Err(why) if why.condition == FORCED => return Err(why),
            Err(why) => {
                client.common.broker().metrics().rejected.with_label_values(&[why.reason]).inc();
                self.outbox.detach(handle, true, Some(&why));
                Link::Refused
            }
        };

        if let Link::Incoming(link) = &mut link {
            link.grant(&self.outbox);
        }
        self.links.insert(handle, (link, client.links.clone()));
        Ok(())
    }

    pub(crate) async fn transfer(
        &mut self,
        client: &mut Client,
        transfer: &read::Transfer<'_>,
        payload: &[u8],
    ) -> Result {
        self.outbox.count_incoming();
        let handle = mandatory(transfer.handle, "handle")?;

        // a transaction must not commit without one of its messages
        let mut txn_id = transaction_of(transfer)?;
        match self.links.get_mut(&handle) {
            Some((Link::Incoming(link), _)) => {
                txn_id = txn_id.or_else(|| link.transaction());
                let answers = (&self.outbox, &mut self.pending);
                if let Err(why) =
                    link.transfer(client, answers, transfer, payload, txn_id.as_deref()).await
                {
                    client.transactions.doom(txn_id.as_deref(), &why);

                    Box::pin(self.end_link(client, handle, true, Some(why))).await;
                }
                Ok(())
            }
            Some((Link::Refused, _)) => {
                let why = Fault::new("amqp:link:detach-forced", "the link of a message has ended");
                client.transactions.doom(txn_id.as_deref(), &why);
                Ok(())
            }
            _ => Err(unattached(handle)),
        }
    }

    pub(crate) async fn flow(&mut self, flow: &read::Flow<'_>) -> Result {
        let was_backed_up = self.outbox.is_backed_up();
        let incoming_window = mandatory(flow.incoming_window, "incoming-window")?;
        self.outbox.set_window(flow.next_incoming_id.unwrap_or(0), incoming_window);

        let link = flow.handle.map(|handle| match self.links.get_mut(&handle) {
            Some((link, _)) => Ok((handle, link)),
            None => Err(unattached(handle)),
        });
        match link.transpose()? {
            None if flow.echo => self.outbox.send_flow(write::Flow::default()),
            Some((_, Link::Incoming(link))) if flow.echo => link.grant(&self.outbox),
            Some((handle, Link::Outgoing(link))) => {
                link.drains = flow.drain;
                if link.drains {
                    self.pending.sync().await;
                }
                if let Some(credit) = flow.link_credit {
                    self.outbox.set_credit(handle, flow.delivery_count.unwrap_or(0), credit);
                }

                serve(link, &self.outbox, handle).await;
                if flow.echo && !flow.drain {
                    self.outbox.report_flow(handle, false);
                }
            }
            _ => {}
        }

        if was_backed_up {
            for (handle, (link, _)) in &mut self.links {
                if let Link::Outgoing(link) = link
                    && link.browses()
                {
                    serve(link, &self.outbox, *handle).await;
                }
            }
        }
        Ok(())
    }

    /// Takes the outcomes of deliveries to the client. The broker has settled those from it.
    pub(crate) fn dispose(
        &self,
        client: &mut Client,
        disposition: &read::Disposition<'_>,
    ) -> Result {
        if !disposition.is_receiver {
            return Ok(());
        }

        let first = mandatory(disposition.first, "first")?;
        let last = disposition.last.unwrap_or(first);
        let further = last.wrapping_sub(first);
        if further > i32::MAX as u32 {
            return Err(Fault::new(INVALID_FIELD, "the last delivery is before the first"));
        }

        if let Some((codes::TRANSACTIONAL, state)) = disposition.state.composite() {
            let state = read::TransactionalState::from(&state);
            let Some(how) = settlement(state.outcome) else { return Ok(()) };
            let open = client.transactions.get(mandatory(state.txn_id, "txn-id")?)?;
            let taken = self.outbox.take(first, last);
            if taken.len() <= further as usize && self.outbox.may_have_returned(first) {
                let text = "a received message has returned to its queue with the end of its link";
                open.doomed.get_or_insert_with(|| Fault::new("amqp:link:detach-forced", text));
            }
            open.settle(&self.outbox, taken, how);
        } else {
            let Some(how) = settlement(disposition.state)
                .or(disposition.settled.then_some(Settlement::Release))
            else {
                return Ok(());
            };
            self.outbox.settle(&self.outbox.take(first, last), &how);
        }

        if !disposition.settled {
            self.outbox.send(&write::Disposition {
                is_receiver: Some(false),
                first: Some(first),
                last: Some(last),
                settled: Some(true),
                state: Some(&disposition.state),
                ..Default::default()
            });
        }
        Ok(())
    }

    pub(crate) async fn detach(
        &mut self,
        client: &mut Client,
        detach: &read::Detach<'_>,
    ) -> Result {
        let handle = mandatory(detach.handle, "handle")?;
        self.end_link(client, handle, detach.closed, None).await;
        self.links.remove(&handle).map(drop).ok_or_else(|| unattached(handle))
    }

    /// Completes what a link has begun, and sends `detach`. Its handle stays in use.
    async fn end_link(
        &mut self,
        client: &mut Client,
        handle: u32,
        is_closed: bool,
        mut why: Option<Fault>,
    ) {
        let Some((link, _)) = self.links.get_mut(&handle) else { return };
        let link = std::mem::replace(link, Link::Refused);
        client.transactions.roll_back(|controller| controller == (self.outbox.channel, handle));
        self.pending.sync().await;
        // an answer to the broker's `detach` must not delete a durable subscription
        let is_asked = is_closed && self.outbox.is_attached(handle);
        if let Some(tied) = link.close(&self.outbox, Leaving::Asked).await {
            why = why.or(tied.end(&client.common, is_asked).await.err());
        }
        self.outbox.detach(handle, is_closed, why.as_ref());
    }

    /// Completes what it has begun, and returns its unsettled messages to their queues. With a
    /// client, it also deletes the temporary queues of its links.
    pub(crate) async fn close(mut self, client: Option<&QueueClient>, how: Leaving) {
        let links = self.links.into_values().map(|(link, _)| link.close(&self.outbox, how));
        let (tied, ()) = tokio::join!(join_all(links), self.pending.sync());
        if let Some(client) = client {
            // after a failure, they end with the connection
            join_all(tied.into_iter().flatten().map(|tied| tied.end(client, false))).await;
        }
    }
}

/// A browser that fails is detached, and remains until the client does the same.
async fn serve(link: &mut Outgoing, outbox: &Outbox, handle: u32) {
    if (link.drains || link.browses())
        && let Err(why) = Box::pin(link.serve(outbox)).await
    {
        outbox.close_flow(handle);
        outbox.detach(handle, true, Some(&why));
    }
}
