//! The metadata with which an unused cluster continues from a point of an archive.

use super::command::{Answer, CommandKind, MetadataError, Recover, invalid};
use super::names;
use super::placement::{Loads, place};
use super::state::{
    ArchiveClaim, Assignment, Exchange, MetadataState, QueuePolicy, Recovery, ReplicaRecord,
    Routes, Subscription, Topic,
};
use crate::ids::{BrokerId, METADATA_GROUP, RaftGroupId};
use crate::recovery::skips::{IDS_SKIPPED, NUMBERS_SKIPPED};
use std::collections::BTreeSet;

impl MetadataState {
    /// Returns true if the cluster has never had a topic, and has nothing that refers to one.
    pub fn is_unused(&self) -> bool {
        self.topics.is_empty()
            && self.deleted_groups.is_empty()
            && self.deleted_ranges.is_empty()
            && self.subscriptions.is_empty()
            && self.routes == Routes::default()
    }

    /// Returns true if the first replicas of a group begin with its log in the archive.
    pub fn is_recovered(&self, group: RaftGroupId) -> bool {
        self.recovery.is_some_and(|recovery| (1..=recovery.last_id).contains(&group.0))
    }

    /// Returns the command that gives this cluster the topics of `source`. `claim` names the point
    /// that continues that metadata, and `term` is the one in which its groups begin.
    ///
    /// # Errors
    /// If this cluster is in use, is too old, or has too few brokers.
    pub fn plan_recovery(
        &self,
        source: &Self,
        claim: ArchiveClaim,
        term: u64,
    ) -> Result<CommandKind, MetadataError> {
        if !self.is_unused() {
            return Err(invalid("the cluster has had topics; only a new one can be promoted"));
        }
        if source.feature_level() > self.feature_level() {
            let level = source.feature_level().number();
            return Err(invalid(format!("the point needs feature level {level}; upgrade first")));
        }

        let last_id = source.last_id.max(self.last_id) + claim.generation * IDS_SKIPPED;
        let numbers = claim.generation * NUMBERS_SKIPPED;
        let mut state = Self {
            cluster_id: self.cluster_id.clone(),
            version: source.version.max(self.version) + numbers,
            last_id,
            next_producer_id: source.next_producer_id.max(self.next_producer_id) + numbers,
            brokers: self.brokers.clone(),
            feature_level: self.feature_level,
            security: self.security.clone(),
            first_term: term,
            losses: self.losses.clone(),
            recovery: Some(Recovery { point: claim.number, term, last_id }),
            archives: vec![claim],
            ..source.clone()
        };
        state.groups.insert(METADATA_GROUP.0, self.groups[&METADATA_GROUP.0].clone());
        // The sweep then deletes the segments of the groups that were created after the point.
        state.deleted_ranges.insert(source.last_id + 1, last_id);

        state.close_restore();
        state.add_credentials_of(source)?;
        state.release_objects();
        state.place_again()?;
        state.empty_memory();

        let state = state.encode_to_vec().into();
        Ok(CommandKind::Recover(Recover { state, expected_version: self.version }))
    }

    pub(super) fn recover(&mut self, change: &Recover) -> Result<Answer, MetadataError> {
        if change.expected_version != self.version || !self.is_unused() {
            return Err(MetadataError::Stale);
        }

        let is_successor =
            |state: &Self| state.cluster_id == self.cluster_id && state.version > self.version;
        let state = Self::decode(change.state.clone()).ok().filter(is_successor);
        *self = state.ok_or_else(|| invalid("the recovered metadata is not of this cluster"))?;
        Ok(Answer::Done)
    }

    /// Users and policies with an owner come from their resources, which may have changed since.
    fn add_credentials_of(&mut self, source: &Self) -> Result<(), MetadataError> {
        let own = &mut self.security;
        for user in source.security.users.values().filter(|user| user.owner_uid.is_empty()) {
            if !own.users.contains_key(&user.name) {
                own.apply_owned(&**user)?;
            }
        }
        for policy in source.security.policies.values().filter(|at| at.owner_uid.is_empty()) {
            if !own.policies.contains_key(&policy.name) {
                own.apply_owned(&**policy)?;
            }
        }

        for (of, revocation) in &source.security.revocations {
            if own.revocations.get(of).is_none_or(|known| known.until_ms < revocation.until_ms) {
                own.revoke(revocation);
            }
        }
        Ok(())
    }

