//! A session: the way of a frame to its link, and the beginning and the end of links.

use crate::client::Client;
use crate::codec::{Encode, Fields, Frame, Symbols, codes};
use crate::errors::{
    FORCED, Fault, INVALID_FIELD, LIMIT_EXCEEDED, NOT_IMPLEMENTED, Result, mandatory,
};
use crate::incoming::{Incoming, transaction_of};
use crate::nodes::Tied;
use crate::outbox::{Outbox, WINDOW};
use crate::outgoing::{Outgoing, settlement};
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

/// See the module.
pub(crate) struct Session {
    outbox: Arc<Outbox>,
    /// By their handles, which the broker uses as the client does. Each counts for the connection.
    links: HashMap<u32, (Link, Arc<()>)>,
    pending: Confirmations<Option<u32>>,
}

fn unattached(handle: u32) -> Fault {
    Fault::new("amqp:session:unattached-handle", format!("no link has the handle {handle}"))
}

impl Session {
    pub(crate) fn begin(client: &Client, channel: u16, fields: &Fields<'_>) -> Result<Self> {
        let first = (
            mandatory(fields[1].integer(), "next-outgoing-id")?,
            mandatory(fields[2].integer(), "incoming-window")?,
        );
        let (output, deferrable) = (client.output.clone(), client.deferrable.clone());
        let outbox = Arc::new(Outbox::new(channel, output, client.frame_max, deferrable, first));
        outbox.send(codes::BEGIN, &[&channel, &0_u32, &WINDOW, &WINDOW]);
        Ok(Self { outbox, links: HashMap::new(), pending: Confirmations::default() })
    }

    /// The time since which it has memory for a message that is incomplete.
    pub(crate) fn holds_memory_since(&self) -> Option<Instant> {
        let since = |(link, _): &(Link, _)| {
            if let Link::Incoming(link) = link { link.holds_memory_since() } else { None }
        };
        self.links.values().filter_map(since).min()
    }

    pub(crate) async fn attach(&mut self, client: &mut Client, fields: &Fields<'_>) -> Result {
        let (name, handle) =
            (mandatory(fields[0].text(), "name")?, mandatory(fields[1].integer(), "handle")?);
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
        let receives = fields[2].is_true();
        let opened = if fields[7].entries().next().is_some() {
            Err(Fault::new(NOT_IMPLEMENTED, "the recovery of links is not offered"))
        } else if receives {
            let opened = Outgoing::open(client, &self.outbox, (name, handle), fields).await;
            opened.map(|(link, source)| (Link::Outgoing(link), source))
        } else {
            Incoming::open(client, handle, fields)
                .await
                .map(|(link, target)| (Link::Incoming(link), target))
        };
        measured.answer(opened.as_ref().map_or_else(|why| why.condition, |_| PROTOCOL.success));
        // a refused link is attached without the broker's terminus, and then detached
        let own = opened.as_ref().ok().map(|(_, terminus)| terminus);
        let (source, target): (&dyn Encode, &dyn Encode) =
            if receives { (&own, &fields[6]) } else { (&fields[5], &own) };
        let settle_mode = if receives { fields[4].integer::<u8>() } else { Some(0) };
        let (count, size_max) =
            (receives.then_some(0_u32), (!receives).then_some(MESSAGE_BYTES_MAX as u64));
        let offered = Symbols(if receives { &["SHARED-SUBS"] } else { &["DELAYED_DELIVERY"] });
        self.outbox.attach(
            handle,
            &[
                &name,
                &handle,
                &!receives,
                &fields[3].integer::<u8>(),
                &settle_mode,
                source,
                target,
                &(),
                &(),
                &count,
                &size_max,
                &offered,
            ],
        );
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

    pub(crate) async fn transfer(&mut self, client: &mut Client, frame: &Frame<'_>) -> Result {
        self.outbox.count_incoming();
        let handle = mandatory(frame.fields[0].integer(), "handle")?;
        // a transaction must not commit without one of its messages
        let mut of = transaction_of(&frame.fields)?;
        match self.links.get_mut(&handle) {
            Some((Link::Incoming(link), _)) => {
                of = of.or_else(|| link.transaction());
                let answers = (&self.outbox, &mut self.pending);
                if let Err(why) = link.transfer(client, answers, frame, of.as_deref()).await {
                    client.transactions.doom(of.as_deref(), &why);

                    Box::pin(self.end_link(client, handle, true, Some(why))).await;
                }
                Ok(())
            }
            Some((Link::Refused, _)) => {
                let why = Fault::new("amqp:link:detach-forced", "the link of a message has ended");
                client.transactions.doom(of.as_deref(), &why);
                Ok(())
            }
            _ => Err(unattached(handle)),
        }
    }

    pub(crate) async fn flow(&mut self, fields: &Fields<'_>) -> Result {
        let was_backed_up = self.outbox.is_backed_up();
        self.outbox.set_window(
            fields[0].integer().unwrap_or(0),
            mandatory(fields[1].integer(), "incoming-window")?,
        );
        let (handle, echoes) = (fields[4].integer(), fields[9].is_true());
        match handle
            .map(|handle| {
                self.links
                    .get_mut(&handle)
                    .ok_or_else(|| unattached(handle))
                    .map(|(link, _)| (handle, link))
            })
            .transpose()?
        {
            None if echoes => self.outbox.send_flow(None),
            Some((_, Link::Incoming(link))) if echoes => link.grant(&self.outbox),
            Some((handle, Link::Outgoing(link))) => {
                link.drains = fields[8].is_true();
                if link.drains {
                    self.pending.sync().await;
                }
                if let Some(credit) = fields[6].integer() {
                    self.outbox.set_credit(handle, fields[5].integer().unwrap_or(0), credit);
                }
                let is_answered = link.drains;
                serve(link, &self.outbox, handle).await;
                if echoes && !is_answered {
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
    pub(crate) fn dispose(&self, client: &mut Client, fields: &Fields<'_>) -> Result {
        if !fields[0].is_true() {
            return Ok(());
        }
        let first: u32 = mandatory(fields[1].integer(), "first")?;
        let (last, is_settled) = (fields[2].integer().unwrap_or(first), fields[3].is_true());
        let further = last.wrapping_sub(first);
        if further > i32::MAX as u32 {
            return Err(Fault::new(INVALID_FIELD, "the last delivery is before the first"));
        }
        if let Some((codes::TRANSACTIONAL, state)) = fields[4].composite() {
            let Some(how) = settlement(state[1]) else { return Ok(()) };
            let open = client.transactions.get(mandatory(state[0].binary(), "txn-id")?)?;
            let taken = self.outbox.take(first, last);
            if taken.len() <= further as usize && self.outbox.may_have_returned(first) {
                let text = "a received message has returned to its queue with the end of its link";
                open.doomed.get_or_insert_with(|| Fault::new("amqp:link:detach-forced", text));
            }
            open.settle(&self.outbox, taken, how);
        } else {
            let Some(how) = settlement(fields[4]).or(is_settled.then_some(Settlement::Release))
            else {
                return Ok(());
            };
            self.outbox.settle(&self.outbox.take(first, last), &how);
        }
        if !is_settled {
            self.outbox.send(codes::DISPOSITION, &[&false, &first, &last, &true, &fields[4]]);
        }
        Ok(())
    }

    pub(crate) async fn detach(&mut self, client: &mut Client, fields: &Fields<'_>) -> Result {
        let handle = mandatory(fields[0].integer(), "handle")?;
        self.end_link(client, handle, fields[1].is_true(), None).await;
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
