//! Finds out whether all brokers reach the same store. One with a wrong endpoint or an unmounted
//! folder finds an empty store or an older copy at the same URL, as if the bucket had lost objects.

use super::Archiver;
use super::messages::{QuestionKind, ReplyKind};
use crate::ArchiveError;
use crate::format::point_key;
use futures::future::join_all;
use weir_core::ids::BrokerId;
use weir_core::machine::metadata::state::MetadataState;

/// Time for the answer of a broker, which asks its store.
const ANSWER_MS: u64 = 5_000;

/// What a person must do if the stores differ.
pub(super) const SAME_STORE: &str =
    "give all brokers the same endpoint and credentials, or one folder that they share";

impl Archiver {
    /// Returns true if this broker finds the `claimed` point or the one before it. The last claim may
    /// have no point.
    pub(super) async fn has_recent_point(&self, claimed: u64) -> Result<bool, ArchiveError> {
        for number in [claimed.saturating_sub(1), claimed].into_iter().filter(|at| *at > 0) {
            if self.archive.has(&point_key(number)).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// If the points end early, at the number `newest`, fails unless the other brokers miss the later
    /// ones, too. Otherwise records would leave the disks for a store that only this broker reaches.
    pub(super) async fn check_gap_is_shared(
        &self,
        meta: &MetadataState,
        newest: u64,
    ) -> Result<(), ArchiveError> {
        let claim = meta.archive().filter(|claim| claim.url == self.settings.url);
        let Some(claimed) = claim.map(|claim| claim.number).filter(|at| newest + 1 < *at) else {
            return Ok(());
        };

        let answers = self.ask_for_point(meta, claimed).await;
        if let Some((name, _)) = answers.iter().find(|(_, has_point)| *has_point) {
            let own = self.own_name(meta);
            return Err(ArchiveError::Unsuitable(format!(
                "{own} lacks the last points, and {name} finds them, so they reach different stores; \
                 {SAME_STORE}"
            )));
        }
        if answers.is_empty() && meta.running_brokers().count() > 1 {
            let text = "the bucket lacks the last points; waiting for another broker of this \
                        version to confirm that";
            return Err(ArchiveError::Interrupted(text.to_owned()));
        }
        Ok(())
    }

    /// For a controller without an archive, fails if another broker has one.
    pub(super) async fn check_removal_is_shared(
        &self,
        meta: &MetadataState,
    ) -> Result<(), ArchiveError> {
        let Some((name, _)) = self.ask_for_point(meta, 0).await.pop() else { return Ok(()) };
        Err(ArchiveError::Unsuitable(format!(
            "no point is created, because the controller {} has no archive in its settings, unlike \
             {name}; give all brokers the same section",
            self.own_name(meta)
        )))
    }

    /// Returns the names and answers of the other brokers that have an archive and answer in time.
    async fn ask_for_point<'a>(
        &self,
        meta: &'a MetadataState,
        claimed: u64,
    ) -> Vec<(&'a str, bool)> {
        let others = meta.running_brokers().filter(|at| BrokerId(at.id) != self.host.broker());
        let answers = others.map(|broker| async move {
            let reply = self.ask(BrokerId(broker.id), QuestionKind::FindPoint(claimed));
            match self.host.within(ANSWER_MS, reply).await {
                Some(Ok(ReplyKind::Present(has_point))) => Some((broker.name.as_str(), has_point)),
                _ => None,
            }
        });
        join_all(answers).await.into_iter().flatten().collect()
    }

    fn own_name<'a>(&self, meta: &'a MetadataState) -> &'a str {
        meta.broker(self.host.broker()).map_or("this broker", |own| &own.name)
    }
}
