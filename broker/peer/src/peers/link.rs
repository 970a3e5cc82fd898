//! One stream to a peer, over a connection of its own.

use super::pieces;
use super::queue::Queue;
use crate::dial::{Target, client, open_channel};
use crate::introductions::Introductions;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use weir_core::ids::BrokerId;
use weir_core::machine::metadata::state::Broker;
use weir_core::node::outgrown::has_removed;
use weir_core::recovery::data_loss::History;
use weir_engine::error::ErrorKind;
use weir_engine::runtime::view::BrokerView;
use weir_proto::v1;
use weir_rpc::status;
use weir_tls::internal::MemberIdentity;

/// First backoff before reconnecting.
const WAIT_MIN: Duration = Duration::from_millis(50);
/// Longest backoff before reconnecting.
const WAIT_MAX: Duration = Duration::from_millis(400);
/// Duration after which the address of a stream counts as correct.
const WORKED_AFTER: Duration = Duration::from_secs(5);
/// Frames between a queue and its connection. The limits of the queues do not count them.
const PASSING_FRAMES_MAX: usize = 2;

pub(super) struct Link {
    pub(super) view: Arc<BrokerView>,
    pub(super) to: BrokerId,
    pub(super) introductions: Arc<Introductions>,
    pub(super) hello: v1::PeerHello,
    /// see [`v1::PeerFrame::process`]
    pub(super) process: u64,
    pub(super) removed: Arc<dyn Fn() + Send + Sync>,
    /// of a data stream: whether the peer has accepted the present connection
    pub(super) is_accepted: Option<Arc<AtomicBool>>,
}

impl Link {
    /// Reconnects until the peer is removed. Messages that could not be sent are dropped.
    pub(super) async fn run(self, mut frames: Queue) {
        let mut wait = WAIT_MIN;
        let mut failed: usize = 0;
        let mut has_warned = false;
        loop {
            let meta = self.view.metadata();
            let member = meta.broker(self.to);
            let named = member.map(|member| self.address_of(member, failed));
            if has_removed(&meta, self.view.broker, self.to) {
                return;
            }
            if named.is_none() {
                // a broker that joins may have missed its leader, or have forgotten its address
                self.introductions.confirm_with_members(self.to, &meta).await;
            }
            let address = named.clone().or_else(|| self.introductions.address(self.to));
            let Some(address) = address else { return };
            let begun = Instant::now();
            let target = Target { name: member.map(|b| &*b.name), address: &address };
            match self.connect_and_exchange(target, &mut frames).await {
                Ok(()) => return,
                Err(error) => {
                    if let Some(is_accepted) = &self.is_accepted {
                        is_accepted.store(false, Ordering::Relaxed);
                    }
                    if named.is_none() {
                        self.introductions.forget(self.to);
                    }
                    tracing::debug!(peer = %self.to, %address, %error, "peer stream");
                    match error.downcast_ref().and_then(status::read) {
                        Some(refusal) if refusal.kind == ErrorKind::Removed => (self.removed)(),
                        Some(refusal) if refusal.kind == ErrorKind::NotAPeer && !has_warned => {
                            has_warned = true;
                            tracing::warn!(%address, error = refusal.message, "a peer refuses this broker");
                        }
                        _ => {}
                    }
                }
            }
            if begun.elapsed() > WORKED_AFTER {
                wait = WAIT_MIN; // the address was correct
                failed = 0;
            } else {
                failed += 1;
            }
            tokio::time::sleep(wait).await;
            wait = (wait * 2).min(WAIT_MAX);
            // queued messages are outdated: Raft sends again
            frames.clear();
        }
    }

    /// The known addresses take turns, and the broker proves that it is the right one.
    fn address_of(&self, member: &Broker, failed: usize) -> String {
        let Introductions { addresses, .. } = &*self.introductions;
        let mut known = vec![addresses.of(member)];
        known.extend(self.introductions.configured(&member.name));
        known.extend(addresses.announced(self.to));
        known.swap_remove(failed % known.len())
    }

