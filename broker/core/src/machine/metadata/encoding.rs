//! Encoding of the metadata in checkpoints: a protobuf message, so tags are stable.

use super::security::{Security, StoredSecurity};
use super::state::{
    AcceptedLoss, ArchiveClaim, Assignment, Broker, Expired, MetadataState, QueuePolicy, Restores,
    Routes, StoredRoutes, Subscription, Topic,
};
use imbl::OrdMap;
use std::collections::BTreeMap;

/// Encoding of [`MetadataState`].
#[derive(Clone, PartialEq, prost::Message)]
struct Stored {
    #[prost(string, tag = "1")]
    cluster_id: String,
    #[prost(uint64, tag = "2")]
    version: u64,
    #[prost(uint64, tag = "3")]
    last_id: u64,
    #[prost(uint64, tag = "4")]
    next_producer_id: u64,
    #[prost(btree_map = "uint64, message", tag = "5")]
    brokers: BTreeMap<u64, Broker>,
    #[prost(btree_map = "string, message", tag = "6")]
    topics: BTreeMap<String, Topic>,
    #[prost(btree_map = "uint64, message", tag = "7")]
    groups: BTreeMap<u64, Assignment>,
    #[prost(btree_map = "string, message", tag = "8")]
    subscriptions: BTreeMap<String, Subscription>,
    #[prost(btree_map = "uint64, bool", tag = "9")]
    deleted_groups: BTreeMap<u64, bool>,
    #[prost(uint32, tag = "10")]
    feature_level: u32,
    /// Absent while it is empty, as it is below its feature level.
    #[prost(message, optional, tag = "11")]
    security: Option<StoredSecurity>,
    #[prost(btree_map = "string, message", tag = "12")]
    expired: BTreeMap<String, Expired>,
    #[prost(uint64, tag = "20")]
    first_term: u64,
    #[prost(btree_map = "string, message", tag = "51")]
    group_configs: BTreeMap<String, super::state::GroupConfig>,
    #[prost(message, optional, tag = "60")]
    restores: Option<Restores>,
    #[prost(message, optional, tag = "70")]
    routes: Option<StoredRoutes>,
    #[prost(btree_map = "uint64, uint64", tag = "71")]
    deleted_ranges: BTreeMap<u64, u64>,
    #[prost(message, repeated, tag = "80")]
    losses: Vec<AcceptedLoss>,
    #[prost(message, repeated, tag = "88")]
    queue_policies: Vec<QueuePolicy>,
    #[prost(message, repeated, tag = "90")]
    archives: Vec<ArchiveClaim>,
    #[prost(message, optional, tag = "91")]
    recovery: Option<super::state::Recovery>,
}

impl MetadataState {
    /// Decodes a state, for instance that of a checkpoint.
    ///
    /// # Errors
    /// If `data` is not the encoding of a state.
    pub fn decode(data: impl bytes::Buf) -> Result<Self, prost::DecodeError> {
        let stored: Stored = prost::Message::decode(data)?;
        Ok(Self {
            cluster_id: stored.cluster_id,
            version: stored.version,
            last_id: stored.last_id,
            next_producer_id: stored.next_producer_id,
            brokers: stored.brokers.into(),
            topics: stored.topics.into(),
            groups: stored.groups.into(),
            subscriptions: stored.subscriptions.into_iter().collect(),
            deleted_groups: stored.deleted_groups.into(),
            deleted_ranges: stored.deleted_ranges.into(),
            expired: stored.expired.into(),
            first_term: stored.first_term,
            group_configs: stored.group_configs.into(),
            losses: stored.losses,
            archives: stored.archives,
            recovery: stored.recovery,
            queue_policies: stored.queue_policies.into(),
            restores: stored.restores.unwrap_or_default(),
            routes: stored.routes.unwrap_or_default().into(),
            feature_level: stored.feature_level,
            security: stored.security.unwrap_or_default().into(),
        })
    }

    /// Encodes the state.
    pub fn encode_to_vec(&self) -> Vec<u8> {
        fn entries<K: Ord + Clone, V: Clone>(map: &OrdMap<K, V>) -> BTreeMap<K, V> {
            map.iter().map(|(key, value)| (key.clone(), value.clone())).collect()
        }
        let stored = Stored {
            cluster_id: self.cluster_id.clone(),
            version: self.version,
            last_id: self.last_id,
            next_producer_id: self.next_producer_id,
            brokers: entries(&self.brokers),
            topics: entries(&self.topics),
            groups: entries(&self.groups),
            subscriptions: entries(&self.subscriptions),
            deleted_groups: entries(&self.deleted_groups),
            deleted_ranges: entries(&self.deleted_ranges),
            expired: entries(&self.expired),
            first_term: self.first_term,
            group_configs: entries(&self.group_configs),
            losses: self.losses.clone(),
            archives: self.archives.clone(),
            recovery: self.recovery,
            queue_policies: self.queue_policies.all().cloned().collect(),
            restores: Some(self.restores).filter(|ids| *ids != Restores::default()),
            routes: (self.routes != Routes::default()).then(|| (&self.routes).into()),
            feature_level: self.feature_level,
            security: (self.security != Security::default()).then(|| (&self.security).into()),
        };
        prost::Message::encode_to_vec(&stored)
    }
}
