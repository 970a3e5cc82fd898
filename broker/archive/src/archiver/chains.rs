//! Checks that the bucket still has the journals of the newest point. A point names only the last
//! journal of each group, so the controller remembers those of the points before it. A new controller
//! reads these points. That of a standby, which skips points, remembers what it copies or finds.

use super::{Archiver, Event};
use crate::ArchiveError;
use crate::format::{GroupRecord, JOURNALS, JournalName, Point};
use std::collections::{BTreeMap, BTreeSet};

/// Limit of the earlier points that are read before one new point.
const EARLIER_POINTS_MAX: usize = 32;

/// The journals that a controller has seen in points, with the sizes that they have at least.
pub(super) type SeenJournals = BTreeMap<JournalName, u64>;

fn add_journals(seen: &mut SeenJournals, point: &Point) {
    for GroupRecord { last, .. } in point.groups.values() {
        let bytes = seen.entry(last.journal).or_default();
        *bytes = last.range().end.max(*bytes);
    }
}

/// Number of the oldest point whose journals a point may need.
fn oldest_base(point: &Point) -> u64 {
    point.groups.values().map(|record| record.base.number).min().unwrap_or(0)
}

impl Archiver {
    /// Remembers the journals of a point, and forgets those that it cannot need.
    pub(super) fn note_journals(&self, point: &Point) {
        let needed = oldest_base(point)..=point.number;
        let seen = &mut self.shared.lock().seen_journals;
        add_journals(seen, point);
        seen.retain(|name, _| needed.contains(&name.point));
    }

    /// Remembers the journals of some of the ancestors that earlier controllers have created.
    pub(super) async fn note_earlier_journals(&self, newest: &Point) -> Result<(), ArchiveError> {
        let oldest = oldest_base(newest).max(newest.horizon).max(1);
        for _ in 0..EARLIER_POINTS_MAX {
            let number = *self.shared.lock().unseen_point.get_or_insert(newest.parent);
            if number < oldest {
                break;
            }

            let earlier = match self.archive.find_point(number).await {
                Err(error) if error.is_damage() => None,
                found => found?,
            };
            let mut shared = self.shared.lock();
            shared.unseen_point = Some(earlier.as_ref().map_or(number - 1, |point| point.parent));
            earlier.iter().for_each(|point| add_journals(&mut shared.seen_journals, point));
        }
        Ok(())
    }

    /// Remembers the journals that a standby's bucket has for a point, unless it knows some already.
    pub(super) async fn note_present_journals(&self, point: &Point) -> Result<(), ArchiveError> {
        if !self.shared.lock().seen_journals.is_empty() {
            return Ok(());
        }

        let sizes = self.list_journals(oldest_base(point)).await?;
        self.shared.lock().seen_journals.extend(sizes);
        Ok(())
    }

    async fn list_journals(&self, first_point: u64) -> Result<SeenJournals, ArchiveError> {
        let after = JournalName { point: first_point, random: 0 }.key();
        let listed = self.archive.objects.list_after(JOURNALS, &after).await;
        let named = |(key, bytes): (String, u64)| Some((JournalName::of(&key)?, bytes));
        Ok(listed.map_err(ArchiveError::Bucket)?.into_iter().filter_map(named).collect())
    }

    /// Returns the groups of a noted point whose chains may lead through a missing or short journal.
    pub(super) async fn broken_chains(&self, point: &Point) -> Result<Vec<u64>, ArchiveError> {
        let seen = self.shared.lock().seen_journals.clone();
        let Some(oldest) = seen.keys().next() else { return Ok(Vec::new()) };

        let sizes = self.list_journals(oldest.point).await?;
        let is_lost = |(name, bytes): &(JournalName, u64)| sizes.get(name) < Some(bytes);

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
