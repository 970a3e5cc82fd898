//! Asks all brokers for their connections, or for the consumers of a subscription.

use crate::versions::or_too_old;
use futures::future::join_all;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tonic::Status;
use weir_client::{Client, Error};
use weir_proto::v1::{
    self, connections_client::ConnectionsClient, subscriber_client::SubscriberClient,
};

/// Time after which a list lacks the part of a broker.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// What the brokers have listed.
#[derive(Default)]
pub struct Listing<T> {
    pub rows: Vec<T>,
    /// Why the list is incomplete, if it is.
    pub omissions: Vec<String>,
}

/// Calls each broker at its address. Fails only if none answers.
async fn ask_all<T, R>(client: &Client, call: impl Fn(String) -> R) -> Result<Listing<T>, Error>
where
    R: Future<Output = Result<T, Error>>,
{
    let mut brokers = client.cluster().metadata.brokers.clone();
    brokers.retain(|broker| !broker.client_address.is_empty() && broker.phase != "lost");
    let mut calls = Vec::new();
    for broker in &brokers {
        calls.push(tokio::time::timeout(RESPONSE_TIMEOUT, call(broker.client_address.clone())));
    }
    let outcomes = join_all(calls).await;

    let mut listing = Listing { rows: Vec::new(), omissions: Vec::new() };
    let mut failure = None;
    for (broker, outcome) in brokers.iter().zip(outcomes) {
        let outcome = outcome.unwrap_or_else(|_| {
            Err(Status::unavailable("the broker did not answer in time").into())
        });
        match outcome.map_err(or_too_old) {
            Ok(response) => listing.rows.push(response),
            Err(error) => {
                listing.omissions.push(format!("the list lacks broker {}: {error}", broker.name));
                failure = Some(error);
            }
        }
    }
    match failure {
        Some(error) if listing.rows.is_empty() => Err(error),
        _ => Ok(listing),
    }
}

/// Lists the connections whose client, principal or address contains a text, by client.
pub async fn connections(
    client: &Client,
    text: &str,
) -> Result<Listing<v1::ClientConnection>, Error> {
    let request = || v1::ListConnectionsRequest { contains: text.to_owned() };
    if client.cluster().metadata.brokers.is_empty() {
        // A caller without any grant sees no brokers, and gets the refusal this way.
        ConnectionsClient::new(client.any_broker().await?).list_connections(request()).await?;
    }

    let call = |address: String| async move {
        Ok(ConnectionsClient::new(client.channel(&address)?)
            .list_connections(request())
            .await?
            .into_inner())
    };
    let Listing { rows: responses, mut omissions } = ask_all(client, call).await?;
    if responses.iter().any(|response| response.truncated) {
        omissions.push("a broker has more connections than it lists; search for a name".to_owned());
    }

    let mut rows = Vec::from_iter(responses.into_iter().flat_map(|response| response.connections));
    rows.sort_by_cached_key(|row| (row.client.clone(), row.broker.clone(), address_of(row)));
    Ok(Listing { rows, omissions })
}

/// Lists the consumers of a subscription, once for each of their connections. Those that hold the
/// most messages are first.
pub async fn consumers(
    client: &Client,
    subscription: &str,
) -> Result<Listing<v1::ConsumerStatus>, Error> {
    let call = |address: String| async move {
        let request = v1::ListConsumersRequest { subscription: subscription.to_owned() };
        Ok(SubscriberClient::new(client.channel(&address)?)
            .list_consumers(request)
            .await?
            .into_inner())
    };
    let Listing { rows: responses, mut omissions } = ask_all(client, call).await?;
    if responses.iter().any(|response| response.truncated) {
        omissions.push("a broker has more consumers than it lists".to_owned());
    }
    if responses.iter().any(|response| response.has_hidden) {
        omissions.push(
            "consumers of other principals are hidden; the grant Manage shows all".to_owned(),
        );
    }
    Ok(Listing {
        rows: merged(responses.into_iter().flat_map(|response| response.consumers)),
        omissions,
    })
}

/// Adds up what the leaders report about a consumer that one broker forwards to all of them.
fn merged(reported: impl Iterator<Item = v1::ConsumerStatus>) -> Vec<v1::ConsumerStatus> {
    let mut all = BTreeMap::new();
    for consumer in reported {
        let connection = consumer.connection.clone().unwrap_or_default();
        let key = (
            consumer.name.clone(),
            address_of(&connection),
            connection.broker,
            connection.principal,
        );
        let v1::ConsumerStatus { partitions, held, .. } = consumer;
        let sum =
            all.entry(key).or_insert(v1::ConsumerStatus { partitions: 0, held: 0, ..consumer });
        sum.partitions += partitions;
        sum.held += held;
    }

    let mut rows = Vec::from_iter(all.into_values());
    rows.sort_by_key(|row| Reverse(row.held));
    rows
}

/// Returns the address of a client, with its port if that is known.
pub fn address_of(connection: &v1::ClientConnection) -> String {
    match (connection.address.parse::<IpAddr>(), u16::try_from(connection.port)) {
        (Ok(address), Ok(port @ 1..)) => SocketAddr::new(address, port).to_string(),
        _ => connection.address.clone(),
    }
}
