//! The methods that receive and settle messages.

use super::consumers::{Attached, count_consumer};
use super::deliveries::{Delivery, Outlet, Source, Verdict};
use super::queues::{explain, require, saturated};
use super::replies::Replies;
use super::state::Channel;
use crate::client::Client;
use crate::codec::Short;
use crate::codec::methods::{BasicCancel, BasicCancelOk, BasicConsume, BasicConsumeOk};
use crate::codec::methods::{BasicGet, BasicGetEmpty, BasicQos, BasicQosOk};
use crate::errors::{Code, Result, refuse};
use crate::message::{REPLY_QUEUE, integer, type_name};
use std::collections::hash_map::Entry;
use weir_engine::queues::{GENERATED_PREFIX, generated_name};
use weir_engine::subscribe::Standing;
use weir_gateway::Received;
use weir_queues::{Consumer, ConsumerSpec, Getter};
use weir_security::Action;

impl Channel {
    pub(super) fn set_prefetch(&mut self, client: &Client, qos: BasicQos) -> Result {
        if qos.prefetch_size != 0 {
            return Err(
                Code::NotImplemented.because(format!("prefetch_size!=0 ({})", qos.prefetch_size))
            );
        }
        self.answer(false, BasicQosOk {})?;
        let consumers = &mut self.consumers;
        if qos.global {
            consumers.shared_prefetch = qos.prefetch_count;
            self.deliveries.set_prefetch(qos.prefetch_count);
        } else {
            consumers.prefetch = qos.prefetch_count;
            if !client.capabilities.changes_prefetch {
                return Ok(());
            }
            consumers.by_tag.values_mut().for_each(|one| one.prefetch = qos.prefetch_count);
        }
        for one in consumers.by_tag.values() {
            one.consumer.set_credit(consumers.credit(one.prefetch, one.source.no_ack));
        }
        Ok(())
    }

    pub(super) async fn consume(&mut self, client: &Client, method: BasicConsume<'_>) -> Result {
        let tag = match method.consumer_tag.bytes() {
            b"" => generated_name().replace(GENERATED_PREFIX, "amq.ctag-").into_bytes(),
            tag => tag.to_vec(),
        };
        if self.consumers.by_tag.contains_key(&tag)
            || self.replies.as_ref().is_some_and(|r| r.tag == tag)
        {
            let text = format!("attempt to reuse consumer tag '{}'", String::from_utf8_lossy(&tag));
            return Err(Code::NotAllowed.because(text));
        }
        let consumer_tag = Short::new(&tag).unwrap_or_default();
        let name = self.queue_name(method.queue)?;
        if name == REPLY_QUEUE {
            if !method.no_ack {
                return refuse("reply consumer cannot acknowledge");
            }
            if self.replies.is_some() {
                return refuse("reply consumer already set");
            }
            self.replies = Some(Replies::open(client, &self.deliveries, consumer_tag)?);
            return self.answer(method.nowait, BasicConsumeOk { consumer_tag });
        }
        let queue = require(client, Action::Consume, name).await?;
        let rank = match method.arguments.get("x-priority").map(|value| integer(value).ok_or(value))
        {
            None => 0,
            Some(Ok(rank)) => rank.clamp(i32::MIN.into(), i32::MAX.into()) as i32,
            Some(Err(other)) => {
                let object = client.describe("queue", name);
                let found = type_name(other);
                return refuse(format!(
                    "invalid arg 'x-priority' for {object}: \"expected integer, got {found}\""
                ));
            }
        };
        let _counted = count_consumer(client)?;
        let prefetch = self.consumers.prefetch;
        let spec = ConsumerSpec {
            standing: Standing { is_passive: false, rank, is_alone: method.exclusive },
            credit: self.consumers.credit(prefetch, method.no_ack),
            ..Default::default()
        };
        let outlet = |ledger| {
            let _ = self.answer(method.nowait, BasicConsumeOk { consumer_tag });
            let source = Source::new(&queue, ledger, Some(tag.clone()), method.no_ack);
            Outlet {
                deliveries: self.deliveries.clone(),
                source,
                takes_cancel: client.capabilities.takes_cancel,
            }
        };
        let consumer =
            Consumer::open(&client.gateway, queue.clone(), spec, &client.answers, outlet).await;
        let (consumer, Outlet { source, .. }) =
            consumer.map_err(|error| explain(client, name, error))?;
        self.consumers.by_tag.insert(tag, Attached { consumer, source, prefetch, _counted });
        Ok(())
    }

    pub(super) async fn cancel(
        &mut self,
        BasicCancel { consumer_tag, nowait }: BasicCancel<'_>,
    ) -> Result {
        if let Some(replies) = self.replies.take_if(|replies| replies.tag == consumer_tag.bytes()) {
            replies.close().await;
        } else if let Some(one) = self.consumers.by_tag.remove(consumer_tag.bytes()) {
            self.deliveries.expect_end(&one.source);
            one.consumer.cancel().await;
            self.deliveries.silence(&one.source);
            self.consumers.cancelled.push(one);
            self.consumers.dismiss();
        }
        self.answer(nowait, BasicCancelOk { consumer_tag })
    }

    pub(super) async fn get(&mut self, client: &Client, method: BasicGet<'_>) -> Result {
        let name = self.queue_name(method.queue)?.to_owned();
        let explain = |error| explain(client, &name, error);
        let queue = require(client, Action::Consume, &name).await?;
        client.queues().authorize_subscriber(&queue, None)?;
        let id = queue.subscription.id;
        let (getter, _) = match self.consumers.getters.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let counted = count_consumer(client)?;
                new.insert((
                    Getter::open(&client.gateway, &queue, &client.answers)
                        .await
                        .map_err(explain)?,
                    counted,
                ))
            }
        };
        let Some((Received { messages, held, handover }, left)) =
            getter.get().await.map_err(explain)?
        else {
            self.consumers
                .getters
                .retain(|other, (getter, _)| *other != id || !getter.ledger().is_empty());
            return self.answer(false, BasicGetEmpty::default());
        };
        let source = Source::new(&queue, getter.ledger().clone(), None, method.no_ack);
        self.deliveries.send(&source, messages, held, saturated(left));
        handover.complete();
        Ok(())
    }

    pub(super) fn settle(&mut self, tag: u64, multiple: bool, verdict: Verdict) -> Result {
        let taken = self.deliveries.take(tag, multiple)?;
        match &mut self.transaction {
            Some(open) => open.settle(taken, verdict),
            None => self.end_deliveries(&taken, Some(verdict)),
        }
        Ok(())
    }

    pub(super) fn recover(&mut self, requeue: bool) -> Result {
        if !requeue {
            return Err(Code::NotImplemented.because("requeue=false"));
        }
        let taken = self.deliveries.take(0, true)?;
        self.end_deliveries(&taken, Some(Verdict::Recover));
        Ok(())
    }

    /// As [`Deliveries::settle`](super::deliveries::Deliveries::settle).
    pub(super) fn end_deliveries(&mut self, taken: &[(u64, Delivery)], verdict: Option<Verdict>) {
        self.deliveries.settle(taken, verdict);
        self.consumers.dismiss();
    }
}
