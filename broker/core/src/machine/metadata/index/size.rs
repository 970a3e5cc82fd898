//! The size of the metadata's checkpoint. It must fit into one message, or the log is never
//! truncated, so the leader refuses new objects near that limit.

use super::{Changes, Metadata};
use crate::machine::metadata::command::{Command, CommandKind, MetadataError, RestoreStep};
use crate::machine::metadata::state::MetadataState;
use prost::Message;

/// Bytes of the tags and lengths around an entry of a map.
const FRAMING_BYTES: usize = 8;
/// Bytes of an id.
const ID_BYTES: usize = 4;

/// Encoded bytes of the objects whose total size the state does not keep.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Size(usize);

impl Size {
    pub(super) fn count_named(&mut self, changes: &Changes<'_, String, impl Message + PartialEq>) {
        self.count(changes, |name, value| name.len() + value.encoded_len());
    }

    pub(super) fn count_numbered(&mut self, changes: &Changes<'_, u64, impl Message + PartialEq>) {
        self.count(changes, |_, value| ID_BYTES + value.encoded_len());
    }

    /// Counts the changes of objects that the index has no other use for.
    pub(super) fn count_others(&mut self, old: &MetadataState, new: &MetadataState) {
        self.count_named(&Changes::of(&old.expired, &new.expired));
        self.count_named(&Changes::of(&old.group_configs, &new.group_configs));

        let policies = Changes::of(old.queue_policies.compiled(), new.queue_policies.compiled());
        self.count(&policies, |_, compiled| compiled.policy.encoded_len());
    }

    fn count<K: Ord, V: PartialEq>(
        &mut self,
        changes: &Changes<'_, K, V>,
        bytes_of: impl Fn(&K, &V) -> usize,
    ) {
        for (key, value, is_present) in changes.steps() {
            let bytes = FRAMING_BYTES + bytes_of(key, value);
            self.0 = if is_present { self.0 + bytes } else { self.0 - bytes };
        }
    }
}

impl Metadata {
    /// Estimates the size of a checkpoint, without brokers, issuers and revocations.
    pub fn checkpoint_bytes(&self) -> u64 {
        let deletions = self.deleted_groups.len() + self.deleted_ranges.len();
        let objects = self.index.size.0 + self.routes.bytes() + self.security.owned_bytes;
        (objects + deletions * (FRAMING_BYTES + ID_BYTES)) as u64
    }

    /// Refuses a command that creates an object while the checkpoint has `bytes_max` or more.
    pub(crate) fn check_room(
        &self,
        command: &Command,
        bytes_max: u64,
    ) -> Result<(), MetadataError> {
        let is_full = self.checkpoint_bytes() >= bytes_max;
        if is_full && command.kind.as_ref().is_some_and(|kind| self.is_creation(kind)) {
            return Err(MetadataError::Full { mib_max: bytes_max >> 20 });
        }
        Ok(())
    }

    /// What existing topics need does not count, nor do users and policies, which an administrator
    /// may need in order to clean up.
    fn is_creation(&self, kind: &CommandKind) -> bool {
        match kind {
            CommandKind::ApplyTopic(c) => {
                !c.placements.is_empty() && c.spec.schedule_for.is_empty()
            }
            CommandKind::ApplySubscription(c) => !self.subscriptions.contains_key(&c.name),
            CommandKind::DeclareQueue(c) => !self.subscriptions.contains_key(&c.name),
            CommandKind::DeclareExchange(c) => self.routes.kind_of(&c.name).is_none(),
            CommandKind::ApplyExchange(c) => self.routes.kind_of(&c.name).is_none(),
            CommandKind::Bind(binding) | CommandKind::BindAsReader(binding) => {
                !self.routes.bindings().contains_key(binding)
            }
            CommandKind::Restore(c) => matches!(c.step, Some(RestoreStep::Stage(_))),
            CommandKind::TakeSnapshot(_) => true,
            _ => false,
        }
    }
}