    /// The resources of this cluster have other uids, and adopt the objects.
    fn release_objects(&mut self) {
        for (name, topic) in self.topics.clone() {
            self.topics.insert(name, Topic { owner_uid: String::new(), ..topic });
        }
        for found in Vec::from_iter(self.subscriptions.values().cloned()) {
            let released = Subscription { owner_uid: String::new(), ..found };
            self.subscriptions.insert(released.name.clone(), released);
        }
        for (_, exchange) in self.routes.exchanges().clone() {
            self.routes.set_exchange(Exchange { owner_uid: String::new(), ..exchange });
        }
        for policy in Vec::from_iter(self.queue_policies.all().cloned()) {
            self.queue_policies.insert(QueuePolicy { owner_uid: String::new(), ..policy });
        }
    }

    /// Gives each stored group new replicas.
    fn place_again(&mut self) -> Result<(), MetadataError> {
        let mut loads = Loads::default();
        for (name, topic) in self.topics.clone().into_iter().filter(|(_, at)| !at.spec.memory) {
            let brokers = loads.candidates(self);
            let mut replicas = topic.spec.replicas;
            if names::is_internal(&name) {
                replicas = replicas.min(brokers.len() as u32);
            }
            let placed = place(brokers, topic.groups.len() as u32, replicas)
                .map_err(|error| invalid(format!("the topic {name}: {error}")))?;

            for (group, brokers) in topic.groups.iter().zip(placed) {
                let record =
                    |BrokerId(broker)| ReplicaRecord { id: self.take_id(), broker, learner: false };
                let replicas = brokers.into_iter().map(record).collect();
                let &Assignment { topic, partition, kind, .. } = &self.groups[group];
                let first_term = self.first_term;
                let assignment = Assignment {
                    topic,
                    partition,
                    kind,
                    replicas,
                    first_term,
                    ..Default::default()
                };

                loads.count(&assignment, 1);
                self.groups.insert(*group, assignment);
            }
        }
        Ok(())
    }

    /// Memory topics begin empty, and temporary queues have ended with their connections.
    fn empty_memory(&mut self) {
        let successors = Vec::from_iter(Loads::default().candidates(self).iter().map(|at| at.id.0));
        let volatile = self.groups.values().filter(|assignment| assignment.is_volatile);
        let holders = BTreeSet::from_iter(volatile.flat_map(Assignment::brokers));
        for BrokerId(holder) in holders {
            self.replace_memory(holder, &successors);
        }
    }
}