    /// Sends frames until the queue is closed. When the certificates change, the stream moves to a
    /// new connection without losing or reordering a frame.
    async fn connect_and_exchange(
        &self,
        target: Target<'_>,
        frames: &mut Queue,
    ) -> anyhow::Result<()> {
        let mut changes = self.introductions.dialer.changes();
        let channel = open_channel(&self.introductions.dialer, target).await?;
        if let Some(is_accepted) = &self.is_accepted {
            client(channel.clone()).hello(v1::HelloRequest::default()).await?;
            is_accepted.store(true, Ordering::Relaxed);
        }

        let mut next = Some(channel);
        while let Some(channel) = next {
            next = self.exchange(channel, frames, self.successor(target, &mut changes)).await?;
        }
        Ok(())
    }

    /// Waits for other certificates, and returns a connection with them that the peer has accepted.
    async fn successor(
        &self,
        target: Target<'_>,
        changes: &mut watch::Receiver<Option<MemberIdentity>>,
    ) -> Channel {
        let _ = changes.changed().await; // this link holds a sender
        loop {
            // in TLS 1.3, a client learns only from its first call that it was refused
            if let Ok(channel) = open_channel(&self.introductions.dialer, target).await
                && client(channel.clone()).hello(v1::HelloRequest::default()).await.is_ok()
            {
                return channel;
            }
            tokio::time::sleep(WAIT_MAX).await;
        }
    }

    /// Sends frames on one connection. Returns its successor once the peer has received them all,
    /// or `None` if the queue is closed.
    async fn exchange(
        &self,
        channel: Channel,
        frames: &mut Queue,
        successor: impl Future<Output = Channel>,
    ) -> anyhow::Result<Option<Channel>> {
        let mut successor = std::pin::pin!(successor);
        let (sender, receiver) = mpsc::channel(PASSING_FRAMES_MAX);
        // sent first: otherwise acknowledgements over this stream could be missed later
        let mut announced = self.view.incarnation.load(Ordering::Acquire);
        let History(history) = History::of(&self.view.metadata());
        let hello = Some(v1::PeerHello { incarnation: announced, history, ..self.hello.clone() });
        let peer_address = self.introductions.own_address.clone();
        let first =
            v1::PeerFrame { hello, process: self.process, peer_address, ..Default::default() };
        sender.send(first).await?;
        let body = pieces::body(ReceiverStream::new(receiver));
        let mut call = std::pin::pin!(pieces::exchange(channel, body));
        loop {
            // polls the call first, also while a frame waits for space: it must have started before
            // anything can be sent
            let frame = tokio::select! {
                biased;
                ended = &mut call => { ended?; anyhow::bail!("the peer ended the stream") }
                next = &mut successor => {
                    let last = v1::PeerFrame { continued: true, ..Default::default() };
                    tokio::join!(call, async move { sender.send(last).await }).0?;
                    return Ok(Some(next));
                }
                frame = frames.next() => frame,
            };
            let Some(mut frame) = frame else { return Ok(None) };
            stamp(&mut frame, self.view.incarnation.load(Ordering::Acquire), &mut announced);
            tokio::select! {
                biased;
                ended = &mut call => { ended?; anyhow::bail!("the peer ended the stream") }
                sent = sender.send(frame) => sent?,
            }
        }
    }
}

/// Adds the incarnation to a frame unless its stream has announced it. The peer must know it before
/// any acknowledgement, and the pulse that names it may travel on another stream.
fn stamp(frame: &mut v1::PeerFrame, incarnation: u64, announced: &mut u64) {
    if incarnation > 0 {
        frame.incarnation_query = None; // outdated: its data would look older than it is
    }
    if std::mem::replace(announced, incarnation) != incarnation {
        frame.incarnation = incarnation;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_announces_each_incarnation_once() {
        let mut announced = 0;
        let stamped = [0, 5, 5, 6].map(|incarnation| {
            let mut frame = v1::PeerFrame::default();
            stamp(&mut frame, incarnation, &mut announced);
            frame.incarnation
        });
        assert_eq!(stamped, [0, 5, 0, 6]);
    }
}
