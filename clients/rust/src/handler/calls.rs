//! The calls for handlers, at any broker. [`Error::Deadline`] stands for all transient errors.

use super::leases::{Ids, Nack, Report, Reported};
use crate::transport::{Transport, response_of};
use crate::{BACKOFF_MAX, Client, Error, backoff, is_transient};
use futures::future::try_join_all;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryFutureExt as _, try_join};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status, Streaming};
use weir_proto::v1::{self, subscriber_client::SubscriberClient};

/// Time for which a call is repeated.
const CALL_WITHIN: Duration = Duration::from_secs(10);
/// Time for the first attempt of a call. It doubles with each further one.
const ATTEMPT_WITHIN: Duration = Duration::from_secs(3);
/// Seconds without a response after which a stream is replaced. A broker that sends no terms may
/// pause for 15 s.
const SILENCE_SECONDS: u32 = 5;
const SILENCE_SECONDS_WITHOUT_TERMS: u32 = 30;
const IDS_OF_CALL_MAX: usize = 1_000;

fn stub(client: &Client) -> Result<SubscriberClient<Transport>, Status> {
    let unknown = || Status::unavailable("no broker has announced its address yet");
    stub_at(client, &client.any_address().ok_or_else(unknown)?)
}

fn stub_at(client: &Client, address: &str) -> Result<SubscriberClient<Transport>, Status> {
    let channel = client.call_channel(address)?;
    Ok(SubscriberClient::new(channel).max_decoding_message_size(weir_proto::MESSAGE_BYTES_MAX))
}

fn error_of(status: Status) -> Error {
    if !is_transient(&status) {
        return status.into();
    }
    Error::Deadline { after: CALL_WITHIN, last: status.message().to_owned() }
}

/// Returns the responses of one stream, which always ends with an error.
pub(super) fn receive(
    client: Client,
    request: v1::ReceiveRequest,
) -> BoxStream<'static, Result<v1::ReceiveResponse, Error>> {
    let next = |mut receiver: Receiver| async move {
        let response = receiver.next().await.map_err(error_of);
        Some((response, receiver))
    };
    let opened = Receiver::open(client, request);
    opened.map_ok(move |receiver| stream::unfold(receiver, next)).try_flatten_stream().boxed()
}

/// Prefers a broker in the client's zone, which takes the records from its own replica.
async fn open_stream(
    client: &Client,
    topic: &str,
    request: v1::ReceiveRequest,
) -> Result<Streaming<v1::ReceiveResponse>, Status> {
    if let Some(address) = client.replica_in_zone(topic).await {
        let mut near = stub_at(client, &address)?;
        // That broker may not know the subscription yet, so none of its errors is final.
        if let Ok(responses) = response_of(near.receive(request.clone()), CALL_WITHIN).await {
            return Ok(responses);
        }
    }

    let mut any = stub(client)?;
    response_of(any.receive(request), CALL_WITHIN).await
}

struct Receiver {
    responses: Streaming<v1::ReceiveResponse>,
    /// Messages name their topic only if the subscription has several.
    topic: String,
    silence_seconds: u32,
}

impl Receiver {
    async fn open(client: Client, request: v1::ReceiveRequest) -> Result<Self, Error> {
        client.connect(CALL_WITHIN).await?;
        let found = client.subscription(&request.subscription, v1::Action::Consume).await?;
        let topic = found.topics.into_iter().next().unwrap_or_default();

        let responses = open_stream(&client, &topic, request).await.map_err(error_of)?;
        Ok(Self { responses, topic, silence_seconds: SILENCE_SECONDS_WITHOUT_TERMS })
    }

    async fn next(&mut self) -> Result<v1::ReceiveResponse, Status> {
        let mut next = pin!(self.responses.message());
        // Seconds are counted singly, so that a pause of this process counts only as one.
        for _ in 0..self.silence_seconds {
            let Ok(response) = timeout(Duration::from_secs(1), &mut next).await else { continue };
            let mut response = response?.ok_or_else(|| Status::unavailable("the stream ended"))?;

            if response.terms.is_some() {
                self.silence_seconds = SILENCE_SECONDS;
            }
            for message in response.messages.iter_mut().filter(|message| message.topic.is_empty()) {
                message.topic.clone_from(&self.topic);
            }
            return Ok(response);
        }
        Err(Status::unavailable("the broker does not respond"))
    }
}

#[derive(Clone, Copy)]
enum Call<'a> {
    Extend { unstarted: bool },
    Ack,
    Nack(&'a Nack),
}