impl CommandKind {
    /// Returns true if a cluster that refuses clients still takes this command: it concerns the
    /// brokers, the credentials or the archive.
    pub(crate) fn is_upkeep(&self) -> bool {
        matches!(
            self,
            Self::Register(_)
                | Self::UpdateBroker(_)
                | Self::Expect(_)
                | Self::SetPhase(_)
                | Self::SetIncarnation(_)
                | Self::Reassign(_)
                | Self::Settled(_)
                | Self::LoseMemory(_)
                | Self::RaiseFeatureLevel(_)
                | Self::ApplyPolicy(_)
                | Self::DeletePolicy(_)
                | Self::ApplyUser(_)
                | Self::DeleteUser(_)
                | Self::ApplyIssuer(_)
                | Self::DeleteIssuer(_)
                | Self::BeginKeyFetch(_)
                | Self::SetIssuerKeys(_)
                | Self::Revoke(_)
                | Self::SetClusterKey(_)
                | Self::ClaimArchive(_)
                | Self::Recover(_)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::LEVEL_ARCHIVE;
    use crate::machine::metadata::command::{ApplyTopic, Command, Placement};
    use crate::machine::metadata::security::User;
    use crate::machine::metadata::state::{Broker, TopicSpec};
    use proptest::prelude::*;

    fn cluster(id: &str, brokers: u64) -> MetadataState {
        let broker = |id| Broker { id, name: format!("b{id}"), ..Default::default() };
        let mut state = MetadataState::form(id, &Vec::from_iter((1..=brokers).map(broker)));
        state.feature_level = LEVEL_ARCHIVE.stored();
        state
    }

    /// A topic is given by its partitions and replicas; with 0 replicas, it is in memory.
    fn source(topics: &[(u32, u32)]) -> MetadataState {
        let mut state = cluster("lost", 5);
        for (number, &(partitions, replicas)) in topics.iter().enumerate() {
            let memory = replicas == 0;
            let spec =
                TopicSpec { partitions, replicas: replicas.max(1), memory, ..Default::default() };
            let brokers = Vec::from_iter((1..=5).rev().take(spec.replicas as usize));
            let placements = vec![Placement { brokers }; partitions as usize];
            let (name, owner_uid) = (format!("default/t{number}"), "uid".to_owned());
            let apply = ApplyTopic { name, spec, owner_uid, placements, generation: 1 };
            state.apply(&CommandKind::ApplyTopic(apply).into()).unwrap();
        }
        state
    }

    fn plan(own: &MetadataState, source: &MetadataState) -> Result<Command, MetadataError> {
        let claim = ArchiveClaim { archive: 7, generation: 2, number: 9, ..Default::default() };
        own.plan_recovery(source, claim, 70_000).map(Command::from)
    }

    #[test]
    fn only_the_unchanged_and_unused_cluster_takes_a_recovery_and_only_once() {
        let (mut own, lost) = (cluster("new", 3), source(&[(1, 3)]));
        let command = plan(&own, &lost).unwrap();
        assert_eq!(command.required_level(), LEVEL_ARCHIVE);

        let mut changed = own.clone();
        changed.apply(&CommandKind::AllocateProducers(1).into()).unwrap();
        assert_eq!(changed.apply(&command), Err(MetadataError::Stale));
        assert!(cluster("other", 3).apply(&command).is_err());

        own.apply(&command).unwrap();
        assert_eq!(own.apply(&command), Err(MetadataError::Stale));
        assert!(plan(&own, &lost).is_err());
    }

    #[test]
    fn users_without_a_resource_are_recovered() {
        let (mut own, mut lost) = (cluster("new", 1), source(&[]));
        for (name, uid) in [("default/declared", "uid"), ("default/plain", "")] {
            let user = User { name: name.into(), owner_uid: uid.into(), ..Default::default() };
            lost.apply(&CommandKind::ApplyUser(user).into()).unwrap();
        }

        own.apply(&plan(&own, &lost).unwrap()).unwrap();
        assert_eq!(Vec::from_iter(own.security.users.keys()), ["default/plain"]);
    }

    proptest! {
        #[test]
        fn stored_topics_keep_their_ids_and_all_new_ids_are_above_the_lost_ones(
            topics in proptest::collection::vec((1u32..4, 0u32..4), 0..6),
            brokers in 1u64..5,
        ) {
            let (mut own, lost) = (cluster("new", brokers), source(&topics));
            let fits = topics.iter().all(|(_, replicas)| u64::from(*replicas) <= brokers);
            let planned = plan(&own, &lost);
            prop_assert_eq!(planned.is_ok(), fits);
            let Ok(command) = planned else { return Ok(()) };
            own.apply(&command).unwrap();

            prop_assert_eq!(&MetadataState::decode(&own.encode_to_vec()[..]).unwrap(), &own);
            prop_assert!(own.next_producer_id > lost.next_producer_id + NUMBERS_SKIPPED);
            prop_assert!(own.version > lost.version + NUMBERS_SKIPPED);
            prop_assert_eq!(own.topics.len(), lost.topics.len());

            for (name, before) in &lost.topics {
                let topic = &own.topics[name];
                prop_assert!(topic.owner_uid.is_empty());
                prop_assert_eq!(topic.groups == before.groups, !topic.spec.memory);

                for &group in &topic.groups {
                    let replicas = &own.groups[&group].replicas;
                    prop_assert_eq!(replicas.len() as u32, topic.spec.replicas);
                    prop_assert!(replicas.iter().all(|at| at.id > lost.last_id + IDS_SKIPPED));
                    prop_assert!(replicas.iter().all(|at| at.broker <= brokers));
                    prop_assert_eq!(own.is_recovered(RaftGroupId(group)), !topic.spec.memory);
                    prop_assert!(!own.is_deleted(RaftGroupId(group)));
                }
            }
        }
    }
}
