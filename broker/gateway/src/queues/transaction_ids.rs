//! The transactional ids under which a broker commits for the clients of queue protocols.

use parking_lot::Mutex;
use std::collections::HashMap;
use weir_engine::transactions::TransactionName;

/// Limit of the unused transactional ids of one namespace.
pub(super) const IDLE_IDS_MAX: usize = 256;

pub(super) struct Id {
    pub(super) name: TransactionName,
    /// The epoch and the sequence number of its next transaction; `None` if it needs a new epoch.
    pub(super) next: Option<(u64, u64)>,
}

/// The unused transactional ids of a broker, by namespace.
#[derive(Default)]
pub struct TransactionIds(pub(super) Mutex<HashMap<String, Vec<Id>>>);
