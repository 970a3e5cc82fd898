//! Publishing with `PublishMessages`, by the rules of docs/internals/clients.md.

use super::link::PublisherLink;
use super::native::record;
use super::scene::Scene;
use crate::history::{MessageId, Receipt};
use crate::scenario::steps::Burst;
use anyhow::{Context as _, Result};
use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::{sleep, timeout};
use tonic::Streaming;
use weir_client::proto::publisher_client::PublisherClient;
use weir_client::proto::{self, PublishMessagesRequest, PublishMessagesResponse};

const UNANSWERED_MAX: usize = 8;
const SILENCE_MAX: Duration = Duration::from_secs(3);
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

type Responses = Streaming<PublishMessagesResponse>;

/// The number of a message is its id.
pub(super) struct PipelineLink {
    open: proto::PublishOpen,
    route: Option<proto::PublishRoute>,
    /// The broker of the last stream.
    broker: usize,
    unanswered: VecDeque<PublishMessagesRequest>,
}

impl PublisherLink for PipelineLink {
    async fn connect(scene: &Scene, burst: &Burst) -> Result<Self> {
        let open = proto::PublishOpen {
            topic: scene.arrangement.node_name(burst.messages[0].0),
            publisher: format!("{:032x}", fastrand::u128(..)),
        };
        let broker = fastrand::usize(..scene.ports.len());
        let mut link = Self { open, route: None, broker, unanswered: VecDeque::new() };

        while link.send_unanswered(scene).await.is_err() {
            sleep(RECONNECT_PAUSE).await;
        }
        Ok(link)
    }

    async fn publish(&mut self, scene: &Scene, _: &Burst, batch: Range<MessageId>) -> Result<()> {
        let ids = Vec::from_iter(batch);
        for ids in ids.chunks(ids.len().div_ceil(UNANSWERED_MAX)) {
            self.unanswered.push_back(PublishMessagesRequest {
                open: None,
                first_number: ids[0] as u64,
                route: self.route,
                messages: ids.iter().map(|id| message(scene, *id)).collect(),
            });
        }

        // Faults seldom meet a request in flight. So most batches first go to a gateway whose
        // responses are never read, and which races with its successor.
        let mut is_repeated = !ids[0].is_multiple_of(4);
        let _ignored = if is_repeated { self.send_unanswered(scene).await.ok() } else { None };

        while self.exchange(scene, is_repeated).await.is_err() {
            is_repeated = true;
            sleep(RECONNECT_PAUSE).await;
        }
        Ok(())
    }
}

impl PipelineLink {
    /// Opens a stream at the next broker, and reads its route.
    async fn send_unanswered(&mut self, scene: &Scene) -> Result<Responses> {
        self.broker = (self.broker + 1) % scene.ports.len();
        let address = scene.ports[self.broker].native.client.to_string();
        let mut stub = PublisherClient::new(scene.client.channel(&address)?);

        let open = PublishMessagesRequest { open: Some(self.open.clone()), ..Default::default() };
        let requests = [open].into_iter().chain(self.unanswered.clone());
        let call = stub.publish_messages(tonic::codegen::tokio_stream::iter(requests));
        let mut responses = timeout(SILENCE_MAX, call).await??.into_inner();

        self.route = Some(next(&mut responses).await?.route.context("no route")?);
        Ok(responses)
    }

    async fn exchange(&mut self, scene: &Scene, is_repeated: bool) -> Result<()> {
        let mut responses = self.send_unanswered(scene).await?;
        while let Some(oldest) = self.unanswered.front() {
            let response = next(&mut responses).await?;
            if !response.offsets.is_empty() {
                assert_eq!(response.offsets.len(), oldest.messages.len());
                conclude(scene, oldest.first_number as MessageId, response, is_repeated);
                self.unanswered.pop_front();
            }
        }
        Ok(())
    }
}

async fn next(responses: &mut Responses) -> Result<PublishMessagesResponse> {
    timeout(SILENCE_MAX, responses.message()).await??.context("the stream has ended")
}

fn message(scene: &Scene, id: MessageId) -> proto::Message {
    let due_ms = |delay: Duration| (UNIX_EPOCH.elapsed().unwrap() + delay).as_millis() as u64;
    let deliver_at_ms = scene.message(id).envelope.scheduled_in.map(due_ms);
    proto::Message { deliver_at_ms, ..record(scene, id).into() }
}

fn conclude(scene: &Scene, first: MessageId, response: PublishMessagesResponse, is_repeated: bool) {
    for proto::FailedMessages { indexes, error } in response.failures {
        let error = error.expect("a failure has an error");
        // After a repetition, another gateway may still store what this one has refused.
        let receipt = match error.reason == "BACKLOG_FULL" && !is_repeated {
            true => Receipt::Nacked,
            false => Receipt::Unknown(error.message),
        };
        scene.conclude(indexes.iter().map(|index| first + *index as MessageId), receipt);
    }
    scene.conclude(first..first + response.offsets.len(), Receipt::Confirmed);
}
