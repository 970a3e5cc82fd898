//! The identity of a broker on its disk.

use crate::data_dir::{self, CanReplace};
use prost::Message as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use weir_core::ids::{BrokerId, Incarnation};
use weir_core::machine::metadata::state::{Broker, MetadataState};
use weir_core::storage::{Store as _, StoreError};
use weir_peer::dial::{Target, hello};
use weir_peer::formation::{Formation, Identity};
use weir_peer::strays;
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

/// Refuses the volume of another member. `stored` is the metadata in the folder `data`.
pub(crate) fn check_name(
    own: &Formation,
    stored: &MetadataState,
    data: &Path,
) -> anyhow::Result<()> {
    let given = &own.me.name;
    let known = stored.broker(BrokerId(own.identity().broker_id));
    let Some(known) = known.filter(|known| known.name != *given) else { return Ok(()) };

    anyhow::ensure!(
        stored.broker_named(given).is_none(),
        "{} has the data of {}, and {given} is another broker of the cluster; give each broker \
         its own volume again, their data is intact",
        data.display(),
        known.name
    );
    tracing::warn!(
        name = known.name,
        given,
        "--name does not rename a broker; its cluster keeps the name"
    );
    Ok(())
}

/// Refuses to serve beside another part of the cluster that has accepted a loss without this one.
pub(crate) async fn check_history(
    own: &Formation,
    stored: &MetadataState,
    data: &Path,
) -> anyhow::Result<()> {
    let Some(rival) = strays::find_rival(own, stored).await else { return Ok(()) };
    anyhow::bail!(
        "{rival} serves this cluster, and it and this broker have each accepted a loss of data \
         without the other. Only one history can continue, and both are intact. To give up this \
         one, move {} away, and start again. To keep it, first stop the brokers of the other",
        data_dir::database(data).display()
    )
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
