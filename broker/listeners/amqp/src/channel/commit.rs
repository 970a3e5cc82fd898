//! The methods of the class `tx`. Publishes and acknowledgements are committed together. Rejections
//! and direct replies follow the commit.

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
        self.deliveries.put_back(settled);
        self.answer(false, TxRollbackOk {})
    }

    pub(super) async fn commit(&mut self, client: &mut Client) -> Result {
        let Open { staged, settled, returns } = self.end_transaction()?;
        staged.commit(client, None).await.map_err(|error| match error.kind {
            ErrorKind::BacklogFull => Exception { code: Code::PreconditionFailed, ..error.into() },
            _ => error.into(),
        })?;
        self.output.append(None, returns);
        self.end_deliveries(&settled, None);
        self.consumers.sync().await;
        self.answer(false, TxCommitOk {})
    }
}