pub(super) async fn report(
    client: Client,
    subscription: Arc<str>,
    report: Report,
) -> Result<Reported, Error> {
    let sent = Instant::now();
    let reporter = Reporter { client, subscription, deadline_ms: report.deadline_ms };
    let start = Call::Extend { unstarted: false };

    let (running, acks) =
        try_join!(reporter.send(start, &report.running), reporter.send(Call::Ack, &report.acks))?;
    if !acks.is_empty() {
        tracing::warn!(
            count = acks.len(),
            "handled messages may be redelivered: their lease ended"
        );
    }

    let nacks = report.nacks.iter().map(|(nack, ids)| reporter.send(Call::Nack(nack), ids));
    try_join_all(nacks).await?;

    let (waiting, starting) = try_join!(
        reporter.send(Call::Extend { unstarted: true }, &report.waiting),
        reporter.send(start, &report.starting),
    )?;
    Ok(Reported { report, sent, expired: [running, waiting, starting].concat() })
}

struct Reporter {
    client: Client,
    subscription: Arc<str>,
    deadline_ms: u64,
}

impl Reporter {
    /// Returns the messages whose lease has ended.
    async fn send(&self, call: Call<'_>, ids: &Ids) -> Result<Vec<u64>, Error> {
        let calls = ids.chunks(IDS_OF_CALL_MAX).map(|ids| self.repeat(call, ids.to_vec()));
        Ok(try_join_all(calls).await?.concat())
    }

    async fn repeat(&self, call: Call<'_>, mut ids: Ids) -> Result<Vec<u64>, Error> {
        let started = Instant::now();
        let mut pauses = backoff();
        let mut within = ATTEMPT_WITHIN;
        let mut expired = Vec::new();
        loop {
            let response = self.attempt(call, &ids, within).await.map_err(error_of);
            match response.and_then(|response| sort_out(response, &mut ids, &mut expired)) {
                Err(Error::Deadline { .. }) if started.elapsed() < CALL_WITHIN => {}
                result => return result.map(|()| expired),
            }

            within = CALL_WITHIN.min(within * 2);
            sleep(pauses.next().unwrap_or(BACKOFF_MAX)).await;
            // It finds a broker that answers. Otherwise the next attempt reports the error.
            let _ = self.client.refresh_once(Duration::ZERO).await;
        }
    }

    async fn attempt(
        &self,
        call: Call<'_>,
        ids: &Ids,
        within: Duration,
    ) -> Result<v1::SettleIdsResponse, Status> {
        let mut stub = stub(&self.client)?;
        let subscription = self.subscription.to_string();
        let ack_ids = ids.iter().map(|(_, ack_id)| ack_id.clone()).collect();
        match call {
            Call::Extend { unstarted } => {
                let deadline_ms = self.deadline_ms;
                let request =
                    v1::ExtendIdsRequest { subscription, ack_ids, deadline_ms, unstarted };
                response_of(stub.extend_ids(request), within).await
            }
            Call::Ack => {
                let request = v1::AcknowledgeIdsRequest { subscription, ack_ids };
                response_of(stub.acknowledge_ids(request), within).await
            }
            Call::Nack(nack) => {
                let request = v1::NackIdsRequest { subscription, ack_ids, ..nack_request(nack) };
                response_of(stub.nack_ids(request), within).await
            }
        }
    }
}

fn nack_request(nack: &Nack) -> v1::NackIdsRequest {
    let empty = v1::NackIdsRequest::default();
    match nack {
        Nack::Fail { error, delay_ms } => {
            v1::NackIdsRequest { error: error.clone(), delay_ms: *delay_ms, ..empty }
        }
        Nack::Reject(reason) => v1::NackIdsRequest { reject: Some(reason.clone()), ..empty },
        Nack::Release => v1::NackIdsRequest { uncounted: true, ..empty },
    }
}

/// Leaves in `ids` those that must be repeated, and returns their error.
fn sort_out(
    response: v1::SettleIdsResponse,
    ids: &mut Ids,
    expired: &mut Vec<u64>,
) -> Result<(), Error> {
    let sent = std::mem::take(ids);
    let mut result = Ok(());
    for failure in response.failures {
        let Some(entry) = sent.get(failure.index as usize) else { continue };
        let v1::Error { code, reason, message, .. } = failure.error.unwrap_or_default();
        let code = Code::from_i32(code);

        if reason == "ACK_ID_EXPIRED" {
            expired.push(entry.0);
        } else if is_transient(&Status::new(code, "")) {
            ids.push(entry.clone());
            result = Err(Error::Deadline { after: CALL_WITHIN, last: message });
        } else {
            return Err(Error::Refused { code, reason, message });
        }
    }
    result
}
