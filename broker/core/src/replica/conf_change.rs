//! Membership changes: how a leader proposes one, how each replica applies it, and its stored form.
//! prost reads the stored form, so that bytes from a peer never reach rust-protobuf's parser.

use crate::entry::{Control, EntryKind};
use crate::features::UnknownRecord;
use crate::replica::Replica;
use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, Entry};

#[derive(Clone, PartialEq, prost::Message)]
struct WireChange {
    #[prost(int32, tag = "1")]
    transition: i32,
    #[prost(message, repeated, tag = "2")]
    changes: Vec<WireSingle>,
    /// Empty, or a membership fence in 8 bytes, big-endian; feature level 11.
    #[prost(bytes = "bytes", tag = "3")]
    context: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireSingle {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(uint64, tag = "2")]
    node: u64,
}

/// Decodes a membership change.
///
/// # Errors
/// [`UnknownRecord`] for a change that this version cannot apply.
fn decode_change(data: &Bytes) -> Result<ConfChangeV2, UnknownRecord> {
    let wire = WireChange::decode(data.clone())?;
    let mut out = ConfChangeV2::default();
    out.set_transition(match wire.transition {
        0 => ConfChangeTransition::Auto,
        1 => ConfChangeTransition::Implicit,
        2 => ConfChangeTransition::Explicit,
        _ => return Err(UnknownRecord::Kind),
    });
    let single = |w: &WireSingle| {
        let mut c = ConfChangeSingle { node_id: w.node, ..Default::default() };
        c.set_change_type(match w.kind {
            0 => ConfChangeType::AddNode,
            1 => ConfChangeType::RemoveNode,
            2 => ConfChangeType::AddLearnerNode,
            _ => return Err(UnknownRecord::Kind),
        });
        Ok(c)
    };
    out.set_changes(wire.changes.iter().map(single).collect::<Result<Vec<_>, _>>()?.into());
    out.set_context(wire.context);
    Ok(out)
}

impl Replica {
    /// Proposes a membership change, unless another one is not applied yet.
    pub fn change_membership(&mut self, change: &ConfChangeV2) {
        if !self.raft.raft.has_pending_conf() {
            self.wake(0);
            let _ = self.raft.propose_conf_change(Vec::new(), change.clone());
        }
    }

    /// See [`Checkpoint::membership_fence`](crate::storage::Checkpoint::membership_fence).
    pub(crate) fn membership_fence(&self) -> u64 {
        self.applied.membership_fence
    }

    /// Proposes a fence as the removal of `id`, which no replica has. As with any membership
    /// change, later leaders apply it before they propose their own.
    pub(crate) fn fence_membership(&mut self, id: u64) {
        let mut removal = ConfChangeSingle { node_id: id, ..Default::default() };
        removal.set_change_type(ConfChangeType::RemoveNode);

        let mut change = ConfChangeV2::default();
        change.set_changes(vec![removal].into());
        change.set_context(Bytes::copy_from_slice(&id.to_be_bytes()));
        self.change_membership(&change);
    }

    /// Applies a committed membership change.
    pub(super) fn apply_membership(&mut self, entry: &Entry) -> Result<(), UnknownRecord> {
        let change = decode_change(&entry.data)?;
        let Ok(conf) = self.raft.apply_conf_change(&change) else { return Ok(()) };
        let votes =
            conf.voters.contains(&self.replica.0) || conf.voters_outgoing.contains(&self.replica.0);
        self.applied.conf = conf;
        self.applied.conf_index = entry.index;
        self.forget_removed_followers();
        if let Ok(fence) = change.get_context().try_into() {
            self.applied.membership_fence = u64::from_be_bytes(fence);
        }

        // No leader removes itself, but a leader may have been elected after its removal was
        // proposed. Raft would let it continue, and panic at the next acknowledgement.
        if self.is_leader() && !votes {
            let term = self.term();
            self.raft.raft.become_follower(term, raft::INVALID_ID);
        }
        Ok(())
    }

    /// Returns true if a majority of the voters has persisted the current membership. To learn
    /// that, the leader proposes an empty control record after each change. Otherwise, if this
    /// leader's disk were lost, the others would need the votes of replicas that it has removed.
    /// The replicas `required` must have it in any case.
    pub(crate) fn membership_is_on_disk(
        &mut self,
        mut required: impl Iterator<Item = u64>,
        now_ms: u64,
    ) -> bool {
        let Some(lead) = self.current_lead() else { return false };
        let barrier = lead.membership_barrier;
        if barrier <= self.applied.conf_index {
            let context = lead.context(EntryKind::Control, 0, now_ms);
            if let Ok(index) = self.propose(&context, Control::default().to_bytes()) {
                self.lead.as_mut().expect("still leader").membership_barrier = index;
            }
            return false;
        }
        let has = |id: &&u64| self.raft.raft.prs().get(**id).is_some_and(|p| p.matched >= barrier);
        self.conf().voters.iter().filter(has).count() > self.conf().voters.len() / 2
            && required.all(|id| has(&&id))
    }
}
