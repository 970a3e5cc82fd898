//! One partition of a subscription, in any mode.

use super::{Message, PassedOver, received, unpack};
use crate::{Client, Error, is_transient};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use weir_proto::limits::WAIT_MS_MAX;
use weir_proto::v1;

/// Time that [`Pull::close`] waits for the broker to end the stream. If the process exits earlier,
/// its connection is lost, and the messages in flight to it count as failed deliveries.
const CLOSE_WITHIN: Duration = Duration::from_secs(5);
/// Time within which a broker must answer with its metadata.
const METADATA_WITHIN: Duration = Duration::from_secs(10);
/// Attempts to open a subscription after it or its topic was re-created.
const RECREATED_TRIES: u32 = 10;

/// Groups offsets, which must be in order, into ranges.
fn runs(offsets: &[u64]) -> Vec<v1::OffsetRange> {
    let mut out: Vec<v1::OffsetRange> = Vec::new();
    for &offset in offsets {
        match out.last_mut().filter(|last| last.end == offset) {
            Some(last) => last.end += 1,
            None => out.push(v1::OffsetRange { start: offset, end: offset + 1 }),
        }
    }
    out
}

/// Converts a redelivery delay or a deadline to ms. Brokers refuse more than a day.
fn wait_ms(wait: Duration) -> u64 {
    wait.as_millis().min(WAIT_MS_MAX.into()) as u64
}

/// A response of a stream.
pub(crate) struct Response {
    pub(crate) messages: Vec<Message>,
    /// The caller must wait until its start with each of the messages is confirmed.
    pub(crate) confirm_starts: bool,
    /// Number of the report that the response contains.
    pub(crate) report: Option<u64>,
}

/// A stream that delivers one partition of a subscription.
pub struct Pull {
    requests: mpsc::Sender<v1::PullRequest>,
    responses: tonic::Streaming<v1::PullResponse>,
    topic: Arc<str>,
    topic_id: u64,
    subscription_id: u64,
    partition: u32,
    passed_over: Option<mpsc::Sender<PassedOver>>,
    /// First offset of the last batch that could not be decoded. Parts of it may be delivered in
    /// several responses, and it is reported once.
    undecodable: Option<u64>,
    /// Renews the session of the stream.
    _client: Client,
}

impl Pull {
    /// Opens a partition of a subscription. `topic` is a full name, `consumer` is the name of this
    /// consumer, and `credit` is the number of messages that the broker may send.
    pub async fn open(
        client: &Client,
        subscription: &str,
        topic: &str,
        partition: u32,
        consumer: &str,
        credit: u32,
    ) -> Result<Self, Error> {
        let first = v1::PullRequest { credit_messages: credit, ..Default::default() };
        Self::open_with(client, subscription, topic, partition, consumer, &first).await
    }

    /// As [`Self::open`], with the other fields of the first request.
    pub(crate) async fn open_with(
        client: &Client,
        subscription: &str,
        topic: &str,
        partition: u32,
        consumer: &str,
        first: &v1::PullRequest,
    ) -> Result<Self, Error> {
        let open = || {
            let cluster = client.cluster();
            v1::PullOpen {
                subscription: subscription.to_owned(),
                topic: topic.to_owned(),
                partition: Some(partition),
                consumer: consumer.to_owned(),
                messages: false,
                topic_id: cluster.topic(topic).map_or(0, |t| t.id),
                subscription_id: cluster.subscription(subscription).map_or(0, |s| s.id),
                ..Default::default()
            }
        };
        let mut tries = 0;
        loop {
            match Self::open_as(client, &open, partition, first).await {
                Err(Error::Refused { reason, .. })
                    if reason.ends_with("_RECREATED") && tries < RECREATED_TRIES =>
                {
                    // The metadata of this client or of the broker is outdated.
                    tokio::time::sleep(Duration::from_millis(50) * tries).await;
                    tries += 1;
                    client.connect(METADATA_WITHIN).await?;
                }
                other => return other,
            }
        }
    }

