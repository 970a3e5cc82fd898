//! Clusters of two versions. The newer one writes records of a higher feature level. Brokers are
//! upgraded and downgraded while the cluster's level is raised.

use crate::World;
use crate::state::Asked;
use weir_core::batch::{BatchHeader, ProducerStamp, synthetic};
use weir_core::entry::Control;
use weir_core::features::{LEVEL_BASE, LEVEL_MAX, Unsupported};
use weir_core::ids::{BrokerId, METADATA_GROUP};
use weir_core::machine::metadata::command::{Command, CommandKind, RaiseFeatureLevel, Settled};
use weir_core::machine::metadata::state::Broker;

/// Feature level of the newer version.
const NEWER: u32 = LEVEL_MAX.number();

impl World {
    /// Restarts a broker with the newer or the older version.
    pub fn set_version(&mut self, at: BrokerId, newer: bool) {
        self.crash(at);
        let level = if newer { LEVEL_MAX } else { LEVEL_BASE };
        self.hosts.get_mut(&at).expect("a host").supports = level;
    }

    /// Requests the feature level of the newer version.
    pub fn raise_level(&mut self) {
        self.raised = true;
        let raise = CommandKind::RaiseFeatureLevel(RaiseFeatureLevel { to: NEWER });
        self.propose_newer(&raise.into());
    }

    /// Proposes a metadata command that only the newer version knows.
    pub fn write_newer_command(&mut self) {
        // The command changes nothing.
        let kind = CommandKind::Settled(Settled { group: METADATA_GROUP.0, epoch: u64::MAX });
        self.propose_newer(&Command { level: NEWER, ..kind.into() });
    }

    fn is_raised(&self) -> bool {
        let level = |host: &crate::host::Host| Some(host.node()?.metadata().feature_level());
        self.hosts.values().filter_map(level).any(|level| level > LEVEL_BASE)
    }

    fn propose_newer(&mut self, command: &Command) {
        let Some(controller) = self.controller() else { return };
        let ticket = self.ticket(controller, Asked::Newer);
        if let Some(node) = self.node(controller) {
            node.command(ticket, command);
        }
        self.pump(controller);
    }

    /// Proposes a record of the first partition that only the newer version knows.
    pub fn write_newer_control(&mut self) {
        let group = self.group();
        let Some(leader) = self.leader_of(group) else { return };
        let ticket = self.ticket(leader, Asked::Newer);
        if let Some(node) = self.owner(leader, group) {
            node.control(ticket, group, &Control { level: NEWER, ..Default::default() });
        }
        self.pump(leader);
    }

    /// Publishes a batch with a message id to the first partition.
    pub fn write_message_id(&mut self) {
        let group = self.group();
        let Some(leader) = self.leader_of(group) else { return };
        let data = synthetic(1, Some(ProducerStamp::of_message_id(0)), &[0; 8]);
        let header = BatchHeader::validate(&data).expect("a valid batch");
        let ticket = self.ticket(leader, Asked::Newer);
        if let Some(node) = self.owner(leader, group) {
            node.publish(ticket, group, data.into(), &header);
        }
        self.pump(leader);
    }

    pub(crate) fn change_versions(&mut self) {
        if !self.mixed {
            return;
        }
        match self.dice.roll(1_500) {
            0..=5 => {
                self.count("changed version");
                // Before the level is raised, most changes continue the roll. Downgrades after
                // that are more frequent than in practice.
                let old = self.brokers().into_iter().find(|b| self.hosts[b].supports < LEVEL_MAX);
                match old.filter(|_| self.dice.chance(90)) {
                    Some(old) => self.set_version(old, true),
                    None if self.is_raised() || self.dice.chance(20) => {
                        let victim = self.any();
                        self.set_version(victim, false);
                    }
                    None => {}
                }
            }
            41..=70 => self.raise_level(),
            13..=26 => self.write_newer_command(),
            27..=40 => self.write_newer_control(),
            _ => {}
        }
    }

    /// Records the versions and the listeners of the brokers in the metadata.
    pub(crate) fn report_versions(&mut self) {
        if !self.mixed || !self.dice.chance(5) {
            return;
        }
        let Some(controller) = self.controller() else { return };
        let meta = self.hosts[&controller].node().expect("it leads").metadata().clone();
        let stale = |(id, host): (&BrokerId, &crate::host::Host)| {
            let known = meta.broker(*id).filter(|_| host.node().is_some())?;
            let feature_level_max = host.supports.stored();
            let mut update = Broker { feature_level_max, ..known.clone() };
            if meta.feature_level() >= weir_core::features::LEVEL_SECURITY {
                update.listeners.insert("outer".to_owned(), format!("{}:443", known.name));
            }
            (update != *known).then_some(update)
        };
        let updates: Vec<Broker> = self.hosts.iter().filter_map(stale).collect();
        for update in updates {
            self.propose(controller, Asked::Administer, CommandKind::UpdateBroker(update));
        }
    }

    /// Upgrades a broker that has stopped because its version does not know a record.
    pub(crate) fn too_old(&mut self, id: BrokerId, record: &Unsupported) {
        assert!(self.raised, "broker {id} stopped though nobody raised the level: {record}");
        let supports = self.hosts[&id].supports;
        assert!(supports < LEVEL_MAX, "broker {id} has the newer version: {record}");
        self.count("stop of a broker that is too old");
        self.set_version(id, true);
        let again_at = self.now + 500;
        self.hosts.get_mut(&id).expect("a host").restart_at = again_at;
    }

    /// Checks that no broker has applied a record that its version does not know.
    pub(crate) fn check_versions(&self, id: BrokerId) {
        let Some(host) = self.hosts.get(&id).filter(|_| self.mixed) else { return };
        for group in host.replicas() {
            let level = group.machine().level();
            assert!(level <= host.supports, "broker {id} skipped a record of {}", group.id());
        }
    }
}
