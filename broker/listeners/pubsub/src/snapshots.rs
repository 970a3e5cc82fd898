//! Snapshots and seeks. In Pub/Sub a snapshot belongs to a project, and in Weir to a subscription,
//! so it is searched among the subscriptions that the caller sees.

use crate::call::PubsubCall;
use crate::paths::{SNAPSHOTS, TOPICS};
use crate::refusal::{PubsubError, Result, not_offered, refuse};
use crate::{specs, wire};
use std::collections::HashMap;
use std::ops::Bound::{Excluded, Unbounded};
use tonic::Status;
use weir_engine::error::ErrorKind;
use weir_engine::facade::cluster::ClusterView;
use weir_engine::model::{Subscription, TakeSnapshot};
use weir_engine::subscribe::seek::Target;
use weir_security::Action::Seek;

/// A snapshot and its subscription.
pub(crate) struct StoredSnapshot<'a> {
    pub(crate) stored: &'a Subscription,
    pub(crate) of: &'a Subscription,
}

impl StoredSnapshot<'_> {
    pub(crate) fn describe(&self) -> wire::Snapshot {
        let name = format!("{}/{}", split(&self.of.name).0, self.stored.snapshot());
        wire::Snapshot { name: SNAPSHOTS.path(&name), topic: TOPICS.path(&self.of.spec.topic) }
    }
}

fn split(full_name: &str) -> (&str, &str) {
    full_name.split_once('/').unwrap_or_default()
}

/// The visible snapshots whose internal names follow `after`.
pub(crate) fn snapshots<'a>(
    cluster: &'a ClusterView<'_>,
    after: String,
) -> impl Iterator<Item = StoredSnapshot<'a>> {
    let by_id: HashMap<_, _> = cluster.subscriptions(Unbounded).map(|s| (s.id, s)).collect();
    cluster.subscriptions(Excluded(after)).filter_map(move |stored| {
        Some(StoredSnapshot { stored, of: by_id.get(&stored.snapshot_of)? })
    })
}

/// A snapshot as the facade names it, and as clients see it.
type Found = (TakeSnapshot, wire::Snapshot);

fn missing<T>(path: &str) -> Result<T> {
    refuse(ErrorKind::UnknownSnapshot, format!("snapshot {path} does not exist"))
}

impl PubsubCall {
    fn snapshots_at(&self, path: &str) -> Result<Vec<Found>> {
        let full = SNAPSHOTS.name(path)?;
        let cluster = self.cluster(&self.session)?;
        let (namespace, name) = split(&full);
        let found = snapshots(&cluster, String::new())
            .filter(|s| s.stored.snapshot() == name && split(&s.of.name).0 == namespace)
            .map(|s| {
                (TakeSnapshot { subscription: s.of.name.clone(), name: name.into() }, s.describe())
            });
        Ok(found.collect())
    }

    fn only_snapshot_at(&self, path: &str) -> Result<Found> {
        let mut found = self.snapshots_at(path)?;
        if found.len() > 1 {
            let text =
                "several subscriptions have a snapshot of this name; use `weir subscription`";
            return Err(PubsubError(Status::failed_precondition(text)));
        }
        found.pop().map_or_else(|| missing(path), Ok)
    }

    pub(crate) async fn create_snapshot(
        &self,
        mut request: wire::NewSnapshot,
    ) -> Result<wire::Snapshot> {
        let of = self.subscription(Seek, &request.subscription).await?;
        if request.name.is_empty() {
            request.name = SNAPSHOTS.random_beside(&of.name);
        }
        let full = SNAPSHOTS.name(&request.name)?;
        let (namespace, name) = split(&full);
        let is_elsewhere = namespace != split(&of.name).0;
        not_offered(is_elsewhere, "snapshots in other projects", "use that of the subscription")?;
        not_offered(!request.labels.is_empty(), "labels of snapshots", "omit them")?;
        if !self.snapshots_at(&request.name)?.is_empty() {
            return refuse(ErrorKind::Conflict, format!("snapshot {full} already exists"));
        }
        let change = TakeSnapshot { subscription: of.name, name: name.to_owned() };
        self.take_snapshot(&self.session, change).await?;
        Ok(wire::Snapshot { name: request.name, topic: TOPICS.path(&of.spec.topic) })
    }

    pub(crate) async fn get_snapshot(&self, request: wire::OfSnapshot) -> Result<wire::Snapshot> {
        Ok(self.only_snapshot_at(&request.snapshot)?.1)
    }

    pub(crate) async fn delete_snapshot(&self, request: wire::OfSnapshot) -> Result<wire::Empty> {
        let (snapshot, _) = self.only_snapshot_at(&request.snapshot)?;
        self.gateway.broker().delete_snapshot(&self.session, snapshot).await?;
        Ok(wire::Empty {})
    }

    pub(crate) async fn seek(&self, request: wire::SeekRequest) -> Result<wire::Empty> {
        let name = self.subscription(Seek, &request.subscription).await?.name;
        let target = match (request.time, &*request.snapshot) {
            (Some(time), "") => Target::Time(specs::millis(time)),
            (None, path) if !path.is_empty() => {
                let found = self.snapshots_at(path)?;
                let Some((own, _)) = found.iter().find(|(s, _)| s.subscription == name) else {
                    let feature = "a seek to the snapshot of another subscription";
                    not_offered(!found.is_empty(), feature, "seek to a time")?;
                    return missing(path);
                };
                Target::Snapshot(own.name.clone())
            }
            _ => return refuse(ErrorKind::InvalidSeek, "set either time or snapshot"),
        };
        self.gateway.seek(&self.session, &name, None, target).await?;
        Ok(wire::Empty {})
    }
}
