//! The application of a command: its conditions, its checks, and the function that has its effect.

use super::check::check;
use super::command::{Answer, Command, CommandKind, MetadataError};
use super::security::{Policy, User};
use super::state::{BoundBy, MetadataState, SubscriptionSpec, TopicSpec};
use crate::batch::OWN_PRODUCERS;
use crate::features::FeatureLevel;

impl MetadataState {
    /// Applies a command. After an error, only the version has changed.
    pub fn apply(&mut self, command: &Command) -> Result<Answer, MetadataError> {
        let before = self.version;
        let answer = match &command.kind {
            None => Err(MetadataError::Invalid("the command is empty".to_owned())),
            Some(kind) if command.expected_id.is_some_and(|id| id != self.applied_id(kind)) => {
                Err(MetadataError::Stale)
            }
            Some(CommandKind::ApplyTopic(c))
                if command.expected_spec.as_ref().is_some_and(|s| !self.has_spec(&c.name, s)) =>
            {
                Err(MetadataError::Stale)
            }
            Some(CommandKind::ApplySubscription(c))
                if (command.expected_subscription.as_ref())
                    .is_some_and(|spec| !self.has_subscription(&c.name, spec)) =>
            {
                Err(MetadataError::Stale)
            }
            Some(kind) => check(kind).and_then(|()| self.execute(kind)),
        };
        let has_own_version =
            answer.is_ok() && matches!(command.kind, Some(CommandKind::Recover(_)));
        if !has_own_version {
            self.version = before + 1;
        }
        answer
    }

    /// Returns true if the topic with a full name exists and has this spec.
    pub fn has_spec(&self, topic: &str, spec: &TopicSpec) -> bool {
        self.topics.get(topic).is_some_and(|topic| topic.spec == *spec)
    }

    /// As [`Self::has_spec`], for a subscription.
    pub fn has_subscription(&self, name: &str, spec: &SubscriptionSpec) -> bool {
        self.subscriptions.get(name).is_some_and(|found| found.declared_spec() == spec)
    }

    /// Id of the topic or the subscription that a command applies; 0 if it does not exist.
    fn applied_id(&self, kind: &CommandKind) -> u64 {
        match kind {
            CommandKind::ApplyTopic(c) => self.topics.get(&c.name).map_or(0, |t| t.id),
            CommandKind::ApplySubscription(c) => {
                self.subscriptions.get(&c.name).map_or(0, |s| s.id)
            }
            _ => 0,
        }
    }

    fn execute(&mut self, kind: &CommandKind) -> Result<Answer, MetadataError> {
        match kind {
            CommandKind::Register(b) => self.register(b),
            CommandKind::UpdateBroker(b) => self.update_broker(b),
            CommandKind::Expect(b) => self.expect(b),
            CommandKind::SetPhase(c) => self.set_phase(c),
            CommandKind::ApplyTopic(c) => self.apply_topic(c),
            CommandKind::CreateCoordinators(c) => self.create_coordinators(c),
            CommandKind::ConfigureGroup(c) => self.configure_group(c),
            CommandKind::Restore(c) => self.restore(c),
            CommandKind::DeleteTopic(c) => self.delete_topic(c),
            CommandKind::ApplySubscription(c) => self.apply_subscription(c),
            CommandKind::DeleteSubscription(c) => self.delete_subscription(c),
            CommandKind::RecordUse(c) => Ok(self.record_use(c)),
            CommandKind::ExpireSubscription(c) => self.expire_subscription(c),
            CommandKind::TakeSnapshot(c) => self.take_snapshot(c),
            CommandKind::SetIncarnation(c) => self.set_incarnation(c),
            CommandKind::OpenRedrive(c) => self.open_redrive(c),
            CommandKind::RaiseFirstTerm(term) => Ok(self.raise_first_term(*term)),
            CommandKind::Reassign(c) => self.reassign(c),
            CommandKind::Settled(c) => self.settle(c),
            CommandKind::AllocateProducers(count) => self.allocate_producers(*count),
            CommandKind::RaiseFeatureLevel(c) => self.raise_feature_level(FeatureLevel::new(c.to)),
            CommandKind::ApplyPolicy(c) => self.security.apply_owned(c),
            CommandKind::DeletePolicy(c) => self.security.delete_owned::<Policy>(c),
            CommandKind::ApplyUser(c) => self.security.apply_owned(c),
            CommandKind::DeleteUser(c) => self.security.delete_owned::<User>(c),
            CommandKind::ApplyIssuer(c) => self.security.apply_issuer(c),
            CommandKind::DeleteIssuer(name) => self.security.delete_issuer(name),
            CommandKind::BeginKeyFetch(c) => self.security.begin_key_fetch(c),
            CommandKind::SetIssuerKeys(c) => self.security.set_issuer_keys(c),
            CommandKind::Revoke(c) => Ok(self.security.revoke(c)),
            CommandKind::SetClusterKey(c) => Ok(self.security.set_cluster_key(c)),
            CommandKind::DeclareQueue(c) => self.declare_queue(c),
            CommandKind::DeleteQueue(c) => self.delete_queue(c),
            CommandKind::DeclareExchange(c) => self.declare_exchange(c),
            CommandKind::RetractExchange(c) => self.retract_exchange(c),
            CommandKind::ApplyExchange(c) => self.apply_exchange(c),
            CommandKind::DeleteExchange(c) => self.delete_exchange(c),
            CommandKind::Bind(binding) => self.bind(binding, BoundBy::Client),
            CommandKind::BindAsReader(binding) => self.bind(binding, BoundBy::Reader),
            CommandKind::Unbind(binding) => self.unbind(binding),
            CommandKind::ApplyQueuePolicy(c) => self.apply_queue_policy(c),
            CommandKind::DeleteQueuePolicy(c) => self.delete_queue_policy(c),
            CommandKind::BeginClosing(c) => self.begin_closing(c),
            CommandKind::VoteOnClosing(c) => Ok(self.vote_on_closing(c)),
            CommandKind::ClaimArchive(c) => self.claim_archive(c),
            CommandKind::Recover(c) => self.recover(c),
            CommandKind::LoseMemory(c) => self.lose_memory(c),
        }
    }

    /// Makes a change of several steps, or none of it if one fails.
    pub(super) fn atomically(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<(), MetadataError>,
    ) -> Result<Answer, MetadataError> {
        let mut changed = self.clone();
        change(&mut changed)?;
        *self = changed;
        Ok(Answer::Done)
    }

    fn allocate_producers(&mut self, count: u32) -> Result<Answer, MetadataError> {
        let first = self.next_producer_id;
        let next = first.saturating_add(u64::from(count.max(1)));
        if next > OWN_PRODUCERS {
            return Err(MetadataError::Invalid("all producer ids are given".to_owned()));
        }
        self.next_producer_id = next;
        Ok(Answer::Producers(first))
    }
}
