//! The transactional ids under which a broker commits for the clients of queue protocols.

use parking_lot::Mutex;
use std::collections::HashMap;
use weir_engine::transactions::TransactionName;

/// Limit of the unused transactional ids of one namespace.
pub(crate) const IDLE_IDS_MAX: usize = 256;

pub(crate) struct Id {
    pub(crate) name: TransactionName,
    /// The epoch and the sequence number of its next transaction; `None` if it needs a new epoch.
    pub(crate) next: Option<(u64, u64)>,
}

/// The unused transactional ids of a broker, by namespace.
#[derive(Default)]
pub struct TransactionIds(pub(crate) Mutex<HashMap<String, Vec<Id>>>);
