//! Checks that the bucket still has the journals of the newest point. A point names only the last
//! journal of each group, so the controller remembers those of the points before it.

use super::{Archiver, Event};
use crate::ArchiveError;
use crate::format::{GroupRecord, JOURNALS, JournalName, Point};
use std::collections::{BTreeMap, BTreeSet};

/// The journals that a controller has seen in points, with the sizes that they have at least.
pub(super) type SeenJournals = BTreeMap<JournalName, u64>;

impl Archiver {
    /// Remembers the journals of a point, and forgets those that it cannot need.
    pub(super) fn note_journals(&self, point: &Point) {
        let oldest = point.groups.values().map(|record| record.base.number).min().unwrap_or(0);
        let seen = &mut self.shared.lock().seen_journals;

        for GroupRecord { last, .. } in point.groups.values() {
            let bytes = seen.entry(last.journal).or_default();
            *bytes = last.range().end.max(*bytes);
        }
        seen.retain(|name, _| (oldest..=point.number).contains(&name.point));
    }

    /// Returns the groups of a noted point whose chains may lead through a missing or short journal.
    pub(super) async fn broken_chains(&self, point: &Point) -> Result<Vec<u64>, ArchiveError> {
        let seen = self.shared.lock().seen_journals.clone();
        let Some(oldest) = seen.keys().next() else { return Ok(Vec::new()) };

        let after = JournalName { random: 0, ..*oldest }.key();
        let listed = self.archive.objects.list_after(JOURNALS, &after).await;
        let sizes = BTreeMap::from_iter(listed.map_err(ArchiveError::Bucket)?);
        let is_lost = |(name, bytes): &(JournalName, u64)| sizes.get(&name.key()) < Some(bytes);

        let mut broken = BTreeSet::new();
        for (name, _) in seen.into_iter().filter(is_lost) {
            let may_need = |record: &GroupRecord| {
                (record.base.number..=record.last.journal.point).contains(&name.point)
            };
            let groups = point.groups.iter().filter(|(_, record)| may_need(record));
            let groups = Vec::from_iter(groups.map(|(id, _)| *id));

            if !groups.is_empty() {
                let error = ArchiveError::damaged(&name.key(), "it is missing, or too short");
                self.host.report(Event::Failed("find a journal", error));
            }
            broken.extend(groups);
        }
        Ok(broken.into_iter().collect())
    }
}
