//! Commands about brokers: membership, phases, incarnations and the feature level.

use super::command::{Answer, MetadataError, SetIncarnation, SetPhase, not_found};
use super::placement;
use super::state::{Assignment, Broker, MetadataState, Phase};
use crate::features::FeatureLevel;
use crate::ids::Incarnation;

impl MetadataState {
    pub(super) fn register(&mut self, broker: &Broker) -> Result<Answer, MetadataError> {
        let Some(old) = self.broker_named(&broker.name).cloned() else {
            return Err(not_found("a place for broker", &broker.name));
        };
        self.check_supported_level(broker)?;
        // The administrator's decision about the broker of this name survives the loss of its disk.
        let phase = if old.phase() == Phase::Expected {
            self.brokers.remove(&old.id);
            Phase::Active
        } else {
            self.brokers.insert(old.id, Broker { phase: Phase::Lost.into(), ..old.clone() });
            old.phase()
        };
        let rack = if broker.rack.is_empty() { old.rack } else { broker.rack.clone() };
        let id = self.take_id();
        self.brokers
            .insert(id, Broker { id, phase: phase.into(), rack, incarnation: 0, ..broker.clone() });
        Ok(Answer::Broker(id))
    }

    pub(super) fn update_broker(&mut self, broker: &Broker) -> Result<Answer, MetadataError> {
        let old =
            self.brokers.get_mut(&broker.id).ok_or_else(|| not_found("broker", &broker.name))?;
        *old = Broker {
            phase: old.phase,
            name: old.name.clone(),
            incarnation: old.incarnation,
            rebuilt_because: old.rebuilt_because.clone(),
            ..broker.clone()
        };
        Ok(Answer::Done)
    }

    pub(super) fn expect(&mut self, broker: &Broker) -> Result<Answer, MetadataError> {
        if let Some(old) = self.broker_named(&broker.name) {
            return Ok(Answer::Broker(old.id));
        }
        let id = self.take_id();
        self.brokers.insert(
            id,
            Broker { id, phase: Phase::Expected.into(), incarnation: 0, ..broker.clone() },
        );
        Ok(Answer::Broker(id))
    }

    pub(super) fn set_phase(&mut self, change: &SetPhase) -> Result<Answer, MetadataError> {
        let name = change.broker.to_string();
        let Some(phase) = self.brokers.get(&change.broker).map(Broker::phase) else {
            return if change.removed { Ok(Answer::Done) } else { Err(not_found("broker", &name)) };
        };
        if change.removed {
            if phase == Phase::Active {
                return Err(MetadataError::Invalid(format!(
                    "broker {name} is active: it is drained before it is removed"
                )));
            }
            let holds = |a: &Assignment| {
                a.replicas.iter().chain(&a.leaving).any(|r| r.broker == change.broker)
            };
            if let Some((group, _)) = self.groups.iter().find(|(_, a)| holds(a)) {
                return Err(MetadataError::Invalid(format!(
                    "broker {name} still holds a replica of group {group}"
                )));
            }
            self.brokers.remove(&change.broker);
            return Ok(Answer::Done);
        }
        // Checked here, too, because another drain may have been applied since the decision.
        match (phase, change.phase()) {
            (Phase::Active, Phase::Draining) => placement::check_drain(self, change.broker)?,
            // A broker that has left the metadata group would not learn of the cancellation.
            (Phase::Draining, Phase::Active) if !self.follows_metadata(change.broker) => {
                return Err(MetadataError::Stale);
            }
            (Phase::Active | Phase::Draining, _) => {}
            _ => {
                let text = format!(
                    "broker {name} is {phase:?}: only an active or draining one is changed"
                );
                return Err(MetadataError::Invalid(text));
            }
        }
        if let Some(broker) = self.brokers.get_mut(&change.broker) {
            broker.phase = change.phase;
        }
        Ok(Answer::Done)
    }

    pub(super) fn set_incarnation(
        &mut self,
        change: &SetIncarnation,
    ) -> Result<Answer, MetadataError> {
        let broker = self.brokers.get_mut(&change.broker);
        let broker = broker.ok_or_else(|| not_found("broker", &change.broker.to_string()))?;
        let has_restarted =
            Incarnation(change.incarnation).start() > Incarnation(broker.incarnation).start();
        broker.incarnation = broker.incarnation.max(change.incarnation);
        if has_restarted {
            self.replace_memory(change.broker, &[change.broker]);
        }
        Ok(Answer::Done)
    }

    pub(super) fn raise_feature_level(
        &mut self,
        to: FeatureLevel,
    ) -> Result<Answer, MetadataError> {
        let level = self.feature_level();
        if to < level {
            let text = format!("the feature level is {}, and never falls", level.number());
            return Err(MetadataError::Invalid(text));
        }
        if let Some(old) = self.running_brokers().find(|b| b.supported_level() < to) {
            return Err(MetadataError::Invalid(format!(
                "broker {} supports feature levels up to {}, not {}; upgrade it first",
                old.name,
                old.supported_level().number(),
                to.number(),
            )));
        }
        self.feature_level = to.stored();
        Ok(Answer::Done)
    }

    /// Refuses a broker whose program is older than the cluster's feature level.
    fn check_supported_level(&self, broker: &Broker) -> Result<(), MetadataError> {
        let level = self.feature_level();
        let supported = broker.supported_level();
        if supported >= level {
            return Ok(());
        }
        Err(MetadataError::Invalid(format!(
            "the cluster has feature level {}, broker {} supports levels up to {}; upgrade it",
            level.number(),
            broker.name,
            supported.number(),
        )))
    }
}
