//! The methods of the class `tx`. Publishes and acknowledgements are committed together. Rejections
//! and direct replies follow the commit.

use super::deliveries::{Unsettled, Verdict};

use super::state::Channel;
use super::transaction::Open;
use crate::client::Client;
use crate::codec::methods::{TxCommitOk, TxRollbackOk, TxSelectOk};
use crate::errors::{Code, Exception, Result, refuse};
use weir_engine::error::ErrorKind;

impl Channel {
    pub(super) fn select_transactions(&mut self) -> Result {
        if self.confirms.is_selected() {
            return refuse("cannot switch from confirm to tx mode");
        }
        self.transaction.get_or_insert_default();
        self.answer(false, TxSelectOk {})
    }

    fn end_transaction(&mut self) -> Result<Open> {
        self.transaction
            .as_mut()
            .map_or_else(|| refuse("channel is not transactional"), |open| Ok(std::mem::take(open)))
    }

    /// The deliveries remain unsettled.
    pub(super) fn roll_back(&mut self) -> Result {
        let settled = self.end_transaction()?.settled;
        self.deliveries.put_back(settled.into_iter().flat_map(|(taken, _)| taken));
        self.answer(false, TxRollbackOk {})
    }

    pub(super) async fn commit(&mut self, client: &Client) -> Result {
        let Open { mut staged, settled } = self.end_transaction()?;
        let acknowledged = settled.iter().filter(|(_, verdict)| *verdict == Verdict::Ack);
        let mut acknowledged =
            Vec::from_iter(acknowledged.flat_map(|(taken, _)| taken).map(|(_, one)| one));
        acknowledged.sort_by_key(|one| one.id.offset);
        for Unsettled { source, id } in acknowledged {
            staged.acknowledge(&source.subscription, *id);
        }
        staged.commit(client).await.map_err(|error| match error.kind {
            ErrorKind::BacklogFull => Exception { code: Code::PreconditionFailed, ..error.into() },
            _ => error.into(),
        })?;
        for (taken, verdict) in settled {
            self.end_deliveries(&taken, Some(verdict).filter(|verdict| *verdict != Verdict::Ack));
        }
        self.consumers.sync().await;
        self.answer(false, TxCommitOk {})
    }
}
