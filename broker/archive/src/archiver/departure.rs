//! An archive that the cluster has left, for another URL or for none. It gets a mark, because its
//! points fall behind and a fence there stops nobody. Any later point voids the mark.

use super::host::Office;
use super::ownership::Newest;
use super::status::{Role, Tracker};
use super::{Archiver, Event};
use crate::format::{ObjectWriter, Point, Root, departure_key};
use crate::{Archive, ArchiveError};
use weir_core::machine::metadata::state::{ArchiveClaim, MetadataState};
use weir_core::shards::FIRST_SHARD;

/// Time for the mark. The earlier bucket may be gone, and must not hold up the new one.
const MARK_MS: u64 = 5_000;
/// Time between two checks of a removed archive.
const CHECK_MS: u64 = 5_000;
/// Attempts of one process to mark a removed archive, whose bucket may be gone for good.
const MARKS_MAX: u32 = 60;
/// Longest time between two attempts to mark an earlier archive.
const MARK_PAUSE_MS_MAX: u64 = 900_000;

/// When the cluster has left an archive.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Leaving {
    /// The mark also follows points that the cluster does not know, because its volumes were rolled
    /// back. If their author still runs, its next point voids the mark.
    Now,
    /// Such points may be those of a copy of this cluster that has stopped since.
    Earlier,
}

/// A mark is found by its key alone.
fn mark_after(last: &Point) -> ObjectWriter {
    let root = Root { id: last.archive, cluster_id: last.cluster_id.clone() };
    ObjectWriter::of(departure_key(last), &root)
}

/// Returns the cluster whose fence ends an archive, unless that is this one. It writes elsewhere.
pub(super) fn other_successor<'a>(newest: &'a Point, meta: &MetadataState) -> Option<&'a str> {
    Some(newest.replaced_by.as_str()).filter(|id| !id.is_empty() && *id != meta.cluster_id)
}

pub(super) fn check_not_taken_over(
    newest: &Point,
    meta: &MetadataState,
) -> Result<(), ArchiveError> {
    let successor = other_successor(newest, meta);
    successor.map_or(Ok(()), |id| Err(outdated(id, "continues elsewhere from", newest)))
}

fn outdated(cluster_id: &str, relation: &str, newest: &Point) -> ArchiveError {
    let older = newest.newest_exact.filter(|_| !newest.is_exact()).map(|exact| {
        let seconds = newest.time_ms.saturating_sub(exact.time_ms) / 1_000;
        format!("the exact point {} is {seconds} s older than ", exact.number)
    });
    ArchiveError::Refused(format!(
        "the cluster {cluster_id} {relation} the source, which lacks its later records and cannot \
         fence it; use its present archive as the source, or stop it and promote a point by its \
         number: {}the newest one, {}",
        older.unwrap_or_default(),
        newest.number
    ))
}

impl Archive {
    /// Returns true if the cluster has left after this point, or before the fence that it is.
    pub(super) async fn was_left(&self, newest: &Point) -> Result<bool, ArchiveError> {
        let fenced = match newest.replaced_by.is_empty() {
            true => None,
            false => self.find_point(newest.parent).await?,
        };
        self.has(&departure_key(fenced.as_ref().unwrap_or(newest))).await
    }
}

/// The standby.
impl Archiver {
    /// Returns true if the source has a mark. The own bucket keeps it, since the source may be deleted.
    pub(super) async fn copy_mark(
        &self,
        source: &Archive,
        newest: &Point,
    ) -> Result<bool, ArchiveError> {
        let key = departure_key(newest);
        let is_marked = source.has(&key).await?;
        if is_marked && !self.archive.has(&key).await? {
            self.archive.create(mark_after(newest)).await?;
        }
        Ok(is_marked)
    }

    /// Refuses the newest copy of an archive that its cluster has left.
    pub(super) async fn check_not_left(&self, newest: &Point) -> Result<(), ArchiveError> {
        let has_left = self.archive.has(&departure_key(newest)).await?;
        if has_left { Err(outdated(&newest.cluster_id, "has left", newest)) } else { Ok(()) }
    }
}

/// The cluster that leaves.
impl Archiver {
    /// Marks the archive of the last claim, if the settings have another URL.
    pub(super) async fn leave_earlier_url(&self, meta: &MetadataState) {
        let earlier = self.unmarked_claim(meta).filter(|claim| claim.url != self.settings.url);
        if let Some((claim, open)) = earlier.zip(self.opener.as_ref()) {
            let is_marked = self.leave(&open(&claim.url), claim, meta, Leaving::Now).await;
            self.shared.lock().unmarked = (!is_marked).then(|| claim.clone());
        }
    }

    /// Marks the earlier archives whose buckets have failed when the cluster left them. The metadata
    /// has their claims, unless the new URL has a copy.
    pub(super) async fn mark_late(&self) {
        let Some(open) = &self.opener else { return };
        let mut pause_ms = CHECK_MS;
        loop {
            self.host.sleep(pause_ms).await;
            let office = self.host.in_shard(FIRST_SHARD, |node| Office::of(node)).await;
            let Ok(Some(Office { meta, .. })) = office else { continue };
            if meta.archive().is_none_or(|claim| claim.url != self.settings.url) {
                continue;
            }

            let unmarked = self.shared.lock().unmarked.clone();
            let earlier = meta.archives.iter().map(|claim| (claim, Leaving::Earlier));
            let mut has_failed = false;
            for (claim, when) in unmarked.iter().map(|claim| (claim, Leaving::Now)).chain(earlier) {
                let has_served = !claim.is_replaced && !claim.is_demoted;
                if claim.url != self.settings.url && has_served && !self.has_marked(claim) {
                    has_failed |= !self.leave(&open(&claim.url), claim, &meta, when).await;
                }
            }
            pause_ms = if has_failed { MARK_PAUSE_MS_MAX.min(2 * pause_ms) } else { CHECK_MS };
        }
    }

