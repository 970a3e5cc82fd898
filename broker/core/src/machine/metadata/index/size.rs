//! The size of the metadata's checkpoint, which follows the changes of the state.

use super::{Changes, Metadata};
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
        self.count_numbered(&Changes::of(&old.brokers, &new.brokers));
        self.count_named(&Changes::of(&old.expired, &new.expired));
        self.count_named(&Changes::of(&old.group_configs, &new.group_configs));

        let policies = Changes::of(old.queue_policies.compiled(), new.queue_policies.compiled());
        self.count(&policies, |_, compiled| compiled.policy.encoded_len());

        let issuers = Changes::of(&old.security.issuers, &new.security.issuers);
        self.count(&issuers, |_, issuer| issuer.encoded_len());
        let revocations = Changes::of(&old.security.revocations, &new.security.revocations);
        self.count(&revocations, |_, revocation| revocation.encoded_len());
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
    /// Estimates the size of a checkpoint.
    pub fn checkpoint_bytes(&self) -> u64 {
        let deletions = self.deleted_groups.len() + self.deleted_ranges.len();
        let objects = self.index.size.0 + self.routes.bytes() + self.security.owned_bytes;
        (objects + deletions * (FRAMING_BYTES + ID_BYTES)) as u64
    }
}
