//! Collects what only single brokers know: the counts of the queues that they lead, their
//! connections, and the controller's view of the balance and the archive. Nothing here is
//! authorized; listeners use the facade, for example a [`Catalog`](crate::Catalog).

mod connections;
mod controller;
mod counts;
mod rates;

pub use connections::OpenConnection;
pub use counts::QueueCounts;
pub use rates::Flow;

use crate::auth::authenticate::Authenticator;
use crate::balancing::{Balance, CancelRequest, MoveRequest};
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use crate::runtime::archive::ArchiveStatus;
use bytes::Bytes;
use connections::ConnectionFilter;
use counts::Place;
use parking_lot::Mutex;
use rates::Meter;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use weir_core::ids::BrokerId;

/// Time for which a broker may answer. KEDA gives up after 3 s.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Brokers of different versions exchange this and [`Answer`] as JSON, so keep their names.
#[derive(Serialize, Deserialize)]
enum Question {
    Counts(Vec<Place>),
    Connections(ConnectionFilter),
    Balance,
    Move(MoveRequest),
    CancelMove(CancelRequest),
    Archive,
}

#[derive(Default, Serialize, Deserialize)]
struct Answer {
    /// For each place of the question; `None` if the broker does not lead it.
    counts: Vec<Option<QueueCounts>>,
    connections: Vec<OpenConnection>,
    /// Number of the connections that match, also beyond the page.
    connection_count: usize,
    balance: Option<Balance>,
    /// Version of the metadata that contains a move.
    version: Option<u64>,
    archive: Option<ArchiveStatus>,
}

/// Asks brokers, and answers them. Clones share all state.
#[derive(Clone)]
pub struct Survey {
    engine: Engine,
    authenticator: Arc<Authenticator>,
    meters: Arc<Mutex<HashMap<Place, Meter>>>,
}

fn unreadable(error: serde_json::Error) -> Error {
    Error::new(ErrorKind::Invalid, format!("cannot read the survey of another broker: {error}"))
}

impl Survey {
    pub(crate) fn new(engine: Engine, authenticator: Arc<Authenticator>) -> Self {
        Self { engine, authenticator, meters: Arc::default() }
    }

    /// Answers the encoded question of another broker.
    pub async fn serve_peer(&self, question: Bytes) -> Result<Bytes, Error> {
        let answer = self.answer(serde_json::from_slice(&question).map_err(unreadable)?).await?;
        Ok(serde_json::to_vec(&answer).map_err(unreadable)?.into())
    }

    async fn answer(&self, question: Question) -> Result<Answer, Error> {
        Ok(match question {
            Question::Counts(places) => {
                Answer { counts: self.count_here(places).await?, ..Answer::default() }
            }
            Question::Connections(filter) => self.connections_here(&filter),
            Question::Archive => {
                Answer { archive: self.engine.own_archive_status(), ..Answer::default() }
            }
            Question::Balance => {
                Answer { balance: Some(self.engine.balance_here().await?), ..Answer::default() }
            }
            Question::CancelMove(request) => Answer {
                version: Some(self.engine.cancel_here(request).await?),
                ..Answer::default()
            },
            Question::Move(request) => {
                Answer { version: Some(self.engine.move_here(request).await?), ..Answer::default() }
            }
        })
    }

    async fn ask(&self, id: BrokerId, question: Question) -> Result<Answer, Error> {
        if id == self.engine.view.broker {
            return self.answer(question).await;
        }

        let silent =
            || Error::new(ErrorKind::NoAnswer, format!("broker {} does not answer; retry", id.0));
        let meta = self.engine.view.metadata();
        let question = serde_json::to_vec(&question).map_err(unreadable)?;
        let call = self.engine.remote.survey(meta.broker(id).ok_or_else(silent)?, question.into());
        match tokio::time::timeout(ANSWER_TIMEOUT, call).await {
            Ok(Ok(answer)) => serde_json::from_slice(&answer).map_err(unreadable),
            _ => Err(silent()),
        }
    }
}