    fn has_marked(&self, claim: &ArchiveClaim) -> bool {
        self.shared.lock().marked_tokens.contains(&claim.token)
    }

    /// A cluster that refuses clients has no later records, and needs no mark.
    fn unmarked_claim<'a>(&self, meta: &'a MetadataState) -> Option<&'a ArchiveClaim> {
        meta.archive().filter(|claim| !self.has_marked(claim) && !meta.refuses_clients())
    }

    /// Returns false if the bucket has failed.
    async fn leave(
        &self,
        archive: &Archive,
        claim: &ArchiveClaim,
        meta: &MetadataState,
        when: Leaving,
    ) -> bool {
        let late = || Err(ArchiveError::Bucket("the bucket does not answer".to_owned()));
        let marked = self.host.within(MARK_MS, self.mark_left(archive, meta, when)).await;

        if let Err(error) = marked.unwrap_or_else(late) {
            self.host.report(Event::Failed("mark the earlier archive as left", error));
            return false;
        }
        self.shared.lock().marked_tokens.insert(claim.token);
        true
    }

    async fn mark_left(
        &self,
        archive: &Archive,
        meta: &MetadataState,
        when: Leaving,
    ) -> Result<(), ArchiveError> {
        let newest = self.find_newest(archive, &Newest::default()).await?;
        let is_left = match when {
            Leaving::Now => newest.successor(meta).is_none(),
            Leaving::Earlier => newest.is_own(meta),
        };
        if let Some(last) = newest.point.as_deref().filter(|_| is_left) {
            archive.create(mark_after(last)).await?;
        }

        // That promotion may be long past, so it does not stop this cluster.
        if let Some(successor) = newest.successor(meta).filter(|_| when == Leaving::Now) {
            let text =
                format!("the cluster {successor} was promoted from it, and may serve as well");
            self.host
                .report(Event::Failed("mark the earlier archive", ArchiveError::Refused(text)));
        }
        Ok(())
    }

    /// Marks the last points of a claim although they are missing, in case somebody puts them back.
    pub(super) async fn mark_missing_points(
        &self,
        claim: &ArchiveClaim,
        meta: &MetadataState,
    ) -> Result<(), ArchiveError> {
        for token in [claim.previous_token, claim.token] {
            let (archive, cluster_id) = (claim.archive, meta.cluster_id.clone());
            let last = Point { archive, cluster_id, token, ..Default::default() };
            self.archive.create(mark_after(&last)).await?;
        }
        Ok(())
    }

    /// Gives the controller a status only while a removed archive is a cause of trouble. Never returns.
    pub(super) async fn watch_removed(&self) {
        let (mut marks, mut unneeded_token) = (0, None);
        loop {
            let office = self.host.in_shard(FIRST_SHARD, |node| Office::of(node)).await;
            let mut status = None;
            if let Ok(Some(Office { meta, .. })) = office {
                if let Some(claim) = self.unmarked_claim(&meta).filter(|_| marks < MARKS_MAX) {
                    marks += 1;
                    self.leave(&self.archive, claim, &meta, Leaving::Now).await;
                }

                status = self.trouble_with_removed(&meta, &mut unneeded_token).await.map(|error| {
                    let mut tracker = Tracker::new(self.host.now_ms());
                    tracker.role = Role::of(&meta, false);
                    tracker.failed(error);
                    tracker
                });
            }

            self.shared.lock().status = status;
            self.host.sleep(CHECK_MS).await;
        }
    }

    /// `unneeded_token` remembers the claim after which no record was cold any more.
    async fn trouble_with_removed(
        &self,
        meta: &MetadataState,
        unneeded_token: &mut Option<u64>,
    ) -> Option<ArchiveError> {
        let &ArchiveClaim { archive, token, is_replaced, is_demoted, .. } = meta.archive()?;
        if is_replaced {
            return Some(ArchiveError::Replaced("that was promoted".to_owned()));
        }
        if is_demoted {
            let text = "the cluster stays demoted, and refuses clients; add the section archive \
                        again, without demoted";
            return Some(ArchiveError::Unsuitable(text.to_owned()));
        }

        if let Err(error) = self.check_removal_is_shared(meta).await {
            return Some(error);
        }

        if *unneeded_token == Some(token) || self.cold_group(meta, 0).await.ok()?.is_none() {
            *unneeded_token = Some(token);
            return None;
        }

        let needed = "it is not in the settings, but old records are still read from it";
        let root = self.host.within(CHECK_MS, self.archive.root()).await;
        match root {
            Some(Ok(Some(root))) if root.id == archive => None,
            Some(Ok(_)) => Some(ArchiveError::Unsuitable(format!(
                "{needed}, and its objects are gone; bring them back, or give these records up with \
                 weir topic trim"
            ))),
            Some(Err(error)) => Some(ArchiveError::Bucket(format!("{needed}: {error}"))),
            None => Some(ArchiveError::Bucket(format!("{needed}, and it does not answer"))),
        }
    }
}
