//! Questions to the controller, which alone has the brokers' reports of bytes and load, and the
//! status of the archive.

use super::{Answer, Question, Survey, unreadable};
use crate::balancing::{Balance, CancelRequest, MoveRequest};
use crate::error::{Error, ErrorKind};
use crate::runtime::clock;
use std::time::Duration;
use weir_core::features::{LEVEL_ARCHIVE, LEVEL_SAFEGUARDS};

/// Time for an answer, which may follow a commit of the metadata.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between two questions for the status of the archive.
const ARCHIVE_INTERVAL: Duration = Duration::from_secs(2);

fn no_controller() -> Error {
    Error::new(ErrorKind::NoController, "the metadata leader has changed or is silent; retry")
}

impl Survey {
    pub(crate) async fn balance(&self) -> Result<Balance, Error> {
        self.ask_controller(Question::Balance).await?.balance.ok_or_else(no_controller)
    }

    /// Begins a move, and returns the version of the metadata that contains it.
    pub(crate) async fn begin_move(&self, request: MoveRequest) -> Result<u64, Error> {
        self.ask_controller(Question::Move(request)).await?.version.ok_or_else(no_controller)
    }

    /// Cancels a move, and returns the version of the metadata that contains the cancellation.
    pub(crate) async fn cancel_move(&self, request: CancelRequest) -> Result<u64, Error> {
        self.ask_controller(Question::CancelMove(request)).await?.version.ok_or_else(no_controller)
    }

    /// Fetches the controller's status of the archive, if the cluster has or has had one.
    pub(crate) async fn follow_archive(self) {
        let view = &self.engine.view;
        let settings = &self.engine.settings;
        let can_answer =
            |id| view.metadata().broker(id).is_some_and(|b| b.supported_level() >= LEVEL_ARCHIVE);

        loop {
            let has_archive =
                settings.borrow().archive_url.is_some() || view.metadata().archive().is_some();
            if has_archive
                && let Some(id) =
                    view.controller().filter(|id| *id != view.broker && can_answer(*id))
                && let Ok(answer) = self.ask(id, Question::Archive).await
            {
                self.engine.archive.set_reported(id, answer.archive);
            }
            clock::pause(ARCHIVE_INTERVAL).await;
        }
    }

    /// Unlike [`Self::ask`], this passes refusals on.
    async fn ask_controller(&self, question: Question) -> Result<Answer, Error> {
        self.engine.await_controller().await?;
        let answer = tokio::time::timeout(CONTROLLER_TIMEOUT, self.call_controller(question));
        answer.await.map_err(|_| no_controller())?.map_err(|error| match error.kind {
            // The caller would look for the leader of a partition.
            ErrorKind::NotLeader | ErrorKind::LeaderUnreachable => no_controller(),
            _ => error,
        })
    }

    async fn call_controller(&self, question: Question) -> Result<Answer, Error> {
        let id = self.engine.view.controller().ok_or_else(no_controller)?;
        if id == self.engine.view.broker {
            return self.answer(question).await;
        }

        let meta = self.engine.view.metadata();
        let controller = meta.broker(id).ok_or_else(no_controller)?;
        if controller.supported_level() < LEVEL_SAFEGUARDS {
            let text = "the metadata leader has an older version; upgrade all brokers";
            return Err(Error::new(ErrorKind::FeatureNotEnabled, text));
        }

        let question = serde_json::to_vec(&question).map_err(unreadable)?;
        let answer = self.engine.remote.survey(controller, question.into()).await?;
        serde_json::from_slice(&answer).map_err(unreadable)
    }
}
