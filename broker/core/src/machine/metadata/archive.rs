//! The claims to archives.

use super::command::{Answer, ClaimArchive, MetadataError};
use super::state::{ArchiveClaim, MetadataState};

impl MetadataState {
    /// The claim to the archive that was used last.
    pub fn archive(&self) -> Option<&ArchiveClaim> {
        self.archives.last()
    }

    /// Returns true if the cluster is demoted, or another one has replaced it.
    pub fn refuses_clients(&self) -> bool {
        self.archive().is_some_and(|claim| claim.is_demoted || claim.is_replaced)
    }

    /// The claim to the archive with this id.
    pub fn claim_to(&self, archive: u64) -> Option<&ArchiveClaim> {
        self.archives.iter().find(|claim| claim.archive == archive)
    }

    pub(super) fn claim_archive(&mut self, change: &ClaimArchive) -> Result<Answer, MetadataError> {
        let ClaimArchive { claim, expected } = change;
        if self.claim_to(claim.archive) != expected.as_ref() {
            return Err(MetadataError::Stale);
        }

        self.archives.retain(|other| other.archive != claim.archive);
        self.archives.push(claim.clone());
        Ok(Answer::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::LEVEL_ARCHIVE;
    use crate::machine::metadata::command::{ApplyTopic, Command, CommandKind};
    use crate::machine::metadata::state::TopicSpec;
    use std::collections::BTreeMap;

    #[test]
    fn a_local_limit_requires_the_level_of_archives() {
        let queue = TopicSpec { until_acknowledged: true, ..Default::default() };
        let by_time = TopicSpec { local_retention_ms: 1_000, ..Default::default() };
        for spec in [by_time, TopicSpec { local_retention_bytes: 1, ..queue }] {
            let apply = CommandKind::ApplyTopic(ApplyTopic { spec, ..Default::default() });
            assert_eq!(Command::from(apply).required_level(), LEVEL_ARCHIVE);
        }
    }

    /// The model is the last accepted claim to each archive.
    #[test]
    fn a_claim_replaces_only_the_one_that_its_controller_has_seen() {
        let (mut state, mut model) = (MetadataState::default(), BTreeMap::new());
        let mut seen = model.clone();
        for number in 1..200 {
            let roll = crate::hash::mix(number) >> 8;
            if roll.is_multiple_of(2) {
                seen = model.clone();
            }
            let claim = ArchiveClaim { archive: roll / 2 % 3, number, ..Default::default() };
            let expected = seen.get(&claim.archive).cloned();
            let is_current = expected.as_ref() == model.get(&claim.archive);
            let change = ClaimArchive { claim: claim.clone(), expected };
            let command = Command::from(CommandKind::ClaimArchive(change.into()));

            assert_eq!(command.required_level(), LEVEL_ARCHIVE);
            assert_eq!(state.apply(&command).is_ok(), is_current);
            if is_current {
                assert_eq!(state.archive(), Some(&claim));
                model.insert(claim.archive, claim);
            }
            assert!((0..3).all(|archive| state.claim_to(archive) == model.get(&archive)));
            assert_eq!(MetadataState::decode(&state.encode_to_vec()[..]).unwrap(), state);
        }
    }
}
