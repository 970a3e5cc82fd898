//! Decides whether a transactional batch repeats a stored one whose bytes differ.

use crate::error::Error;
use crate::memory::unpack::Unpacker;
use crate::memory::{CallerKey, Pool};
use crate::runtime::view::PartitionReader;
use tokio::sync::Mutex;
use weir_core::effects::{Mismatch, Refusal};
use weir_records::HeaderRule;

/// Compares the batches of one connection. It reads and decompresses one at a time, so that the
/// checks of other publishers wait for no more than that. The others wait in the memory of their
/// requests.
pub(crate) struct Comparer {
    unpacker: Unpacker,
    /// for the two batches that are compared, within the share of `caller`
    memory: Pool,
    caller: CallerKey,
    turn: Mutex<()>,
}

impl Comparer {
    pub(crate) fn new(unpacker: Unpacker, memory: Pool, caller: CallerKey) -> Self {
        Self { unpacker, memory, caller, turn: Mutex::default() }
    }

    /// Refuses a batch unless its records repeat those of the stored one.
    pub(super) async fn check(
        &self,
        log: PartitionReader,
        mismatch: Mismatch,
    ) -> Result<(), Error> {
        let Mismatch { sent, base_offset, may_be_late, refusal, .. } = mismatch;
        let headers = if may_be_late { HeaderRule::Copies } else { HeaderRule::Any };
        let _turn = self.turn.lock().await;

        let mut read = log.uncommitted().read(base_offset, 0).await?.into_iter();
        let stored =
            read.find(|batch| batch.base_offset == base_offset).ok_or(Refusal::Overloaded)?;
        let _memory = self.memory.take_for(self.caller.clone(), sent.len() + stored.data.len())?;

        match self.unpacker.is_repetition(sent, stored.data, headers).await {
            true => Ok(()),
            false => Err(refusal.into()),
        }
    }
}
