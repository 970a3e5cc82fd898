//! A member belongs to the principal that has joined with it. Without that, any consumer of a group
//! could fence another one, remove it, or commit in its name, because descriptions show all ids.
//!
//! The owner is a hash, and is stored as `#` and 16 hexadecimal digits at the end of
//! [`MemberRecord::client_host`]. Brokers of every version replicate that text unchanged, so it
//! needs no feature level. A member without an owner accepts requests of any principal.

use crate::machine::coordinator::classic::Classic;
use crate::machine::coordinator::records::{MemberRecord, Membership};
use crate::machine::coordinator::requests::{Caller, GroupRequest};

/// No address has this character.
const SEPARATOR: char = '#';

fn owner_of(member: &MemberRecord) -> Option<u64> {
    u64::from_str_radix(member.client_host.split_once(SEPARATOR)?.1, 16).ok()
}

/// Returns a membership as it is shown to clients.
pub(super) fn without_owners(mut membership: Membership) -> Membership {
    for MemberRecord { client_host, .. } in &mut membership.members {
        client_host.truncate(client_host.find(SEPARATOR).unwrap_or(client_host.len()));
    }
    membership
}

impl GroupRequest {
    /// Makes a principal the owner of the member that joins with this request, if one does.
    pub fn set_owner(&mut self, principal: u64) {
        let client_host = match self {
            Self::Join(join) => &mut join.member.client_host,
            Self::Beat(beat) => &mut beat.client_host,
            _ => return,
        };
        client_host.push_str(&format!("{SEPARATOR}{principal:016x}"));
    }

    /// Lets the request fail if it names a member of another principal.
    pub fn restrict_to(&mut self, principal: u64) {
        let principal = Some(principal);
        match self {
            Self::Join(join) => join.principal = principal,
            Self::Sync(sync) => sync.caller.principal = principal,
            Self::Beat(beat) => beat.caller.principal = principal,
            Self::Heartbeat(caller) | Self::Commit(caller, _) | Self::CommitPending(caller, ..) => {
                caller.principal = principal;
            }
            Self::Leave(all) => all.iter_mut().for_each(|caller| caller.principal = principal),
            Self::Read
            | Self::Describe
            | Self::Delete
            | Self::DeleteOffsets(_)
            | Self::Restore(_) => {}
        }
    }
}

/// The members of a group, by their protocol.
pub(super) struct Members<'a> {
    pub(super) classic: Option<&'a Classic>,
    pub(super) consumers: Option<&'a Membership>,
}

impl Members<'_> {
    /// Returns true if a request names a member of another principal than its own.
    pub(super) fn names_foreign_member(&self, request: &GroupRequest) -> bool {
        let is_foreign =
            |by: &Caller| self.is_foreign(&by.member_id, by.instance_id.as_deref(), by.principal);
        match request {
            GroupRequest::Join(join) => {
                let MemberRecord { id, instance_id, .. } = &join.member;
                self.is_foreign(id, instance_id.as_deref(), join.principal)
            }
            GroupRequest::Sync(sync) => is_foreign(&sync.caller),
            GroupRequest::Beat(beat) => is_foreign(&beat.caller),
            GroupRequest::Heartbeat(caller)
            | GroupRequest::Commit(caller, _)
            | GroupRequest::CommitPending(caller, ..) => is_foreign(caller),
            GroupRequest::Leave(all) => all.iter().any(is_foreign),
            GroupRequest::Read
            | GroupRequest::Describe
            | GroupRequest::Delete
            | GroupRequest::Restore(_)
            | GroupRequest::DeleteOffsets(_) => false,
        }
    }

    fn is_foreign(&self, id: &str, instance_id: Option<&str>, principal: Option<u64>) -> bool {
        let Some(principal) = principal else { return false };
        let Self { classic, consumers } = *self;
        let by_id = classic.and_then(|group| group.member(id)).or_else(|| consumers?.member(id));
        let is_holder = |member: &&MemberRecord| member.instance_id.as_deref() == instance_id;
        // The heartbeat of a member names its own instance, and so needs no search.
        let searched = instance_id.filter(|_| by_id.filter(is_holder).is_none());
        let by_instance = searched.and_then(|instance| match classic {
            Some(group) => group.holder_of(instance),
            None => consumers?.members.iter().find(is_holder),
        });
        by_id.into_iter().chain(by_instance).filter_map(owner_of).any(|owner| owner != principal)
    }
}
