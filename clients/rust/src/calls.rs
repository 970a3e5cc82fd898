//! Calls that are repeated with a backoff until the right broker answers them.

use crate::connection::Client;
use crate::error::{Error, is_transient};
use crate::transport::{Transport, response_of};
use futures::FutureExt as _;
use std::time::Duration;
use weir_follow::{BACKOFF_MAX, Leader, backoff};
use weir_proto::v1::permission::Object;
use weir_proto::{pages, v1};

/// Time within which a broker must return a page of partition statuses, which it reads from disk.
const DESCRIBE_WITHIN: Duration = Duration::from_secs(1);
/// Time within which a broker must say whether an action is allowed.
const CHECK_WITHIN: Duration = Duration::from_secs(5);
/// Topics of one request. Even the longest names take less than the 4 MiB that a broker accepts.
const TOPICS_OF_REQUEST_MAX: usize = 5_000;

impl Client {
    /// Returns the status of the partitions of `topics`, or of all topics if the list is empty. The
    /// leaders of the partitions report it. If a broker does not answer within a second, its
    /// partitions are missing from the result.
    pub async fn describe(&self, topics: &[String]) -> Result<Vec<v1::PartitionStatus>, Error> {
        let cluster = self.connect(Duration::from_secs(5)).await?;
        let mut asked = Vec::new();
        for broker in cluster.metadata.brokers.iter().filter(|b| !b.client_address.is_empty()) {
            let client =
                v1::metadata_client::MetadataClient::new(self.channel(&broker.client_address)?);
            asked.push(async move {
                let page = |request| {
                    let mut client = client.clone();
                    async move { response_of(client.describe(request), DESCRIBE_WITHIN).await }
                };
                let mut partitions = Vec::new();
                for topics in requested(topics) {
                    let request =
                        v1::DescribeRequest { topics: topics.to_vec(), ..Default::default() };
                    partitions.extend(pages::describe(request, page).await.ok()?.partitions);
                }
                Some(partitions)
            });
        }
        let answers = futures::future::join_all(asked).await.into_iter().flatten();
        let mut out: Vec<_> = answers.flatten().collect();
        // Two brokers may report the same partition while its leadership moves. The one with the
        // higher term is the leader.
        out.sort_by(|a, b| (&a.topic, a.partition, b.term).cmp(&(&b.topic, b.partition, a.term)));
        out.dedup_by_key(|p| p.group);
        Ok(out)
    }

    /// Returns the transport to a broker that has just answered.
    pub async fn any_broker(&self) -> Result<Transport, Error> {
        let address = self.anywhere(|address| async { Ok(address) }).await?;
        self.probe(&address).await?;
        self.channel(&self.any_address().unwrap_or(address))
    }

    /// Returns a client for administrative calls to any broker.
    pub async fn admin(&self) -> Result<v1::admin_client::AdminClient<Transport>, Error> {
        Ok(v1::admin_client::AdminClient::new(self.any_broker().await?))
    }

    /// Returns a topic from the latest metadata, which lists only topics that the caller may see.
    ///
    /// # Errors
    /// For a topic that is not listed: the broker's denial of `action`, or else `NO_TOPIC`.
    pub async fn topic(&self, name: &str, action: v1::Action) -> Result<v1::Topic, Error> {
        if let Some(topic) = self.cluster().topic(name) {
            return Ok(topic.clone());
        }
        self.check_access(action, Object::Topic(name.to_owned())).await?;

        let role = self.cluster().metadata.archive.as_ref().map(v1::ArchiveStatus::role);
        if role == Some(v1::ArchiveRole::Standby) {
            let message = format!("topic {name} does not exist here: the cluster is a standby");
            return Err(Error::missing("NO_TOPIC", message));
        }
        Err(Error::no_topic(name))
    }

    /// Returns a subscription, as [`Self::topic`] returns a topic.
    pub async fn subscription(
        &self,
        name: &str,
        action: v1::Action,
    ) -> Result<v1::Subscription, Error> {
        if let Some(subscription) = self.cluster().subscription(name) {
            return Ok(subscription.clone());
        }
        self.check_access(action, Object::Subscription(name.to_owned())).await?;
        Err(Error::no_subscription(&self.full_name(name)))
    }

