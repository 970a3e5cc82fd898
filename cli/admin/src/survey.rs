//! Asks the brokers for the state of their cluster.

pub use weir_findings::survey::{
    BrokerSummary, SubscriptionSummary, Survey, TopicSummary, positions_of,
};

use crate::balancing::balance_at;
use futures::future::BoxFuture;
use std::time::Duration;
use tonic::Status;
use weir_client::{Client, Cluster, Error};
use weir_proto::{pages, v1};

/// Time within which some broker must return the metadata.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// Time within which a broker must return a page of statuses.
const PAGE_WITHIN: Duration = Duration::from_secs(2);

/// Returns the number of partitions that a subscription reads.
pub fn partition_count(cluster: &Cluster, subscription: &v1::Subscription) -> usize {
    let topics = subscription.topics.iter().filter_map(|topic| cluster.topic(topic));
    topics.map(|topic| topic.partitions.len()).sum()
}

/// Returns the report of a broker, with the partitions that it leads. The broker of another cluster
/// may have the same id, for example on a wrong volume.
async fn describe(
    client: &Client,
    cluster_id: &str,
    broker: &v1::Broker,
) -> Result<v1::DescribeResponse, String> {
    let channel = client.channel(&broker.client_address).map_err(|error| error.to_string())?;
    let page = |request: v1::DescribeRequest| {
        let mut metadata = v1::metadata_client::MetadataClient::new(channel.clone());
        async move {
            let answer = tokio::time::timeout(PAGE_WITHIN, metadata.describe(request)).await;
            let late = |_| Status::deadline_exceeded(format!("no answer within {PAGE_WITHIN:?}"));
            answer.map_err(late)?.map(tonic::Response::into_inner)
        }
    };
    match pages::describe(v1::DescribeRequest::default(), page).await {
        Ok(v1::DescribeResponse { cluster_id: other, .. })
            if !other.is_empty() && other != cluster_id =>
        {
            Err(format!("a broker of the cluster {other} answers there; check its volume"))
        }
        Ok(answer) if answer.broker == broker.id => Ok(answer),
        Ok(answer) => Err(format!("the broker with the id {} answers there", answer.broker)),
        Err(status) => Err(status.message().to_owned()),
    }
}

async fn balance(client: &Client, metadata: &v1::GetMetadataResponse) -> Option<v1::Balance> {
    let address = weir_proto::balancing_controller(metadata)?.client_address.clone();
    tokio::time::timeout(PAGE_WITHIN, balance_at(client, address)).await.ok()?.ok()
}

/// Reads the metadata, and then asks all brokers at once. Fails only if no broker answers.
pub fn take_survey(client: &Client) -> BoxFuture<'_, Result<Survey, Error>> {
    Box::pin(async move {
        let metadata = client.connect(CONNECT_WITHIN).await?.metadata.clone();
        let taken_ms = weir_proto::now_ms();
        let mut asked = Vec::new();
        for broker in metadata.brokers.iter().filter(|b| !b.client_address.is_empty()) {
            let answer = describe(client, &metadata.cluster_id, broker);
            asked.push(async move { (broker.id, answer.await) });
        }
        let answers = futures::future::join_all(asked);
        let (answers, balance) = futures::future::join(answers, balance(client, &metadata)).await;
        let mut survey = Survey { metadata, balance, taken_ms, ..Survey::default() };
        for (broker, answer) in answers {
            match answer {
                Ok(answer) => survey.add_answer(answer),
                Err(error) => drop(survey.silent.insert(broker, error)),
            }
        }
        Ok(survey)
    })
}
