//! The identity of a broker on its disk.

use crate::data_dir::{self, CanReplace};
use prost::Message as _;
use std::path::PathBuf;
use std::sync::Arc;
use weir_core::ids::{BrokerId, Incarnation};
use weir_core::machine::metadata::state::Broker;
use weir_core::storage::{Store as _, StoreError};
use weir_peer::dial::{Target, hello};
use weir_peer::formation::{Formation, Identity};
use weir_store::keys::incarnations::{self, IDENTITY};
use weir_store::rocks::RocksStore;
use weir_tls::dial::Dialer;

/// Reads the identity of this broker from the store, and keeps it there.
pub(crate) fn open(
    me: Broker,
    peers: Vec<(String, String)>,
    expected: String,
    store: Arc<RocksStore>,
    dialer: Dialer,
) -> Result<Formation, StoreError> {
    let found = store.own(IDENTITY)?;
    let identity = found.map(|bytes| Identity::decode(&*bytes)).transpose();
    let identity = identity.map_err(|e| {
        let what = format!("the broker's identity is damaged: {e}");
        store.note_damage(&what);
        StoreError::Corrupt(what)
    })?;
    let save = move |identity: &Identity| store.put_own(IDENTITY, &identity.encode_to_vec());
    Ok(Formation::new(me, peers, expected, identity.unwrap_or_default(), Box::new(save), dialer))
}

/// Dates a store that has lost synced writes back to before its last start, so that it does not
/// vote. Incarnations rise only once a second, and the others would not notice a shorter loss.
pub(crate) fn mark_rolled_back(store: &RocksStore, broker: BrokerId) -> Result<(), StoreError> {
    let own = store.incarnations()?.into_iter().find(|(of, _)| *of == broker);
    let Some((_, own)) = own else { return Ok(()) };
    if own.next_mark() == own.next_start() {
        return Ok(()); // an interrupted start has dated it back already
    }

    // A round never lowers an incarnation.
    let incarnation = Incarnation((own.start() << 32).saturating_sub(1));
    store.put_own(&incarnations::key(broker), &incarnations::encode(broker, incarnation))?;
    store.sync()
}

/// Returns a function that asks the other members whether they can replace the data of the broker
/// called `name`.
pub(crate) fn others_can_replace(
    peers: Vec<(String, String)>,
    name: String,
    data: PathBuf,
    dialer: Dialer,
) -> CanReplace {
    let asked = Arc::new((peers, name, dialer));
    Arc::new(move || {
        let asked = asked.clone();
        let cluster_id = data_dir::cluster_id(&data);
        Box::pin(async move {
            let (peers, name, dialer) = &*asked;
            for (peer, address) in peers.iter().filter(|(n, _)| n != name && !cluster_id.is_empty())
            {
                if let Ok(hello) =
                    hello(dialer, Target::named(peer, address), name, &cluster_id).await
                    && hello.active
                    && hello.cluster_id == cluster_id
                    && hello.caller_is_replaceable
                {
                    return true;
                }
            }
            false
        })
    })
}
