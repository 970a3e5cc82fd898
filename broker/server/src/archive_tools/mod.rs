//! Reads an archive for `weir archive` and `weir restore --archive`. It needs no cluster.

mod backup;
mod batches;
mod describe;
mod points;
mod snapshot;
mod verify;

pub use backup::PointBackup;
pub use describe::{Description, describe};
pub use points::{OpenPoint, PointSummary, Points};
pub use snapshot::PartitionStatus;
pub use verify::{Verification, verify};

use crate::export::log::GROUPS_AT_ONCE;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;
use weir_archive::ArchiveError;
use weir_core::ids::{METADATA_GROUP, RaftGroupId};
use weir_core::machine::metadata::index::Metadata;

/// A damaged or missing object, or a gap in the offsets of a partition.
#[derive(Debug, Serialize, thiserror::Error)]
#[error("{subject}: {message}")]
pub struct Fault {
    /// What needs the object, such as `default/orders/0`.
    subject: String,
    /// Key of the object; `None` for a gap, or if only the message names it.
    object: Option<String>,
    message: String,
}

/// Makes a [`Fault`] of damage. Other errors say nothing about the archive's contents.
fn error_of(subject: &str, error: ArchiveError) -> anyhow::Error {
    let ArchiveError::Damaged { key, .. } = &error else { return error.into() };
    let object = Some(key.clone());
    Fault { subject: subject.to_owned(), object, message: error.to_string() }.into()
}

/// Names a Raft group for the user.
fn name_of(meta: &Metadata, group: RaftGroupId) -> String {
    if group == METADATA_GROUP {
        return "the metadata".to_owned();
    }
    if let Some(number) = meta.coordinators().position(|id| id == group) {
        return format!("coordinator {number} of groups and transactions");
    }
    let Some(topic) = meta.topic_of(group) else { return format!("Raft group {group}") };

    let partition = topic.groups.iter().take_while(|id| **id != group.0).count();
    match &*topic.spec.schedule_for {
        "" => format!("{}/{partition}", topic.name),
        target => format!("scheduled messages of {target}/{partition}"),
    }
}

/// Returns the results of reads in their order, or the first error.
fn concurrently<'a, T: Send + 'a>(
    reads: Vec<BoxFuture<'a, anyhow::Result<T>>>,
) -> BoxFuture<'a, anyhow::Result<Vec<T>>> {
    Box::pin(stream::iter(reads).buffered(GROUPS_AT_ONCE).try_collect())
}
