//! A share group (KIP-932), whose members send the heartbeats of `consumers.rs` while administrators
//! compete to configure it, and the properties of its assignments and its configuration.

use super::{GROUP, SESSION_MS};
use crate::state::{Asked, Consumers, SHARED, Sent};
use crate::{Faults, TOPIC, World};
use std::collections::BTreeSet;
use weir_core::machine::coordinator::records::{GroupType, TopicPartition};
use weir_core::machine::metadata::command::{ApplySubscription, CommandKind, ConfigureGroup};
use weir_core::machine::metadata::state::{GroupConfig, MemberTiming, MetadataState};
use weir_core::pattern::share;

/// Creates the subscription of the group, as the broker of its first member does.
pub(super) fn subscription() -> CommandKind {
    CommandKind::ApplySubscription(ApplySubscription {
        name: share::subscription(GROUP, TOPIC),
        spec: GroupConfig::default().subscription(TOPIC, 0),
        ..Default::default()
    })
}

/// Returns the configuration of the group, and checks that its subscription follows it.
pub(super) fn checked_config(meta: &MetadataState) -> GroupConfig {
    let config = meta.group_configs.get(GROUP).cloned().unwrap_or_default();
    for subscription in meta.share_subscriptions(GROUP) {
        assert_eq!(subscription.spec.in_flight_max, lock_limit(&config), "{config:?}");
    }
    config
}

/// Each change raises this limit by one, so it identifies a configuration.
fn lock_limit(config: &GroupConfig) -> u32 {
    config.in_flight_max.unwrap_or(GroupConfig::IN_FLIGHT_MAX)
}

impl World {
    /// As [`Self::with_consumer_group`], for a share group.
    pub fn with_share_group(seed: u64, brokers: u64) -> Self {
        Self::with_group(seed, brokers, GroupType::Share)
    }

    /// Checks the configuration at any broker. Sometimes proposes a change that is based on it,
    /// although the broker's metadata may be outdated.
    pub(super) fn configure_share_group(&mut self, faults: Faults) {
        let brokers = self.brokers();
        let Some(node) = self.dice.pick(&brokers).and_then(|at| self.node(at)) else { return };
        let before = checked_config(node.metadata());
        let limit = lock_limit(&before);
        let first = self.members().configs.entry(limit).or_insert_with(|| before.clone());
        assert_eq!(*first, before, "a change has overwritten a concurrent one");

        if faults == Faults::None || self.dice.roll(40) != 0 {
            return;
        }
        let Some(controller) = self.controller() else { return };
        let session_ms = Some(SESSION_MS + self.dice.roll(1_000) as u32);
        let config = GroupConfig {
            in_flight_max: Some(limit + 1),
            share: MemberTiming { session_ms, heartbeat_ms: None },
            ..Default::default()
        };
        let change = ConfigureGroup { name: GROUP.into(), before, config, ..Default::default() };
        self.propose(controller, Asked::Administer, CommandKind::ConfigureGroup(Box::new(change)));
    }

    /// Checks that the group of a recovered cluster settles. Returns the number of its epochs.
    pub fn check_share_group(&mut self) -> i32 {
        let end = self.now + 30_000;
        while let Some(fault) = self.share_group_fault() {
            assert!(self.now < end, "{fault}");
            self.run(200, Faults::None);
        }
        self.members().clients[0].caller.generation
    }

    /// Returns the first difference between the clients and any replica.
    fn share_group_fault(&self) -> Option<String> {
        let all = self.consumers.as_ref().expect("the cluster has a share group");
        let read = BTreeSet::from_iter(all.clients.iter().flat_map(|c| &c.member.assigned));
        if read.len() != SHARED {
            return Some(format!("the members read only {read:?}"));
        }

        let (_, newest) = all.configs.last_key_value().expect("a broker has run");
        let expected = Vec::from_iter(all.clients.iter().map(|client| {
            let session_ms = newest.share.session_ms.unwrap_or(0);
            (&client.caller.member_id, &client.member.assigned, session_ms)
        }));

        for (&at, host) in &self.hosts {
            let replica = self.group_at(at, all.coordinator);
            let Some((node, replica)) = host.node().zip(replica) else { continue };
            if checked_config(node.metadata()) != *newest {
                return Some(format!("broker {at} lacks {newest:?}"));
            }

            let group = replica.machine().coordinator().and_then(|state| state.group(GROUP));
            let members = group.into_iter().flat_map(|group| &group.membership.members);
            let stored = Vec::from_iter(members.filter_map(|member| {
                Some((&member.id, &member.consumer.as_ref()?.target, member.session_ms))
            }));
            if stored != expected {
                return Some(format!("broker {at} has the members {stored:?}, not {expected:?}"));
            }
        }
        None
    }
}

impl Consumers {
    /// A member reports no partitions, so its epoch must identify its assignment at every leader.
    pub(super) fn check_share(&mut self, sent: &Sent, epoch: i32, assignment: &[TopicPartition]) {
        assert!(!assignment.is_empty(), "a member has no partition: {sent:?}");

        let key = (sent.member_id.clone(), epoch);
        let first = self.shares.entry(key).or_insert_with(|| assignment.to_vec());
        assert_eq!(first, assignment, "assignments of epoch {epoch}: {sent:?}");
    }
}
