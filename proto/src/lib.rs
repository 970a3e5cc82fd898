//! The API of Weir: the protobuf package `weir.v1`, and limits that clients and
//! brokers share. `make generate` generates `v1` from the files in `proto/weir/v1`, and the result
//! is committed.

#[allow(clippy::all, missing_docs, unreachable_pub)]
#[rustfmt::skip]
#[path = "gen/weir.v1.rs"]
pub mod v1;
#[allow(clippy::all)]
#[rustfmt::skip]
#[path = "gen/numbers.rs"]
mod numbers;

pub mod digests;
pub mod inproc;
pub mod limits;
pub mod log_filter;
pub mod pages;
pub mod policy;
pub mod queues;
mod records;
mod secrets;

pub use weir_pattern::{is_pattern, syntax as names};
pub use weir_records::now_ms;

/// Numbers of the feature levels that callers compare with `feature_level` in the metadata. The
/// core defines them, and `weir-rpc` does not compile if one differs.
pub mod levels {
    /// Brokers store policies, users, issuers and revocations.
    pub const SECURITY: u32 = 3;
    /// Brokers restore backups.
    pub const RESTORE: u32 = 7;
    /// Brokers serve further protocols, and know the settings that came with them.
    pub const REACH: u32 = 4;
    /// Brokers serve Kafka's protocol and coordinate consumer groups.
    pub const KAFKA: u32 = 5;
    /// Coordinators assign the partitions of consumer groups themselves (KIP-848).
    pub const ASSIGNORS: u32 = 6;
    /// Subscriptions can be paused.
    pub const PAUSE: u32 = 7;
    /// Brokers coordinate transactions.
    pub const TRANSACTIONS: u32 = 9;
    /// Brokers have queues, exchanges and memory topics.
    pub const QUEUES: u32 = 10;
    /// All brokers have at least version 0.3.0.
    pub const SAFEGUARDS: u32 = 11;
    /// Brokers keep an archive, and topics have local limits.
    pub const ARCHIVE: u32 = 11;
}

/// Metadata of a publish stream whose client accepts acknowledgements without an outcome. They
/// report that a batch waits for a quota.
pub const REPORT_THROTTLING: &str = "weir-report-throttling";

/// Metadata of a call that only a leader serves, with the id of that broker. Another broker passes
/// the call on to it.
pub const RELAY_TO: &str = "weir-relay-to";
/// Metadata with the name that a client gives itself.
pub const CLIENT_NAME: &str = "weir-client";
/// Metadata of a read by offset, with the zone of the client. It allows a follower to answer.
pub const ZONE: &str = "weir-zone";

/// Brokers deny a call that they do not know, and only this text tells it from a missing grant.
pub const UNKNOWN_METHOD: &str = "this port does not have the method";

/// Returns the names of the brokers whose volumes were rolled back to older copies. The id replaces
/// the name of an unknown broker.
pub fn rolled_back(metadata: &v1::GetMetadataResponse) -> Vec<String> {
    let named = |id: &u64| {
        metadata
            .brokers
            .iter()
            .find(|b| b.id == *id)
            .map_or_else(|| id.to_string(), |b| b.name.clone())
    };
    metadata.rolled_back_brokers.iter().map(named).collect()
}

/// Returns the brokers that have joined and whose data are not lost.
pub fn running(metadata: &v1::GetMetadataResponse) -> impl Iterator<Item = &v1::Broker> {
    metadata.brokers.iter().filter(|b| matches!(b.phase.as_str(), "active" | "draining"))
}

/// Returns true if a group with these voters stops when some brokers fail. Fewer than three voters
/// survive no failure anywhere, as their topic has asked, so such a group does not count.
pub fn loses_majority(voters: &[u64], fails: impl Fn(u64) -> bool) -> bool {
    voters.len() >= 3 && 2 * voters.iter().filter(|broker| fails(**broker)).count() >= voters.len()
}

/// Returns the highest feature level that all running brokers support.
pub fn common_feature_level(metadata: &v1::GetMetadataResponse) -> u32 {
    let levels = running(metadata).map(|b| b.feature_level_max);
    levels.min().unwrap_or(0).max(metadata.feature_level)
}

/// Returns the controller if it has the service `Balancing`, and the caller may use that. Only
/// administrators see admin addresses.
pub fn balancing_controller(metadata: &v1::GetMetadataResponse) -> Option<&v1::Broker> {
    let controller = metadata.brokers.iter().find(|broker| broker.id == metadata.controller)?;
    let has_service = controller.feature_level_max >= levels::SAFEGUARDS;
    (has_service && !controller.admin_address.is_empty()).then_some(controller)
}

/// The API as an encoded `FileDescriptorSet`, for the gRPC reflection service.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("gen/descriptor.bin");

/// HTTP/2 stream window of clients in bytes. With the default window, a stream reaches a tenth of
/// the possible throughput.
pub const STREAM_WINDOW_BYTES: u32 = 16 << 20;
/// HTTP/2 connection window of clients in bytes.
pub const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;
/// Largest HTTP/2 frame in bytes.
pub const FRAME_BYTES: u32 = 1 << 20;
/// Largest gRPC message in bytes. Every client and server must set it.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// Largest request of a client that streams or carries messages, in bytes.
pub const REQUEST_BYTES_MAX: usize = 34 << 20;
