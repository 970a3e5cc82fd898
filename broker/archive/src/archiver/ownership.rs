//! The controller's proof that an archive is its cluster's. Ids tell other clusters apart, and
//! tokens tell copies of one cluster apart.

use super::{Archiver, Event};
use crate::format::{ObjectWriter, POINTS, Point, ROOT, Root, point_key};
use crate::{Archive, ArchiveError};
use std::sync::Arc;
use weir_core::machine::metadata::command::{ClaimArchive, CommandKind};
use weir_core::machine::metadata::state::{ArchiveClaim, MetadataState};

/// Limit of the points that are read one after the other, instead of listing them.
const STEPS_MAX: u64 = 8;
/// Intervals without a new point after which no other copy of the cluster seems to run.
const QUIET_INTERVALS: u64 = 6;

/// The newest objects in the folder of the points.
#[derive(Default)]
pub(super) struct Newest {
    /// The highest number; 0 without points.
    pub(super) number: u64,
    /// The newest point that is not damaged.
    pub(super) point: Option<Arc<Point>>,
}

impl From<Arc<Point>> for Newest {
    fn from(point: Arc<Point>) -> Self {
        Self { number: point.number, point: Some(point) }
    }
}

impl Newest {
    /// Returns the id of a promoted cluster that has taken the archive from this one.
    pub(super) fn successor(&self, meta: &MetadataState) -> Option<&str> {
        self.point.as_deref().map(Point::owner).filter(|owner| *owner != meta.cluster_id)
    }

    /// Refuses the points of a cluster that does not descend from this one, and so has not replaced it.
    pub(super) fn check_descent(&self, meta: &MetadataState) -> Result<(), ArchiveError> {
        let is_other = |point: &&Point| point.cluster_id != meta.cluster_id;
        let Some(point) = self.point.as_deref().filter(is_other) else { return Ok(()) };
        let Some(claim) = meta.claim_to(point.archive) else {
            return Err(ArchiveError::InUse(point.owner().to_owned()));
        };

        let is_earlier = meta.recovery.is_some_and(|first| point.number < first.point);
        if is_earlier && point.generation() <= claim.generation {
            return Err(ArchiveError::Unsuitable(format!(
                "this url has only points from before the promotion; bring the later ones back, or \
                 give them up by deleting all objects below {POINTS}/"
            )));
        }
        Ok(())
    }

    /// Returns false if a successor or a copy of the cluster has created the newest point.
    pub(super) fn is_own(&self, meta: &MetadataState) -> bool {
        let Some(point) = &self.point else { return true };
        if self.successor(meta).is_some() {
            return false;
        }

        let Some(claim) = meta.claim_to(point.archive) else { return false };
        match claim.number.checked_sub(self.number) {
            Some(0) if point.number == self.number => point.token == claim.token,
            Some(1) if point.number == self.number => point.token == claim.previous_token,
            // No claim passes the point of another cluster, so someone has removed later points.
            Some(_) => true,
            None => false,
        }
    }

    /// Returns true if this cluster has accepted a loss since, which may have taken its last claims.
    fn precedes_loss(&self, meta: &MetadataState) -> bool {
        let is_earlier = |point: &Point| point.losses < meta.losses.len() as u64;
        self.successor(meta).is_none() && self.point.as_deref().is_some_and(is_earlier)
    }
}

impl Archive {
    /// Returns true if no point after `number` was swept. Points are swept in order, except the
    /// first ones of the generations that `point` lists.
    async fn is_unswept_after(&self, point: &Point, number: u64) -> Result<bool, ArchiveError> {
        Ok(!point.generations.contains(&number) && self.has(&point_key(number)).await?)
    }

