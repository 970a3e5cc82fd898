//! What an archive needs of a bucket.

use bytes::Bytes;
use futures::future::BoxFuture;
use std::ops::Range;

/// A folder of objects that are never overwritten. Keys are relative to it, and an error is a
/// sentence for the user. A request that has failed may still take effect.
pub trait Objects: Send + Sync {
    /// Creates an object. Returns false if the key has another content.
    fn create<'a>(&'a self, key: &'a str, parts: Vec<Bytes>)
    -> BoxFuture<'a, Result<bool, String>>;

    /// Returns an object, or as much of a range as it has; `None` if it is missing.
    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'a, Result<Option<Bytes>, String>>;

    /// Returns the keys and sizes of all objects below a folder, sorted by key.
    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>, String>>;

    /// As [`Self::list`], but it may leave out the keys up to `after`.
    fn list_after<'a>(
        &'a self,
        folder: &'a str,
        _after: &'a str,
    ) -> BoxFuture<'a, Result<Vec<(String, u64)>, String>> {
        self.list(folder)
    }

    /// Deletes an object, if it exists.
    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), String>>;
}
