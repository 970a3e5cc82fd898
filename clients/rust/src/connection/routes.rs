//! Requests for the leaders of a few topics. Senders repeat them throughout an election, for which
//! the whole metadata of a large cluster would be too expensive.

use super::{ANSWER_WITHIN, Client};
use crate::cluster::Cluster;
use crate::transport::response_of;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};
use weir_proto::v1::{self, metadata_client::MetadataClient};

/// Time for which a topic stays in the requests, so that senders of different topics share them.
const WANTED_FOR: Duration = Duration::from_secs(1);
/// Number of topics above which the whole metadata is requested instead.
const WANTED_TOPICS_MAX: usize = 5_000;

/// Lets the senders of a client share one request.
#[derive(Default)]
pub(super) struct RouteRequests {
    /// When a sender has last asked for each topic.
    wanted: Mutex<BTreeMap<String, Instant>>,
    /// Start and sorted topics of the last request. It is locked during a request.
    last: tokio::sync::Mutex<Option<(Instant, Vec<String>)>>,
}

impl RouteRequests {
    /// Returns the sorted topics of the requests for a sender that has asked at `called`.
    fn topics(&self, called: Instant) -> Vec<String> {
        let mut wanted = self.wanted.lock();
        wanted.retain(|_, at| called.saturating_duration_since(*at) < WANTED_FOR);
        wanted.keys().cloned().collect()
    }
}

impl Client {
    /// Refreshes the leaders of a topic, unless that has begun at most `age` before this call.
    pub(crate) async fn refresh_leaders(&self, topic: &str, age: Duration) {
        let topic = self.full_name(topic);
        if position(&self.cluster(), &topic).is_none() {
            let _ = self.refresh_once(age).await;
            return;
        }

        let client = self.clone();
        let called = Instant::now();
        self.0.routes.wanted.lock().insert(topic.clone(), called);

        // A separate task completes the request even if the caller is cancelled.
        let refresh = tokio::spawn(async move {
            let mut last = client.0.routes.last.lock().await;
            let is_recent = last.as_ref().is_some_and(|(at, topics)| {
                called.saturating_duration_since(*at) <= age && topics.binary_search(&topic).is_ok()
            });
            if !is_recent {
                let topics = client.0.routes.topics(called);
                *last = Some((Instant::now(), topics.clone()));
                client.request_leaders(topics).await;
            }
        });
        let _ = refresh.await;
    }

    /// Also requests the whole metadata, if more than the leaders of the topics has changed.
    async fn request_leaders(&self, topics: Vec<String>) {
        if topics.len() <= WANTED_TOPICS_MAX {
            let request = routes_request(topics);
            let Ok((address, answer)) = self.first_answer(&request).await else { return };

            let is_merged = merge(&mut self.0.cluster.lock(), &request.topics, &answer);
            if is_merged {
                return self.note_response(&address, &self.cluster());
            }
        }
        let _ = self.refresh_once(Duration::ZERO).await;
    }

    /// Returns the address of a random replica of a topic in this client's zone, if its broker
    /// answers and knows a leader of the metadata.
    pub(crate) async fn replica_in_zone(&self, topic: &str) -> Option<String> {
        let address = self.cluster().random_replica_in(self.zone()?, topic)?;

        let mut broker = MetadataClient::new(self.direct(&address).ok()?);
        let request = routes_request(vec![topic.to_owned()]);
        let answer = response_of(broker.get(request), ANSWER_WITHIN).await.ok()?;
        (answer.controller != 0).then_some(address)
    }
}

/// Brokers before 0.3.0 ignore `only_routes`, which only makes their answer larger.
pub(super) fn routes_request(topics: Vec<String>) -> v1::GetMetadataRequest {
    v1::GetMetadataRequest { topics, only_routes: true, ..Default::default() }
}

fn position(cluster: &Cluster, full_name: &str) -> Option<usize> {
    cluster.metadata.topics.binary_search_by(|topic| topic.name.as_str().cmp(full_name)).ok()
}

/// Returns true if an answer about the `wanted` topics has the known topics and addresses.
fn fits(known: &Cluster, wanted: &[String], answer: &v1::GetMetadataResponse) -> bool {
    let brokers = known.metadata.brokers.iter();
    let addresses: HashMap<_, _> = brokers.map(|b| (b.id, &b.client_address)).collect();
    let is_known = |topic: &v1::Topic| {
        let old = position(known, &topic.name).map(|at| &known.metadata.topics[at]);
        old.is_some_and(|old| old.id == topic.id && old.partitions.len() == topic.partitions.len())
    };

    answer.cluster_id == known.metadata.cluster_id
        && answer.topics.len() == wanted.iter().filter_map(|name| position(known, name)).count()
        && answer.topics.iter().all(is_known)
        && answer.brokers.iter().all(|b| addresses.get(&b.id) == Some(&&b.client_address))
}

/// Copies the leaders of an answer into the known metadata. Returns false if it does not fit.
fn merge(known: &mut Arc<Cluster>, wanted: &[String], answer: &v1::GetMetadataResponse) -> bool {
    if !fits(known, wanted, answer) {
        return false;
    }

    // This copies the metadata only while a caller holds this very version of it.
    let known = Arc::make_mut(known);
    known.metadata.answered_by = answer.answered_by;
    for topic in &answer.topics {
        let Some(at) = position(known, &topic.name) else { continue };
        for (old, new) in known.metadata.topics[at].partitions.iter_mut().zip(&topic.partitions) {
            old.leader = new.leader;
            old.leader_epoch = new.leader_epoch;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metadata(names: &[&str], leader: u64) -> v1::GetMetadataResponse {
        let partition = v1::Partition { leader, leader_epoch: leader, ..Default::default() };
        let topic = |name: &&str| v1::Topic {
            name: (*name).into(),
            partitions: vec![partition.clone()],
            ..Default::default()
        };
        let broker = |id| v1::Broker { id, client_address: format!("b{id}"), ..Default::default() };

        v1::GetMetadataResponse {
            brokers: [1, 2].map(broker).into(),
            topics: names.iter().map(topic).collect(),
            ..Default::default()
        }
    }

    fn merged(change: fn(&mut v1::GetMetadataResponse)) -> Option<Arc<Cluster>> {
        let mut known = Arc::new(Cluster { metadata: metadata(&["n/a", "n/b"], 1) });
        let mut answer = metadata(&["n/b"], 2);
        change(&mut answer);

        merge(&mut known, &["n/b".into(), "n/deleted".into()], &answer).then_some(known)
    }

    #[test]
    fn routes_change_the_leaders_of_their_topics_but_not_the_version() {
        let cluster = merged(|answer| answer.version = 9).unwrap();
        assert_eq!(cluster.leader("n/a", 0).unwrap(), "b1");
        assert_eq!(cluster.topic("n/b"), metadata(&["n/b"], 2).topics.first());
        assert_eq!(cluster.metadata.version, 0);
    }

    #[test]
    fn a_changed_topic_or_address_needs_the_whole_metadata() {
        assert!(merged(|answer| answer.topics.clear()).is_none());
        assert!(merged(|answer| answer.topics[0].id = 7).is_none());
        assert!(merged(|answer| answer.topics[0].partitions.push(Default::default())).is_none());
        assert!(merged(|answer| answer.brokers[1].id = 3).is_none());
        assert!(merged(|answer| answer.brokers[1].client_address = "moved".into()).is_none());
        assert!(merged(|answer| answer.cluster_id = "other".into()).is_none());
    }
}
