//! Reacts to files of the store that somebody deletes while the broker runs. They still take
//! writes, which would end with the process.

use crate::{data_dir, scrub};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::spawn_blocking;
use weir_store::rocks::RocksStore;

const ROUND: Duration = Duration::from_secs(5);
/// Rounds between two searches for deleted tables, of which there may be thousands.
const ROUNDS_PER_TABLE_SEARCH: u64 = 12;

/// Saves what is still in memory, and has the rest repaired or reported, until the store is closed.
pub(crate) async fn watch(store: Weak<RocksStore>, data: PathBuf) {
    for round in 0.. {
        let (Some(store), data) = (store.upgrade(), data.clone()) else { return };
        let _ = spawn_blocking(move || check(&store, &data, round)).await;
        tokio::time::sleep(ROUND).await;
    }
}

/// Saves the writes of a log that was deleted since the last round.
pub(crate) async fn check_before_stop(store: Arc<RocksStore>) {
    let _ = spawn_blocking(move || save_log(&store)).await;
}

fn check(store: &RocksStore, data: &Path, round: u64) {
    let current = data_dir::database(data).join("CURRENT");
    let vital = match current.try_exists() {
        Ok(false) => Some(current),
        _ if round.is_multiple_of(ROUNDS_PER_TABLE_SEARCH) => store.deleted_table(),
        _ => None,
    };
    if let Some(file) = vital {
        store.note_damage(&format!("{} was deleted", file.display()));
    }

    save_log(store);

    if let Some(file) = store.abandon_deleted_payload_files().first() {
        tracing::error!(file = %file.display(), "a payload file was deleted; checking all logs");
        if let Err(error) = scrub::leave_request(data) {
            tracing::warn!(%error, "cannot request a scrub");
        }
    }
}

/// A failed flush would end all writes of a damaged store, which serves what it can.
fn save_log(store: &RocksStore) {
    if store.damage().is_some() {
        return;
    }

    match store.replace_deleted_log() {
        Ok(false) => {}
        Ok(true) => tracing::warn!(
            "the write-ahead log was deleted, and its writes are saved; exclude the store's .log files \
             from clean-ups"
        ),
        Err(error) => {
            tracing::error!(%error, "the write-ahead log was deleted, and its writes cannot be saved");
        }
    }
}
