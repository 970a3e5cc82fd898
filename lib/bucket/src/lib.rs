//! The client of S3, Google Cloud Storage and Azure Blob Storage.
//!
//! A [`Client`] holds the settings, and opens the [`Bucket`] of an [`ObjectUrl`] or the [`Folder`]
//! of a [`Url`], which may be local. All requests share one rule for retries, and fail with a
//! [`Failure`] that has a kind and shows no credentials.

mod bucket;
mod download;
mod failure;
mod folder;
mod retry;
mod settings;
mod upload;
mod url;

pub use bucket::{Bucket, Client};
pub use download::Download;
pub use failure::{Failure, FailureKind};
pub use folder::Folder;
pub use upload::{OBJECT_BYTES_MAX, Upload};
pub use url::{Cloud, ObjectUrl, Url, UrlError, without_credentials};