    async fn open_as(
        client: &Client,
        open: &(dyn Fn() -> v1::PullOpen + Sync),
        partition: u32,
        first: &v1::PullRequest,
    ) -> Result<Self, Error> {
        let name = open().topic;
        let call = |address: String| {
            // The topic may have been created while its leader was awaited.
            let open = open();
            let topic = name.as_str().into();
            let topic_id = open.topic_id;
            let subscription_id = open.subscription_id;
            async move {
                let channel = client.call_channel(&address)?;
                let (requests, receiver) = mpsc::channel(16);
                let _ = requests.try_send(v1::PullRequest { open: Some(open), ..first.clone() });
                let calls = v1::subscriber_client::SubscriberClient::new(channel);
                let mut calls = calls.max_decoding_message_size(weir_proto::MESSAGE_BYTES_MAX);
                let responses =
                    calls.streaming_pull(ReceiverStream::new(receiver)).await?.into_inner();
                Ok(Self {
                    requests,
                    responses,
                    topic,
                    topic_id,
                    subscription_id,
                    partition,
                    passed_over: None,
                    undecodable: None,
                    _client: client.clone(),
                })
            }
        };
        client.at_leader(&name, partition, Duration::from_secs(10), call).await
    }

    /// Sends each batch that is skipped because its records cannot be decoded to `passed_over`,
    /// unless that channel is full.
    pub fn with_passed_over(self, passed_over: Option<mpsc::Sender<PassedOver>>) -> Self {
        Self { passed_over, ..self }
    }

    fn announce(&self, passed: PassedOver) {
        passed.log();
        if let Some(to) = &self.passed_over {
            let _ = to.try_send(passed);
        }
    }

    /// Returns the id of the subscription, or 0 if the client did not know it when it opened the
    /// stream.
    pub(crate) fn subscription_id(&self) -> u64 {
        self.subscription_id
    }

    /// Returns the next messages in order, or `None` if the stream ended and must be reopened.
    pub async fn next(&mut self) -> Result<Option<Vec<Message>>, Error> {
        Ok(self.next_response().await?.map(|response| response.messages))
    }

    /// As [`Self::next`], with the rest of the response.
    pub(crate) async fn next_response(&mut self) -> Result<Option<Response>, Error> {
        match self.responses.message().await {
            Ok(Some(response)) => Ok(Some(Response {
                confirm_starts: response.confirm_starts,
                report: response.report.as_ref().map(|report| report.number),
                messages: self.messages(response),
            })),
            Ok(None) => Ok(None),
            Err(status) if is_transient(&status) => Ok(None),
            Err(status) => Err(status.into()),
        }
    }

    /// Returns the messages of a response, and reports batches that cannot be decoded.
    fn messages(&mut self, response: v1::PullResponse) -> Vec<Message> {
        let mut out: Vec<Message> = response
            .messages
            .into_iter()
            .map(|m| received(&self.topic, self.topic_id, m))
            .collect();
        let topic = self.topic.clone();
        let partition = self.partition;
        let passed = |offsets: v1::OffsetRange, why| PassedOver {
            topic: topic.clone(),
            partition,
            first: offsets.start,
            next: offsets.end,
            why,
        };
        for v1::PassedOver { offsets, why } in response.passed_over {
            self.announce(passed(offsets.unwrap_or_default(), why));
        }
        let mut unreadable = Vec::new();
        for batch in &response.batches {
            match unpack(&topic, self.topic_id, partition, batch, response.from_offset) {
                Ok(messages) => {
                    out.extend(messages.into_iter().filter(|m| m.offset < response.until_offset))
                }
                Err(PassedOver { first, next, why, .. }) => {
                    let end = next.min(response.until_offset);
                    unreadable.push(v1::OffsetRange { start: first, end });
                    if self.undecodable.replace(batch.base_offset) != Some(batch.base_offset) {
                        self.announce(passed(v1::OffsetRange { start: first, end: next }, why));
                    }
                }
            }
        }
        for again in &response.redelivered {
            out.iter_mut()
                .filter(|m| m.offset == again.offset)
                .for_each(|m| m.delivery_attempt = again.delivery_attempt);
        }
        self.report(unreadable);
        out
    }

    /// Reports ranges that cannot be decoded, so that the broker skips them. They use no credit.
    fn report(&self, unreadable: Vec<v1::OffsetRange>) {
        if unreadable.is_empty() {
            return;
        }
        let count: u64 = unreadable.iter().map(|range| range.end.saturating_sub(range.start)).sum();
        let credit_messages = u32::try_from(count).unwrap_or(u32::MAX);
        let request = v1::PullRequest { unreadable, credit_messages, ..Default::default() };
        let requests = self.requests.clone();
        // A separate task sends the request, so that `next` may be cancelled. If the stream has
        // ended, the next one delivers the batch again.
        tokio::spawn(async move { requests.send(request).await });
    }

    /// Closes the stream. Returns when the broker has processed all requests of the stream, or
    /// after five seconds. Unanswered messages become available to other consumers immediately and
    /// do not count as failed deliveries.
    pub async fn close(self) {
        let Self { requests, mut responses, .. } = self;
        drop(requests);
        let to_the_end = async { while let Ok(Some(_)) = responses.message().await {} };
        let _ = tokio::time::timeout(CLOSE_WITHIN, to_the_end).await;
    }

