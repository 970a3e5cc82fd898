//! An archive that the cluster has left, for another URL or for none. It gets a mark, because its
//! points fall behind and a fence there stops nobody. Any later point voids the mark.

use super::ownership::Newest;
use super::points::Office;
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

impl Archive {
    /// Refuses the newest point of an archive that its cluster has left.
    pub(super) async fn check_not_left(&self, newest: &Point) -> Result<(), ArchiveError> {
        if !self.has(&departure_key(newest)).await? {
            return Ok(());
        }

        let Point { cluster_id, number, .. } = newest;
        Err(ArchiveError::Refused(format!(
            "the cluster {cluster_id} has left the source, which lacks its later records and cannot \
             fence it; use its present archive, or stop it and promote {number}"
        )))
    }
}

impl Archiver {
    /// Marks the archive of the last claim, if the settings have another URL.
    pub(super) async fn leave_earlier_url(&self, meta: &MetadataState) {
        let earlier = meta.archive().filter(|claim| claim.url != self.settings.url);
        if let Some((claim, open)) = earlier.zip(self.opener.as_ref()) {
            self.leave(&open(&claim.url), meta).await;
        }
    }

    /// Returns false if the bucket has failed.
    async fn leave(&self, archive: &Archive, meta: &MetadataState) -> bool {
        let late = || Err(ArchiveError::Bucket("the bucket does not answer".to_owned()));
        let marked = self.host.within(MARK_MS, self.mark_left(archive, meta)).await;

        let Err(error) = marked.unwrap_or_else(late) else { return true };
        self.host.report(Event::Failed("mark the earlier archive as left", error));
        false
    }

    /// A cluster that refuses clients has no later records.
    async fn mark_left(&self, archive: &Archive, meta: &MetadataState) -> Result<(), ArchiveError> {
        if meta.refuses_clients() {
            return Ok(());
        }

        let newest = self.find_newest(archive, &Newest::default()).await?;
        let Some(last) = newest.point.as_deref().filter(|_| newest.is_own(meta)) else {
            return Ok(());
        };

        let mark = Root { id: last.archive, cluster_id: meta.cluster_id.clone() };
        archive.create(ObjectWriter::of(departure_key(last), &mark)).await.map(drop)
    }

    /// Gives the controller a status only while a removed archive is a cause of trouble. Never returns.
    pub(super) async fn watch_removed(&self) {
        let mut is_marked = false;
        loop {
            let office = self.host.in_shard(FIRST_SHARD, |node| Office::of(node)).await;
            let mut status = None;
            if let Ok(Some(Office { meta, .. })) = office {
                is_marked = is_marked || self.leave(&self.archive, &meta).await;
                status = self.trouble_with_removed(&meta).await.map(|error| {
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

    async fn trouble_with_removed(&self, meta: &MetadataState) -> Option<ArchiveError> {
        let &ArchiveClaim { archive, is_replaced, is_demoted, .. } = meta.archive()?;
        if is_replaced {
            return Some(ArchiveError::Replaced("that was promoted".to_owned()));
        }
        if is_demoted {
            let text = "the cluster stays demoted, and refuses clients; add the section archive \
                        again, without demoted";
            return Some(ArchiveError::Unsuitable(text.to_owned()));
        }

        // A cluster that needs nothing of the bucket makes no request.
        self.cold_group(meta, 0).await.ok()??;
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