    /// Takes a new point back if the URL has led to another archive since its root was read. The
    /// cluster there could not continue after it.
    pub(super) async fn withdraw_if_foreign(&self, point: &Point) -> Result<(), ArchiveError> {
        let Some(root) = self.root().await?.filter(|root| root.id != point.archive) else {
            return Ok(());
        };

        if self.find_point(point.number).await?.is_some_and(|found| found.token == point.token) {
            self.objects.delete(&point_key(point.number)).await.map_err(ArchiveError::Bucket)?;
        }
        Err(ArchiveError::InUse(root.cluster_id))
    }

    /// Fails if a point could be created only because its number was swept while this process was
    /// suspended.
    pub(super) async fn confirm_creation(&self, point: &Point) -> Result<(), ArchiveError> {
        if self.is_unswept_after(point, point.number - 1).await? {
            return Ok(());
        }

        match self.point_numbers().await?.last() {
            Some(newest) if *newest > point.number => {
                Err(ArchiveError::Interrupted(format!("another broker has created point {newest}")))
            }
            _ => Ok(()),
        }
    }
}

impl Archiver {
    /// A replaced cluster stays so, whatever becomes of its bucket. Only another URL lets it serve again,
    /// unless it is meant to become a standby.
    pub(super) async fn check_not_replaced(
        &self,
        meta: &MetadataState,
    ) -> Result<(), ArchiveError> {
        let may_serve =
            |claim: &ArchiveClaim| claim.url != self.settings.url && self.standby.is_none();
        if meta.archive().is_none_or(|claim| !claim.is_replaced || may_serve(claim)) {
            return Ok(());
        }

        let newest = self.find_newest(&self.archive, &Newest::default()).await?;
        let successor = newest.successor(meta).unwrap_or("that was promoted");
        Err(ArchiveError::Replaced(successor.to_owned()))
    }

    /// Returns the id of the archive. It creates one in a folder that has none.
    pub(super) async fn own_archive(&self, meta: &MetadataState) -> Result<u64, ArchiveError> {
        let found = self.archive.root().await?;
        let is_foreign =
            |root: &&Root| root.cluster_id != meta.cluster_id && meta.claim_to(root.id).is_none();
        if let Some(root) = found.as_ref().filter(is_foreign) {
            let newest = self.find_newest(&self.archive, &Newest::default()).await?.point;
            let owner = newest.as_deref().map_or(root.cluster_id.as_str(), Point::owner);
            return Err(ArchiveError::InUse(owner.to_owned()));
        }
        if found.is_none() {
            let newest = self.find_newest(&self.archive, &Newest::default()).await?;
            newest.check_descent(meta)?;
            self.check_gap_is_shared(meta, newest.number).await?;
        }
        let kept = self.needed_archive(meta, found.as_ref()).await?;

        let id = match found {
            Some(root) => root.id,
            None => {
                self.probe().await?;
                let root = Root {
                    id: kept.unwrap_or_else(|| self.host.random().max(1)),
                    cluster_id: meta.cluster_id.clone(),
                };
                if !self.archive.create(ObjectWriter::of(ROOT.to_owned(), &root)).await? {
                    return Err(ArchiveError::Interrupted(
                        "another broker has begun it".to_owned(),
                    ));
                }
                root.id
            }
        };
        self.shared.lock().seen_archive = id;
        Ok(id)
    }

    /// Refuses a store that overwrites objects. One with a retention policy deletes the probe only
    /// at a sweep.
    pub(super) async fn probe(&self) -> Result<(), ArchiveError> {
        if self.shared.lock().is_probed {
            return Ok(());
        }

        let key = format!("probes/{:016x}", self.host.random());
        let probe = |id| ObjectWriter::of(key.clone(), &Root { id, ..Default::default() });
        let is_exclusive =
            self.archive.create(probe(1)).await? && !self.archive.create(probe(2)).await?;
        let is_deleted = self.archive.objects.delete(&key).await.is_ok();
        self.shared.lock().kept_probe = (!is_deleted).then_some(key);
        if !is_exclusive {
            let text = "the store overwrites an object that it should only create; use one that \
                        honours If-None-Match";
            return Err(ArchiveError::Unsuitable(text.to_owned()));
        }

        self.shared.lock().is_probed = true;
        Ok(())
    }

