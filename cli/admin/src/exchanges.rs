//! Exchanges and bindings in words, and publishing to an exchange.

use crate::versions::or_too_old;
use std::time::Duration;
use weir_client::{Client, Error};
use weir_proto::v1::{self, publisher_client::PublisherClient};

/// Time within which all copies of a message must be stored.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(30);

/// The types of exchanges, as they are written in manifests.
pub const TYPES: [(&str, v1::ExchangeType); 5] = [
    ("direct", v1::ExchangeType::Direct),
    ("fanout", v1::ExchangeType::Fanout),
    ("topic", v1::ExchangeType::Topic),
    ("headers", v1::ExchangeType::Headers),
    ("consistentHash", v1::ExchangeType::ConsistentHash),
];

/// Returns the type of an exchange as one of [`TYPES`].
pub fn type_of(exchange: &v1::Exchange) -> &'static str {
    let own = exchange.spec.as_ref().map_or(0, |spec| spec.r#type);
    TYPES.iter().find(|(_, kind)| i32::from(*kind) == own).map_or("unknown", |(word, _)| word)
}

/// Says who has declared an exchange.
pub fn declarer_of(exchange: &v1::Exchange) -> &'static str {
    match exchange {
        v1::Exchange { predefined: true, .. } => "predefined",
        v1::Exchange { owner_uid, .. } if !owner_uid.is_empty() => "resource",
        v1::Exchange { applied: true, .. } => "administrator",
        v1::Exchange { .. } => "client",
    }
}

/// Returns the kind of a binding's destination.
pub fn destination_kind(binding: &v1::Binding) -> &'static str {
    if binding.to_exchange { "exchange" } else { "topic" }
}

/// Returns the arguments of a binding, such as `region=eu, urgent`.
pub fn arguments_of(binding: &v1::Binding) -> String {
    let shown = |v1::Header { name, value }: &v1::Header| match value {
        Some(value) => format!("{name}={}", String::from_utf8_lossy(value)),
        None => name.clone(),
    };
    Vec::from_iter(binding.arguments.iter().map(shown)).join(", ")
}

/// Publishes a message to an exchange, and returns the number of its copies. It makes one attempt,
/// because a failed one may have stored some copies.
pub async fn publish(client: &Client, request: v1::PublishToExchangeRequest) -> Result<u64, Error> {
    let mut broker = PublisherClient::new(client.any_broker().await?);
    let call = tokio::time::timeout(PUBLISH_TIMEOUT, broker.publish_to_exchange(request));
    let late = |_| Error::Deadline {
        after: PUBLISH_TIMEOUT,
        last: "some copies may be stored".to_owned(),
    };
    let response = call.await.map_err(late)?.map_err(|status| or_too_old(status.into()))?;
    Ok(response.into_inner().copies.into())
}
