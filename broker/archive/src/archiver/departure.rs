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
            self.leave(&open(&claim.url), claim, meta).await;
        }
    }

    /// A cluster that refuses clients has no later records, and needs no mark.
    fn unmarked_claim<'a>(&self, meta: &'a MetadataState) -> Option<&'a ArchiveClaim> {
        let marked = self.shared.lock().marked_token;
        meta.archive().filter(|claim| marked != Some(claim.token) && !meta.refuses_clients())
    }

    async fn leave(&self, archive: &Archive, claim: &ArchiveClaim, meta: &MetadataState) {
        let late = || Err(ArchiveError::Bucket("the bucket does not answer".to_owned()));
        let marked = self.host.within(MARK_MS, self.mark_left(archive, meta)).await;

        match marked.unwrap_or_else(late) {
            Ok(()) => self.shared.lock().marked_token = Some(claim.token),
            Err(error) => {
                self.host.report(Event::Failed("mark the earlier archive as left", error))
            }
        }
    }

    async fn mark_left(&self, archive: &Archive, meta: &MetadataState) -> Result<(), ArchiveError> {
        let newest = self.find_newest(archive, &Newest::default()).await?;
        if let Some(last) = newest.point.as_deref().filter(|_| newest.is_own(meta)) {
            archive.create(mark_after(last)).await?;
        }

        // That promotion may be long past, so it does not stop this cluster.
        if let Some(successor) = newest.successor(meta) {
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
                    self.leave(&self.archive, claim, &meta).await;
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