    /// Acknowledges messages, and grants credit for the same number.
    pub async fn ack_all(&self, messages: &[Message]) -> Result<(), Error> {
        let offsets: Vec<u64> = messages.iter().map(|m| m.offset).collect();
        self.answer(&offsets, &[], &[], offsets.len() as u32).await
    }

    /// Negatively acknowledges a message, and grants credit for another one. The message is
    /// redelivered after `delay`, at most a day, or by default after the subscription's backoff.
    pub async fn nack(&self, offset: u64, delay: Option<Duration>) -> Result<(), Error> {
        self.answer(&[], &[(offset, delay)], &[], 1).await
    }

    /// Releases messages that were not processed. They become available to other consumers
    /// immediately and do not count as failed deliveries.
    pub async fn release(&self, offsets: &[u64]) -> Result<(), Error> {
        let released = |r: v1::OffsetRange| v1::Nacked {
            start: r.start,
            end: r.end,
            delay_ms: None,
            uncounted: true,
            reject: None,
        };
        let nacks = runs(offsets).into_iter().map(released).collect();
        let request = v1::PullRequest { nacks, ..Default::default() };
        self.requests.send(request).await.map_err(|_| Error::Closed)
    }

    /// Reports that the caller starts with messages, together with earlier acknowledgements. Unless
    /// `report` is 0, the broker confirms that by a report with this number.
    pub(crate) async fn start(
        &self,
        started: &[u64],
        acks: &[u64],
        report: u64,
    ) -> Result<(), Error> {
        let request = v1::PullRequest {
            started: runs(started),
            acks: runs(acks),
            report,
            ..Default::default()
        };
        self.requests.send(request).await.map_err(|_| Error::Closed)
    }

    /// Moves a message to the dead-letter topic now, with a reason. It grants no credit.
    pub async fn reject(&self, offset: u64, reason: &str) -> Result<(), Error> {
        let reject = Some(reason.chars().take(255).collect());
        let nack = v1::Nacked { start: offset, end: offset + 1, reject, ..Default::default() };
        let request = v1::PullRequest { nacks: vec![nack], ..Default::default() };
        self.requests.send(request).await.map_err(|_| Error::Closed)
    }

    /// Extends the lease of a message. `deadline` is counted from now, and is at most a day.
    pub async fn extend(&self, offset: u64, deadline: Duration) -> Result<(), Error> {
        self.answer(&[], &[], &[(offset, deadline)], 0).await
    }

    /// Sends acknowledgements, negative acknowledgements with their delays, and new deadlines in
    /// one request, and grants `credit` for more messages.
    pub async fn answer(
        &self,
        acks: &[u64],
        nacks: &[(u64, Option<Duration>)],
        extensions: &[(u64, Duration)],
        credit: u32,
    ) -> Result<(), Error> {
        let mut request =
            v1::PullRequest { credit_messages: credit, acks: runs(acks), ..Default::default() };
        let nacked = |(offset, delay): &(u64, Option<Duration>)| v1::Nacked {
            start: *offset,
            end: offset + 1,
            delay_ms: delay.map(wait_ms),
            uncounted: false,
            reject: None,
        };
        request.nacks = nacks.iter().map(nacked).collect();
        let extended = |(offset, deadline): &(u64, Duration)| v1::Extension {
            start: *offset,
            end: offset + 1,
            deadline_ms: wait_ms(*deadline).max(1), // brokers refuse 0
        };
        request.extensions = extensions.iter().map(extended).collect();
        self.requests.send(request).await.map_err(|_| Error::Closed)
    }

    /// Acknowledges the messages from `start` up to, and not including, `end`, and grants credit
    /// for the same number.
    pub async fn ack(&self, start: u64, end: u64) -> Result<(), Error> {
        let acks = vec![v1::OffsetRange { start, end }];
        let credit_messages = u32::try_from(end.saturating_sub(start)).unwrap_or(u32::MAX);
        let request = v1::PullRequest { acks, credit_messages, ..Default::default() };
        self.requests.send(request).await.map_err(|_| Error::Closed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_waits_are_limited_to_a_day() {
        let day = Duration::from_secs(86_400);
        // the second one has more ms than 64 bits can hold
        for wait in [day, Duration::from_secs(18_446_744_073_709_552), Duration::MAX] {
            assert_eq!(wait_ms(wait), 86_400_000);
        }
        assert_eq!(wait_ms(Duration::from_millis(1_500)), 1_500);
    }
}