    /// Looks for the successors of a `known` point, or else lists the points.
    pub(super) async fn find_newest(
        &self,
        archive: &Archive,
        known: &Newest,
    ) -> Result<Newest, ArchiveError> {
        let mut newest = Newest { number: known.number, point: known.point.clone() };
        for _ in (0..STEPS_MAX).filter(|_| known.point.is_some()) {
            match archive.find_point(newest.number + 1).await {
                Ok(Some(next)) => newest = Arc::new(next).into(),
                Ok(None) => match &newest.point {
                    Some(point) if archive.is_unswept_after(point, newest.number).await? => {
                        return Ok(newest);
                    }
                    _ => break,
                },
                Err(error) if error.is_damage() => break,
                Err(error) => return Err(error),
            }
        }

        let numbers = archive.point_numbers().await?;
        let number = numbers.last().copied().unwrap_or(0);

        for earlier in numbers.into_iter().rev() {
            match archive.point(earlier).await {
                Ok(point) => return Ok(Newest { number, point: Some(point.into()) }),
                Err(error) if error.is_damage() => {
                    self.host.report(Event::Failed("continue the newest point", error));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Newest { number, point: None })
    }

    /// Fails while points still appear. The loss may have been accepted on copies of the volumes,
    /// and sweeps would then delete the segments of the original.
    fn resumes_after_loss(
        &self,
        meta: &MetadataState,
        newest: &Newest,
    ) -> Result<bool, ArchiveError> {
        if !newest.precedes_loss(meta) {
            return Ok(false);
        }

        let now_ms = self.host.now_ms();
        let mut shared = self.shared.lock();
        shared.watched.take_if(|(number, _)| *number != newest.number);
        let (_, since_ms) = *shared.watched.get_or_insert((newest.number, now_ms));

        if now_ms.saturating_sub(since_ms) >= QUIET_INTERVALS * self.settings.interval_ms {
            return Ok(true);
        }
        Err(ArchiveError::Interrupted(format!(
            "after the accepted loss, points continue once no other copy of this cluster has \
             created one for {QUIET_INTERVALS} intervals"
        )))
    }

    /// Records the number and the token of the next point. `meta` must be older than `newest`, so
    /// that a deposed controller fails here, and does not mistake its successor for a copy.
    pub(super) async fn claim_next(
        &self,
        archive: u64,
        meta: &MetadataState,
        newest: &Newest,
    ) -> Result<ArchiveClaim, ArchiveError> {
        let expected = meta.claim_to(archive).cloned();
        let known = expected.clone().unwrap_or_default();
        let is_fenced = !newest.is_own(meta) && !self.resumes_after_loss(meta, newest)?;

        let url = self.settings.url.clone();
        let generation = newest.point.as_ref().map_or(1, |point| point.generation());
        let successor = newest.successor(meta);
        let is_replaced = successor.is_some();
        // To serve again, it must have won a point that no standby can promote as the final one.
        let has_resumed = !is_fenced
            && known.number == newest.number
            && newest.point.as_ref().is_some_and(|point| !point.is_final);
        let is_demoted = self.is_demoted || known.is_demoted && !has_resumed;

        let mut claim =
            ArchiveClaim { archive, url, generation, is_fenced, is_replaced, is_demoted, ..known };
        if !is_fenced && claim.number <= newest.number {
            claim.number = newest.number + 1;
            claim.token = self.host.random();
            claim.previous_token = newest.point.as_ref().map_or(0, |point| point.token);
        }

        let change = ClaimArchive { claim: claim.clone(), expected };
        let command = CommandKind::ClaimArchive(change.into());
        self.host.propose(command.into()).await.map_err(ArchiveError::Interrupted)?;
        match successor {
            Some(successor) => Err(ArchiveError::Replaced(successor.to_owned())),
            None if is_fenced => Err(ArchiveError::Fenced(newest.number)),
            None => Ok(claim),
        }
    }
}
