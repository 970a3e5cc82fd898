//! Why the archive cannot be read or written.

use thiserror::Error;
use weir_core::archive::segments::Extent;

/// How Ceph, MinIO, other stores with the status 507, and file systems say that they have no space.
const FULL_TEXTS: [&str; 5] = [
    "QuotaExceeded",
    "XMinioStorageFull",
    "Insufficient Storage",
    "No space left on device",
    "Disk quota exceeded",
];

/// How stores and file systems refuse a key.
const DENIED_TEXTS: [&str; 3] = ["401 Unauthorized", "403 Forbidden", "Permission denied"];

/// How S3 and Azure refuse to read an object in an offline storage class.
const OFFLINE_TEXTS: [&str; 2] = ["InvalidObjectState", "BlobArchived"];

/// A failure to read or write the archive.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ArchiveError {
    /// A request to the bucket has failed.
    #[error("{0}")]
    Bucket(String),
    /// The store does not do what an archive needs.
    #[error("{0}")]
    Unsuitable(String),
    /// The archive belongs to another cluster.
    #[error("the archive belongs to the cluster {0}; choose another url, or become its standby")]
    InUse(String),
    /// A copy of this cluster has created this point.
    #[error(
        "another copy of this cluster has created point {0}, so this one uploads nothing; \
         stop one of them, and choose another url for this one if it remains"
    )]
    Fenced(u64),
    /// A standby has taken over from this cluster.
    #[error("the cluster {0} has replaced this one, which refuses clients; use that cluster")]
    Replaced(String),
    /// A standby cannot be promoted as its settings say.
    #[error("{0}")]
    Refused(String),
    /// An object is missing, or differs from what was written.
    #[error("the object {key} {what}")]
    Damaged {
        /// Its key within the archive.
        key: String,
        /// The rest of the sentence.
        what: String,
    },
    /// A newer version has written an object.
    #[error("{0}; use a newer version of Weir")]
    Unsupported(String),
    /// A broker could not do its part, for example because it has lost a leadership.
    #[error("{0}")]
    Interrupted(String),
}

impl ArchiveError {
    pub(crate) fn damaged(key: &str, what: impl std::fmt::Display) -> Self {
        Self::Damaged { key: key.to_owned(), what: format!("is damaged: {what}") }
    }

    pub(crate) fn missing(key: &str) -> Self {
        Self::Damaged { key: key.to_owned(), what: "is missing".to_owned() }
    }

    /// Names the records that damage affects.
    pub(crate) fn with_offsets(mut self, extent: &Extent) -> Self {
        if let Self::Damaged { what, .. } = &mut self {
            *what = format!("{what} (offsets {} to {})", extent.start, extent.end - 1);
        }
        self
    }

    /// Returns true if the store has refused an object for lack of space.
    pub(crate) fn is_full(&self) -> bool {
        matches!(self, Self::Bucket(text) if FULL_TEXTS.iter().any(|full| text.contains(full)))
    }

    /// Returns true if the store has answered, and refuses the credentials.
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self, Self::Bucket(text) if DENIED_TEXTS.iter().any(|denied| text.contains(denied)))
    }

    /// Returns true if an object must be restored from an offline storage class before it is read.
    pub fn is_offline(&self) -> bool {
        matches!(self, Self::Bucket(text) if OFFLINE_TEXTS.iter().any(|code| text.contains(code)))
    }

    /// Returns true if a retry cannot help, because an object is damaged or missing.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. })
    }
}