    /// Fails if the broker that sent the metadata would deny an action. Other errors are ignored.
    pub(crate) async fn check_access(&self, action: v1::Action, on: Object) -> Result<(), Error> {
        let Some(address) = self.any_address() else { return Ok(()) };
        let mut access = v1::access_client::AccessClient::new(self.channel(&address)?);
        let permission =
            Some(v1::Permission { action: action.into(), object: Some(on), ..Default::default() });
        let check = access.check(v1::CheckAccessRequest { permission, ..Default::default() });
        match response_of(check, CHECK_WITHIN).await.map_err(Error::from) {
            Ok(answer) if !answer.refusal.is_empty() => Err(Error::denied(answer.refusal)),
            Err(error) if error.is_denied() => Err(error),
            _ => Ok(()),
        }
    }

    /// Calls any broker, and other brokers if it does not answer, for at most ten seconds. `call`
    /// receives the address of the broker.
    pub async fn anywhere<T, F, R>(&self, call: F) -> Result<T, Error>
    where
        F: Fn(String) -> R,
        R: Future<Output = Result<T, tonic::Status>>,
    {
        let within = Duration::from_secs(10);
        let started = tokio::time::Instant::now();
        let mut backoff = backoff();
        loop {
            self.connect(within).await?;
            let failed = match self.any_address() {
                Some(address) => match call(address).await {
                    Ok(answer) => return Ok(answer),
                    Err(status) if !is_transient(&status) => return Err(status.into()),
                    Err(status) => status.message().to_owned(),
                },
                None => "no broker has announced its address yet".to_owned(),
            };
            if started.elapsed() >= within {
                return Err(Error::Deadline { after: within, last: failed });
            }
            tokio::time::sleep(backoff.next().unwrap_or(BACKOFF_MAX)).await;
        }
    }

    /// Calls the leader of a partition until the call succeeds, fails permanently, or `within` has
    /// passed. `call` receives the address of the leader that is known at that time.
    pub async fn at_leader<T, F, R>(
        &self,
        topic: &str,
        partition: u32,
        within: Duration,
        call: F,
    ) -> Result<T, Error>
    where
        F: Fn(String) -> R,
        R: Future<Output = Result<T, tonic::Status>>,
    {
        let attempt = move |leader: Leader<String>| {
            call(leader.broker).map(|answer| match answer {
                Err(status) if is_transient(&status) => Err(status.message().to_owned()),
                answer => Ok(answer),
            })
        };
        Ok(weir_follow::at_leader(self, (topic, partition), within, attempt).await??)
    }
}

/// Splits a list of topics into parts that fit into requests. An empty list, which selects all
/// topics, is a single part.
fn requested(topics: &[String]) -> impl Iterator<Item = &[String]> {
    let all = topics.is_empty().then_some(topics);
    all.into_iter().chain(topics.chunks(TOPICS_OF_REQUEST_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_topics_is_split_into_requests_and_an_empty_list_selects_all() {
        let names = |count: usize| vec![format!("{}/{}", "n".repeat(253), "t".repeat(253)); count];
        let parts =
            |count: usize| requested(&names(count)).map(<[String]>::len).collect::<Vec<_>>();
        assert_eq!(
            (parts(0), parts(1), parts(12_001)),
            (vec![0], vec![1], vec![5_000, 5_000, 2_001])
        );
        let bytes: usize = names(TOPICS_OF_REQUEST_MAX).iter().map(|name| name.len() + 3).sum();
        assert!(bytes < 4 << 20, "more than a broker accepts: {bytes}");
    }

    #[tokio::test]
    async fn calls_without_a_time_limit_wait() {
        let client = Client::new("127.0.0.1:1").unwrap();
        let call = |_: String| async { Ok::<(), tonic::Status>(()) };
        assert!(client.connect(Duration::MAX).now_or_never().is_none());
        assert!(client.refresh_to(1, Duration::MAX).now_or_never().is_none());
        assert!(client.at_leader("t", 0, Duration::MAX, call).now_or_never().is_none());
    }
}
