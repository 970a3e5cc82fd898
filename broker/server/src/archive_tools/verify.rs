//! `weir archive verify`: reads all that a point needs.

use super::batches::Batches;
use super::{Fault, OpenPoint, PointSummary, concurrently, error_of, name_of};
use futures::FutureExt as _;
use serde::Serialize;
use weir_archive::ArchiveError;
use weir_core::ids::{METADATA_GROUP, RaftGroupId};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::state::MetadataState;

const ROOT_NAME: &str = "the archive's id";

/// The result of reading a point.
#[derive(Serialize)]
pub struct Verification {
    /// The point.
    #[serde(flatten)]
    pub point: PointSummary,
    /// Number of the segments that were read.
    pub segments: u64,
    /// Size of the batches that were read.
    pub bytes: u64,
    /// All that is wrong.
    pub faults: Vec<Fault>,
}

impl Verification {
    fn of(at: &OpenPoint) -> Self {
        Self { point: at.summary(), segments: 0, bytes: 0, faults: Vec::new() }
    }
}

/// Returns the fault that concerns only one object of `subject`, or else the error.
fn fault_of(error: anyhow::Error, subject: &str) -> anyhow::Result<Fault> {
    match error.downcast_ref::<ArchiveError>() {
        Some(refusal) if refusal.is_offline() => {
            let message = format!("an object is in an offline storage class: {refusal}");
            Ok(Fault { subject: subject.to_owned(), object: None, message })
        }
        _ => error.downcast(),
    }
}

/// Continues after a damaged or offline object, and fails if the bucket does.
pub async fn verify(at: OpenPoint) -> anyhow::Result<Verification> {
    at.note_exactness();
    let mut all = Verification::of(&at);
    if let Err(error) = at.archive.root().await {
        all.faults.push(fault_of(error_of(ROOT_NAME, error), ROOT_NAME)?);
    }

    let meta = match at.metadata().await {
        Ok(meta) => meta,
        Err(error) => {
            all.faults.push(fault_of(error, "the metadata")?);
            Metadata::from(MetadataState::default())
        }
    };

    let mut reads = Vec::new();
    for group in at.point.groups.keys().copied().map(RaftGroupId) {
        if group != METADATA_GROUP && !meta.is_deleted(group) {
            reads.push(verify_group(&at, group, name_of(&meta, group)).boxed());
        }
    }
    for verified in concurrently(reads).await? {
        all.segments += verified.segments;
        all.bytes += verified.bytes;
        all.faults.extend(verified.faults);
    }

    for group in at.point.unproven.iter().filter(|group| !at.point.groups.contains_key(group)) {
        at.notes.note(format!("the point lacks {}", name_of(&meta, RaftGroupId(*group))));
    }
    Ok(all)
}

async fn verify_group(
    at: &OpenPoint,
    group: RaftGroupId,
    name: String,
) -> anyhow::Result<Verification> {
    let mut verified = Verification::of(at);
    let partition = match at.group(group, &name).await {
        Ok(Some(recovered)) => Batches::of(at, group, &name, recovered),
        Ok(None) => None,
        Err(error) => {
            verified.faults.push(fault_of(error, &name)?);
            None
        }
    };
    let Some((_, mut batches)) = partition else { return Ok(verified) };

    while let Some(read) = batches.next().await.transpose() {
        match read {
            Ok(batch) => verified.bytes += batch.data.len() as u64,
            Err(error) => verified.faults.push(fault_of(error, &name)?),
        }
    }
    verified.segments = batches.segments_read;
    Ok(verified)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offline_object_is_a_fault_and_a_refused_key_is_not() {
        let fault =
            |text: &str| fault_of(error_of("t/0", ArchiveError::Bucket(text.into())), "t/0");

        for text in ["403 Forbidden: InvalidObjectState: Why.", "409 Conflict: BlobArchived: Why."]
        {
            assert!(
                fault(text).unwrap().to_string().starts_with("t/0: an object is in an offline")
            );
        }
        assert!(fault("403 Forbidden: AccessDenied: Why.").is_err());
    }
}
