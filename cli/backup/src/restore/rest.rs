//! What a restore creates after its commit: memory topics with their subscriptions, exchanges and
//! bindings. None of them has records, and what exists is kept, so this step can be repeated.

use super::subscriptions::declared;
use crate::calls::{self, service};
use crate::format::{Binding, Catalog, Exchange};
use crate::{SharedObserver, Summary};
use anyhow::{Context as _, ensure};
use std::collections::{HashMap, HashSet};
use tonic::{Response, Status};
use weir_admin::words::counted;
use weir_client::transport::Transport;
use weir_client::{Client, Error};
use weir_proto::v1;
use weir_proto::v1::admin_client::AdminClient;
use weir_proto::v1::exchanges_client::ExchangesClient;

/// Moves the objects of this step into a catalog of their own.
pub(super) fn split_off(catalog: &mut Catalog) -> Catalog {
    let topics = Vec::from_iter(catalog.topics.iter().filter(|topic| topic.spec.memory).cloned());
    let names: HashSet<&String> = topics.iter().map(|topic| &topic.name).collect();
    let readers = catalog.subscriptions.extract_if(.., |s| names.contains(&s.spec.topic));
    let rest = Catalog {
        subscriptions: readers.collect(),
        exchanges: std::mem::take(&mut catalog.exchanges),
        bindings: std::mem::take(&mut catalog.bindings),
        topics,
        ..Default::default()
    };
    catalog.retain(|topic| !topic.spec.memory);
    rest
}

/// Returns the exchanges of the cluster by name. Fails if one has another type in the backup, where
/// its bindings mean something else.
pub(super) async fn existing(
    client: &Client,
    rest: &Catalog,
) -> anyhow::Result<HashMap<String, v1::Exchange>> {
    let all = if rest.exchanges.is_empty() { Vec::new() } else { client.exchanges().await? };
    let all: HashMap<_, _> = all.into_iter().map(|found| (found.name.clone(), found)).collect();
    for Exchange { name, spec, .. } in &rest.exchanges {
        let stored = all.get(name).and_then(|found| found.spec.as_ref());
        ensure!(
            stored.is_none_or(|stored| stored.r#type == spec.r#type),
            "exchange {name} has another type in the backup; delete it first"
        );
    }
    Ok(all)
}

/// Creates the objects, and adds them to the summary of the commit. One that is refused does not
/// keep the others from being created.
pub(super) async fn create(
    client: &Client,
    rest: Catalog,
    mut summary: Summary,
    observer: &SharedObserver,
) -> anyhow::Result<Summary> {
    summary.topics += rest.topics.len() as u64;
    summary.subscriptions += rest.subscriptions.len() as u64;
    summary.exchanges = rest.exchanges.len() as u64;
    if rest.needs_queues() {
        summary.bindings = create_all(client, rest, observer).await.context(
            "memory topics, exchanges or bindings are missing; \
             repeat the command with --finish to restore them",
        )?;
    }
    Ok(summary)
}

/// Returns the number of the bindings.
async fn create_all(
    client: &Client,
    mut rest: Catalog,
    observer: &SharedObserver,
) -> anyhow::Result<u64> {
    let channel = client.any_broker().await?;
    let mut step = Step { client, channel, observer, refused: 0 };
    let version = step.topics(&rest).await?;
    let cluster = client.refresh_to(version, calls::WITHIN).await?;
    let topics: HashSet<&String> = cluster.metadata.topics.iter().map(|t| &t.name).collect();
    // a topic may have been deleted during the backup
    rest.bindings.retain(|b| b.binding.to_exchange || topics.contains(&b.binding.destination));
    let bindings = rest.bindings.len() as u64;
    step.exchanges(rest).await?;
    weir_admin::change::spread(client, version).await;
    ensure!(step.refused == 0, "the brokers have refused {}", counted(step.refused, "object"));
    Ok(bindings)
}

struct Step<'a> {
    client: &'a Client,
    /// Takes the calls while it answers. Choosing a broker reads all metadata.
    channel: Transport,
    observer: &'a SharedObserver,
    refused: u64,
}

