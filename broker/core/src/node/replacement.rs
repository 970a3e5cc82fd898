//! Decides whether the cluster can give up the data of a broker. Its id is lost for good then, and
//! so is its vote in every group.

use crate::ids::{BrokerId, METADATA_GROUP, RaftGroupId};
use crate::machine::metadata::state::Phase;
use crate::node::Node;
use crate::node::controller::group_that_needs;
use crate::node::status::SILENCE_MS;
use thiserror::Error;

/// Silence of a broker after which no leader that needs its vote is announced any more, ms.
const AWAY_MS: u64 = 15_000;

/// Why a broker with an empty disk may not join under the name of a member.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum JoinRefusal {
    /// The member runs.
    #[error("broker {name} (id {id}) is active; use another name")]
    Active { name: String, id: BrokerId },
    /// Its volume may only be unmounted, and some group cannot do without it.
    #[error(
        "the data folder of {name} is empty, and {group} has no majority without its earlier data. \
         Start it with its volume, or start the other brokers. If that data is lost, delete the \
         topic or accept the loss"
    )]
    Needed { name: String, group: String },
    /// A change that is under way, such as fewer replicas, may make the member's data needed.
    #[error("the metadata is being changed; retry")]
    Changing,
}

impl Node {
    /// Checks that a broker with an empty disk may take a name.
    ///
    /// # Errors
    /// If a member has that name, and runs or may be needed.
    pub fn check_join(&self, name: &str) -> Result<(), JoinRefusal> {
        let member = self.meta.broker_named(name).filter(|old| old.phase() != Phase::Expected);
        let Some(id) = member.map(|old| BrokerId(old.id)) else { return Ok(()) };
        let name = name.to_owned();
        if id == self.broker || !self.is_silent(id, SILENCE_MS) {
            return Err(JoinRefusal::Active { name, id });
        }

        let Some(group) = self.group_needing(id, |other| self.has_just_run(other)) else {
            let is_changing =
                self.group(METADATA_GROUP).is_some_and(|at| at.applied() < at.last_index());
            return if is_changing { Err(JoinRefusal::Changing) } else { Ok(()) };
        };
        let group = match self.meta.topic_of(group).zip(self.meta.assignment(group)) {
            Some((topic, at)) => format!("partition {} of {}", at.partition, topic.name),
            None => "the metadata".to_owned(),
        };
        Err(JoinRefusal::Needed { name, group })
    }

    /// Returns true if the data of the broker with this name can be rebuilt from the others.
    pub fn can_replace(&self, name: &str) -> bool {
        let broker = self.meta.broker_named(name).map(|b| BrokerId(b.id));
        broker.is_some_and(|id| self.group_needing(id, |other| self.has_just_run(other)).is_none())
    }

    /// Data is discarded on this answer, and a distant broker may have ended within its pause.
    fn has_just_run(&self, broker: BrokerId) -> bool {
        let is_recent = |at_ms| self.now.mono_ms - at_ms < SILENCE_MS;
        let runs = broker == self.broker || self.last_contact_ms(broker).is_some_and(is_recent);
        runs && !self.rolled_back().contains(&broker)
    }

    /// Returns a group that has no majority without `broker` among the brokers that run.
    pub(super) fn group_needing(
        &self,
        broker: BrokerId,
        runs: impl Fn(BrokerId) -> bool,
    ) -> Option<RaftGroupId> {
        let is_away = self.rolled_back().contains(&broker) || self.is_silent(broker, AWAY_MS);
        let leader = |id| {
            let is_claimed = !self.owns(id) && self.claims.contains(id);
            if is_claimed { Some(self.broker) } else { self.leader_of(id).map(|(_, at)| at) }
        };
        let is_led_without = |id| is_away && leader(id).is_some_and(|at| at != broker);
        group_that_needs(&self.meta, broker, runs, is_led_without)
    }
}
