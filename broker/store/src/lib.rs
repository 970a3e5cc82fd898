//! The core's storage trait over RocksDB ([`rocks`]) and over memory ([`mem`]). [`keys`] documents
//! every key and value.

#[cfg(feature = "rocksdb")]
pub mod blobs;
#[cfg(feature = "rocksdb")]
mod direct;
pub mod keys;
pub mod mem;
#[cfg(feature = "rocksdb")]
pub mod open_files;
#[cfg(feature = "rocksdb")]
mod payloads;
#[cfg(feature = "rocksdb")]
pub mod processor;
#[cfg(feature = "rocksdb")]
mod removal;
#[cfg(feature = "rocksdb")]
pub mod rocks;
#[cfg(feature = "rocksdb")]
pub mod space;
#[cfg(feature = "rocksdb")]
pub mod synced;
#[cfg(feature = "rocksdb")]
pub mod torn;