impl Step<'_> {
    /// Makes a call for each request, which comes with the name of its object. Returns the answers.
    async fn send<Q, T, R>(
        &mut self,
        requests: Vec<(String, Q)>,
        call: fn(Transport, Q) -> R,
    ) -> anyhow::Result<Vec<T>>
    where
        Q: Clone + Send + Sync + 'static,
        T: Send + 'static,
        R: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        let start = |(what, request): (String, Q)| {
            let (client, channel) = (self.client.clone(), self.channel.clone());
            async move {
                let sent = calls::first_at(&client, channel, move |at| call(at, request.clone()));
                match sent.await {
                    Err(error @ Error::Refused { .. }) => Ok(Err(format!("{what}: {error}"))),
                    sent => Ok(Ok(sent?)),
                }
            }
        };
        let mut answers = Vec::new();
        for outcome in calls::for_each(requests, start).await? {
            match outcome {
                Ok(answer) => answers.push(answer),
                Err(why) => {
                    self.refused += 1;
                    self.observer.note(format!("cannot restore {why}"));
                }
            }
        }
        Ok(answers)
    }

    /// Returns a version of the metadata that has the topics and their subscriptions.
    async fn topics(&mut self, rest: &Catalog) -> anyhow::Result<u64> {
        let cluster = self.client.cluster();
        let mut topics = Vec::new();
        for topic in rest.topics.iter().filter(|topic| cluster.topic(&topic.name).is_none()) {
            let (name, spec) = (topic.name.clone(), Some(topic.spec));
            let request = v1::ApplyTopicRequest { name, spec, ..Default::default() };
            topics.push((format!("topic {}", topic.name), request));
        }
        let mut subscriptions = Vec::new();
        for new in rest.subscriptions.iter().filter(|s| cluster.subscription(&s.name).is_none()) {
            let request = declared(self.client, new, self.observer);
            subscriptions.push((format!("subscription {}", new.name), request));
        }
        let topics = self.send(topics, |at, request| async move {
            AdminClient::new(at).apply_topic(request).await
        });
        let mut applied = topics.await?;
        let subscriptions = self.send(subscriptions, |at, request| async move {
            AdminClient::new(at).apply_subscription(request).await
        });
        applied.extend(subscriptions.await?);
        Ok(applied.iter().map(|answer| answer.version).max().unwrap_or(0))
    }

    /// Creates all exchanges before any binding, because they may be bound to each other.
    async fn exchanges(&mut self, rest: Catalog) -> anyhow::Result<()> {
        let existing = existing(self.client, &rest).await?;
        let mut new = Vec::new();
        let mut lists = HashMap::new();
        for Exchange { name, spec, is_applied } in rest.exchanges {
            let spec = Some(spec);
            let found = existing.get(&name);
            if found.is_none() {
                let request = v1::RestoreExchangeRequest { name: name.clone(), spec: spec.clone() };
                new.push((format!("exchange {name}"), request));
            }
            if is_applied && found.is_none_or(|found| !found.applied && found.spec == spec) {
                let request =
                    v1::ApplyExchangeRequest { name: name.clone(), spec, ..Default::default() };
                lists.insert(name, request);
            }
        }
        let mut single = Vec::new();
        for Binding { binding, is_listed } in rest.bindings {
            let v1::Binding { source, destination, .. } = &binding;
            match (is_listed, lists.get_mut(source)) {
                (true, Some(list)) => list.bindings.push(binding),
                // the resource has the current list
                (true, None) if existing.get(source).is_some_and(|e| !e.owner_uid.is_empty()) => {}
                _ => single.push((format!("a binding of {source} to {destination}"), binding)),
            }
        }
        let lists = lists.into_iter().map(|(name, list)| (format!("exchange {name}"), list));
        let lists = Vec::from_iter(lists);
        self.send(new, |at, request| async move { service(at).restore_exchange(request).await })
            .await?;
        self.send(lists, |at, request| async move {
            ExchangesClient::new(at).apply_exchange(request).await
        })
        .await?;
        self.send(
            single,
            |at, binding| async move { ExchangesClient::new(at).bind(binding).await },
        )
        .await?;
        Ok(())
    }
}
