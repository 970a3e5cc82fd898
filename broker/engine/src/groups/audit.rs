//! The lines about consumer groups in the audit log. What members do for themselves is consuming,
//! and has none.

use super::requests::{GroupAnswer, GroupRequest};
use super::{GroupFailure, GroupName, Groups};
use crate::auth::audit::Act;
use crate::error::Error;
use weir_security::Session;

impl Groups {
    /// Begins the line of an authorized request, if it is an administrative one.
    pub(super) fn act_of(
        &self,
        session: &Session,
        group: &GroupName,
        request: &GroupRequest,
    ) -> Option<Act<'_>> {
        let audit = &self.engine.metrics.audit;
        match request {
            GroupRequest::Delete => Some(audit.act(session, "DeleteGroup", group.full())),
            GroupRequest::DeleteOffsets(topics) => {
                let topics: Vec<_> = topics.iter().map(|of| (&of.name, &of.partitions)).collect();
                let resource = format!("{} in {topics:?}", group.full());
                Some(audit.act(session, "DeleteGroupOffsets", &resource))
            }
            // Kafka's tools reset offsets in this way. So does a consumer that assigns its own
            // partitions with each commit, which must not flood the log.
            GroupRequest::Commit(by, offsets) if by.generation < 0 && !offsets.is_empty() => {
                Some(audit.act(session, "SetGroupOffsets", group.full()).combined())
            }
            // a member knows its own id
            GroupRequest::Leave(all) if all.iter().any(|named| named.member_id.is_empty()) => {
                Some(self.removal(session, group))
            }
            _ => None,
        }
    }

    /// Begins the line of a request that removes members other than its caller.
    pub(super) fn removal(&self, session: &Session, group: &GroupName) -> Act<'_> {
        self.engine.metrics.audit.act(session, "RemoveGroupMembers", group.full())
    }
}

/// Records an act with the first refusal in its answer.
pub(super) fn end(act: Act<'_>, answer: &Result<GroupAnswer, GroupFailure>) {
    let failure = match answer {
        Ok(GroupAnswer::Each(parts)) => {
            parts.iter().find_map(|part| part.clone().err()).map(GroupFailure::Group)
        }
        other => other.as_ref().err().cloned(),
    };
    let _ = act.end(failure.map(Error::from).map_or(Ok(()), Err));
}
