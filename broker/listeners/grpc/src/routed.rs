//! Publishes a message to the topics that an exchange selects.

use crate::GrpcContext;
use futures::{StreamExt as _, stream};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::model::Routed;
use weir_engine::queues::{CopyOutcomes, Route, Target};
use weir_engine::schedule::requested_delay_ms;
use weir_gateway::message::{EXCHANGE, MESSAGE_ID, ROUTING_KEY, routed_headers};
use weir_gateway::{Outgoing, Publish};
use weir_proto::{names, v1};
use weir_records::{Record, batch_bytes_max, now_ms};
use weir_rpc::bounds;
use weir_rpc::names::Names;
use weir_security::Session;

/// Longest routing key, in bytes.
const KEY_BYTES_MAX: usize = 255;
/// Limit of the copies of one message that are in flight, and of their size.
const COPIES_MAX: usize = 32;
const COPIES_BYTES_MAX: usize = 256 << 10;

/// A message with its topics.
struct RoutedMessage {
    route: Route,
    message: Outgoing,
    id: Option<String>,
    /// Time of the copies behind an exchange that delays.
    delayed_until_ms: Option<u64>,
}

impl GrpcContext {
    /// Returns the number of copies. `message` replaces that of the request.
    pub(crate) async fn publish_routed(
        &self,
        session: &Session,
        request: v1::PublishToExchangeRequest,
        mut message: Outgoing,
    ) -> Result<u32, Error> {
        let exchange = Names(&session.namespace).full(&request.exchange)?;
        let key = request.routing_key;
        let id = Some(request.message_id).filter(|id| !id.is_empty());
        let record = &mut message.record;
        record.set_header(ROUTING_KEY, key.clone());
        record.set_header(EXCHANGE, names::short_text(&exchange).into_owned());
        if let (Some(id), None) = (&id, record.header(MESSAGE_ID)) {
            record.set_header(MESSAGE_ID, id.clone()); // it counts for routing and for size limits
        }

        let mut route = self.find_route(session, &exchange, &key, record).await?;
        let session = self.quotas().admit_request(session).await?;

        let delay_ms = requested_delay_ms(record).filter(|_| route.delays);
        let delayed_until_ms = delay_ms.map(|delay_ms| now_ms().saturating_add(delay_ms));
        if let Some(time_ms) = delayed_until_ms {
            bounds::deliver_at(time_ms, now_ms())?;
        }

        let excused = route.excuse_refusing(record, self.metrics());
        route.targets.retain(|target| !excused.contains(&target.route.id));
        let copies = self
            .publish_copies(&session, &RoutedMessage { route, message, id, delayed_until_ms })
            .await?;
        if copies == 0 {
            self.queues.count_unroutable(&session.namespace, &exchange);
            if !request.allow_unroutable {
                let text = format!(
                    "no binding of exchange {exchange} matches the message with routing key {key:?}"
                );
                return Err(Error::new(ErrorKind::NotFound, text));
            }
        }
        Ok(copies)
    }

    /// Authorizes a message, and routes it by all bindings that were confirmed before the call.
    async fn find_route(
        &self,
        session: &Session,
        exchange: &str,
        key: &str,
        record: &Record,
    ) -> Result<Route, Error> {
        if key.len() > KEY_BYTES_MAX {
            let text =
                format!("the routing key has {} bytes; use up to {KEY_BYTES_MAX}", key.len());
            return Err(Error::new(ErrorKind::InvalidName, text));
        }
        self.queues.catch_up().await?;

        let (namespace, _) = exchange.split_once('/').unwrap_or_default();
        let headers = routed_headers(record);
        self.queues.route(session, namespace, exchange, Routed { keys: &[key], headers: &headers })
    }

    /// Returns the number of stored copies.
    async fn publish_copies(
        &self,
        session: &Session,
        routed: &RoutedMessage,
    ) -> Result<u32, Error> {
        let targets = &routed.route.targets;
        let record = &routed.message.record;
        let bytes = batch_bytes_max(std::slice::from_ref(record));
        for target in targets {
            target.check_limits(record, bytes)?;
        }

        let calls = stream::iter(0..targets.len())
            .map(|index| self.publish_copy(session, routed, &targets[index]));
        let results: Vec<_> =
            calls.buffered((COPIES_BYTES_MAX / bytes).clamp(1, COPIES_MAX)).collect().await;

        let mut outcomes = CopyOutcomes::default();
        for (target, result) in targets.iter().zip(results) {
            if result.is_ok() || self.has_topic(target.route.id) {
                outcomes.record(target, result);
            }
        }
        outcomes.finish(self.metrics())
    }

    async fn publish_copy(
        &self,
        session: &Session,
        routed: &RoutedMessage,
        target: &Target,
    ) -> Result<(), Error> {
        let mut copy = routed.message.clone();
        copy.deliver_at_ms =
            copy.deliver_at_ms.max(routed.delayed_until_ms.filter(|_| target.delays));
        let request = Publish {
            topic: target.topic().to_owned(),
            topic_id: target.route.id,
            message_id: routed.id.clone(),
            messages: vec![copy],
            ..Default::default()
        };
        self.gateway.publish(&target.session_for(session), request).await?.remove(0).map(drop)
    }
}
