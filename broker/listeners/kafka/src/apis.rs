//! The table of APIs: key, versions and handler. ApiVersions answers from it, so an API is
//! advertised exactly if it has a row.

use crate::codec::*;
use crate::context::{Reply, RequestContext};
use crate::fetch_session::Sessions;
use crate::memory::RequestMemory;
use crate::sasl::{self, Access};
use crate::transactions::{self, Enlisted};
use crate::{acls, configs, fetch, groups, metadata, offsets, produce, topics};
use crate::{replicas, share, topic_pages, users};
use bytes::Bytes;
use std::ops::RangeInclusive;
use std::time::Duration;
use weir_engine::publish::RequestAppender;
use weir_gateway::Gateway;
use weir_proto::levels::{ASSIGNORS, KAFKA, REACH, SAFEGUARDS, TRANSACTIONS};

/// Longest wait for current metadata, whose feature level decides what is advertised.
const CURRENT_WITHIN: Duration = Duration::from_secs(2);
/// Kafka's features with their levels, and our feature level for each: the consumer protocol
/// (KIP-848), share groups (KIP-932), and transactions that have an epoch each (KIP-890).
const FEATURES: [(&str, i16, u32); 3] = [
    ("group.version", 1, ASSIGNORS),
    ("share.version", 1, SAFEGUARDS),
    ("transaction.version", 2, TRANSACTIONS),
];

/// What the handlers of all connections share.
pub(crate) struct Shared {
    fetches: Sessions,
    shares: share::Sessions,
    gateway: Gateway,
}

impl Shared {
    pub(crate) fn new(gateway: Gateway) -> Self {
        Self { fetches: Sessions::default(), shares: share::Sessions::default(), gateway }
    }
}

/// What the handlers of a connection keep between requests.
#[derive(Default)]
pub(crate) struct State {
    appender: Option<RequestAppender>,
    enlisted: Enlisted,
    fetch: fetch::FetchState,
    delayed: metadata::Delayed,
    shares: share::OwnedSessions,
}

impl State {
    /// Begins a new session. A client that authenticates again keeps the records that it holds.
    pub(crate) fn reset(&mut self) {
        let before = std::mem::take(self);
        self.shares = before.shares;
        self.fetch.redirects = before.fetch.redirects;
    }
}

/// Everything that a handler can be given, besides its request.
pub(crate) struct HandlerInput<'a> {
    pub(crate) cx: &'a mut RequestContext,
    pub(crate) shared: &'a Shared,
    pub(crate) state: &'a mut State,
    pub(crate) access: &'a mut Access,
}

/// A row of the table.
pub(crate) struct Api {
    pub(crate) key: i16,
    /// Name of the type of its requests.
    request: &'static str,
    pub(crate) versions: RangeInclusive<i16>,
    /// Feature level from which it is advertised.
    level: u32,
}

macro_rules! apis {
    (|$call:ident, $name:ident| $($request:ty, $versions:expr, $level:expr => $handler:expr;)+) => {
        /// All APIs.
        pub(crate) const APIS: &[Api] =
            &[$(Api { key: <$request>::KEY, request: stringify!($request), versions: $versions, level: $level }),+];

        /// Decodes a frame, and runs the handler of its key.
        pub(crate) async fn handle(
            $call: HandlerInput<'_>,
            key: i16,
            frame: Bytes,
            memory: &mut RequestMemory,
        ) -> Result<Reply<Frame>, Malformed> {
            match key {
                $(<$request>::KEY => {
                    let (id, $name) = begin::<$request>($call.cx, frame, memory)?;
                    let version = $call.cx.version;
                    // boxed, so that a connection does not keep the memory of its largest handler
                    let reply = Box::pin(async move { Reply::from($handler) }).await;
                    Ok(encode::<$request>(reply, version, id))
                })+
                _ => Err(Malformed("the key is unknown")),
            }
        }
    };
}

// request, versions, feature level => a response, or a `Reply`
apis! { |call, request|
    ApiVersionsRequest, 0..=4, 0 => api_versions(call.cx, call.state, &request).await;
    ProduceRequest, 0..=13, 0 =>
        produce::produce(call.cx, &mut call.state.appender, &mut call.state.enlisted, request).await;
    InitProducerIdRequest, 0..=5, 0 => produce::init_producer_id(call.cx, request).await;
    FetchRequest, 4..=17, 0 =>
        fetch::fetch(call.cx, &call.shared.fetches, &mut call.state.fetch, request).await;
    ListOffsetsRequest, 1..=10, 0 => offsets::list_offsets(call.cx, request).await;
    OffsetForLeaderEpochRequest, 2..=4, 0 =>
        offsets::offset_for_leader_epoch(call.cx, request).await;
    DeleteRecordsRequest, 0..=2, 0 => offsets::delete_records(call.cx, request).await;
    FindCoordinatorRequest, 0..=6, KAFKA => groups::find(call.cx, request).await;
    JoinGroupRequest, 0..=9, KAFKA => groups::join(call.cx, request).await;
    SyncGroupRequest, 0..=5, KAFKA => groups::sync(call.cx, request).await;
    HeartbeatRequest, 0..=4, KAFKA => groups::heartbeat(call.cx, request).await;
    LeaveGroupRequest, 0..=5, KAFKA => groups::leave(call.cx, request).await;
    OffsetCommitRequest, 2..=9, KAFKA => groups::commit(call.cx, request).await;
    OffsetFetchRequest, 1..=9, KAFKA => groups::fetch_offsets(call.cx, request).await;
    OffsetDeleteRequest, 0..=0, KAFKA => groups::delete_offsets(call.cx, request).await;
    DescribeGroupsRequest, 0..=6, KAFKA => groups::describe(call.cx, request).await;
    ListGroupsRequest, 0..=5, KAFKA => groups::list(call.cx, request).await;
    DeleteGroupsRequest, 0..=2, KAFKA => groups::delete(call.cx, request).await;
    ConsumerGroupHeartbeatRequest, 0..=1, ASSIGNORS => groups::beat(call.cx, request).await;
    ConsumerGroupDescribeRequest, 0..=1, ASSIGNORS =>
        groups::describe_consumers(call.cx, request).await;
    ShareGroupHeartbeatRequest, 1..=1, SAFEGUARDS => groups::share_beat(call.cx, request).await;
    ShareGroupDescribeRequest, 1..=1, SAFEGUARDS => groups::describe_shares(call.cx, request).await;
    ShareFetchRequest, 1..=2, SAFEGUARDS =>
        share::fetch(call.cx, &call.shared.shares, &mut call.state.shares, request).await;
    ShareAcknowledgeRequest, 1..=2, SAFEGUARDS =>
        share::acknowledge(call.cx, &call.shared.shares, &mut call.state.shares, request).await;
    DescribeShareGroupOffsetsRequest, 0..=1, SAFEGUARDS =>
        groups::share_offsets::describe(call.cx, &call.shared.gateway, request).await;
    AlterShareGroupOffsetsRequest, 0..=0, SAFEGUARDS =>
        groups::share_offsets::alter(call.cx, &call.shared.gateway, request).await;
    DeleteShareGroupOffsetsRequest, 0..=0, SAFEGUARDS =>
        groups::share_offsets::delete(call.cx, request).await;
    AddPartitionsToTxnRequest, 0..=3, TRANSACTIONS =>
        transactions::add_partitions(call.cx, request).await;
    AddOffsetsToTxnRequest, 0..=4, TRANSACTIONS =>
        transactions::add_offsets(call.cx, request).await;
    TxnOffsetCommitRequest, 0..=5, TRANSACTIONS => groups::commit_pending(call.cx, request).await;
    EndTxnRequest, 0..=5, TRANSACTIONS => transactions::end(call.cx, request).await;
    ListTransactionsRequest, 0..=1, TRANSACTIONS => transactions::list(call.cx, request).await;
    DescribeTransactionsRequest, 0..=0, TRANSACTIONS =>
        transactions::describe(call.cx, request).await;
    DescribeProducersRequest, 0..=0, TRANSACTIONS =>
        transactions::describe_producers(call.cx, request).await;
    WriteTxnMarkersRequest, 1..=1, TRANSACTIONS =>
        transactions::write_markers(call.cx, request).await;
    MetadataRequest, 0..=13, 0 => metadata::handle(call.cx, &mut call.state.delayed, request).await;
    DescribeClusterRequest, 0..=2, 0 => metadata::describe_cluster(call.cx, request).await;
    CreateTopicsRequest, 2..=7, REACH => topics::create(call.cx, request).await;
    DeleteTopicsRequest, 1..=6, 0 => topics::delete(call.cx, request).await;
    CreatePartitionsRequest, 0..=3, REACH => topics::create_partitions(call.cx, request).await;
    DescribeConfigsRequest, 1..=4, 0 => configs::describe(call.cx, request).await;
    AlterConfigsRequest, 0..=2, REACH => configs::alter(call.cx, request).await;
    IncrementalAlterConfigsRequest, 0..=1, REACH =>
        configs::alter_incrementally(call.cx, request, false).await;
    ListConfigResourcesRequest, 0..=1, 0 => configs::list(call.cx, request).await;
    DescribeTopicPartitionsRequest, 0..=0, 0 =>
        topic_pages::describe(call.cx, &mut call.state.delayed, request).await;
    DescribeLogDirsRequest, 1..=4, 0 => replicas::describe_log_dirs(call.cx, request).await;
    ListPartitionReassignmentsRequest, 0..=0, 0 => replicas::list_moves(call.cx, request).await;
    AlterPartitionReassignmentsRequest, 0..=1, 0 => replicas::reassign(call.cx, request).await;
    ElectLeadersRequest, 0..=2, 0 => replicas::elect_leaders(call.cx, request).await;
    DescribeClientQuotasRequest, 0..=1, 0 => users::describe_quotas(call.cx, request).await;
    AlterClientQuotasRequest, 0..=1, 0 => users::alter_quotas(call.cx, request).await;
    DescribeUserScramCredentialsRequest, 0..=0, 0 =>
        users::describe_passwords(call.cx, request).await;
    AlterUserScramCredentialsRequest, 0..=0, 0 => users::alter_passwords(call.cx, request).await;
    DescribeAclsRequest, 1..=3, 0 => acls::describe(request);
    CreateAclsRequest, 1..=3, 0 => acls::create(request);
    DeleteAclsRequest, 1..=3, 0 => acls::delete(request);
    SaslHandshakeRequest, 0..=1, 0 => sasl::handshake(call.cx, call.access, &request);
    SaslAuthenticateRequest, 0..=2, 0 => sasl::authenticate(call.cx, call.access, request).await;
}

/// Returns the name of an API, as the metrics have it.
pub(crate) fn name(key: i16) -> &'static str {
    let api = APIS.iter().find(|api| api.key == key);
    api.map_or("unknown", |api| api.request.trim_end_matches("Request"))
}

/// Decodes a request, and puts its header into the context. Also returns its correlation id.
fn begin<R: Request>(
    cx: &mut RequestContext,
    frame: Bytes,
    memory: &mut RequestMemory,
) -> Result<(i32, R), Malformed> {
    cx.frame_bytes = frame.len();
    let Decoded { header, request, allocated_bytes } = decode_request(frame)?;
    if !memory.try_add(allocated_bytes) {
        return Err(Malformed("the broker has no memory for the decoded request"));
    }
    cx.version = header.version;
    // Clients begin with other requests, so messages need not pay for this.
    if R::KEY != ProduceRequest::KEY && R::KEY != FetchRequest::KEY {
        cx.connection.set_client_name(&header.client_id);
        cx.session.client.name.set(&header.client_id);
    }
    cx.client_id = header.client_id;
    Ok((header.correlation_id, request))
}

fn encode<R: Request>(reply: Reply<R::Response>, version: i16, id: i32) -> Reply<Frame> {
    reply.map(move |response| encode_response::<R>(version, id, &response))
}

fn advertise(api: &Api) -> ApiVersion {
    let (min_version, max_version) = api.versions.clone().into_inner();
    ApiVersion { api_key: api.key, min_version, max_version }
}

/// Returns true if a text may be the name or the version of a client's software (KIP-511).
fn is_software(text: &str) -> bool {
    let is_letter = |c: char| c.is_ascii_alphanumeric();
    text.starts_with(is_letter)
        && text.ends_with(is_letter)
        && text.chars().all(|c| is_letter(c) || c == '-' || c == '.')
}

async fn api_versions(
    cx: &RequestContext,
    state: &mut State,
    request: &ApiVersionsRequest,
) -> ApiVersionsResponse {
    let software = [&request.client_software_name, &request.client_software_version];
    if cx.version >= 3 && !software.into_iter().all(|text| is_software(text)) {
        return ApiVersionsResponse { error_code: Code::INVALID_REQUEST, ..Default::default() };
    }
    state.fetch.redirects.note_software(software[0], software[1]);

    let level = cx.broker.feature_level_within(CURRENT_WITHIN).await;
    let mut api_keys: Vec<_> = APIS.iter().filter(|a| a.level <= level).map(advertise).collect();
    api_keys.sort_by_key(|api| api.api_key);
    let mut response = ApiVersionsResponse { api_keys, ..Default::default() };
    if level >= TRANSACTIONS {
        response.finalized_features_epoch = level.into();
        // clients of earlier versions fail at a lowest level of 0
        let min_version = i16::from(cx.version < 4);
        for (name, level, _) in FEATURES.into_iter().filter(|(.., needed)| *needed <= level) {
            let supported =
                SupportedFeatureKey { name: name.into(), min_version, max_version: level };
            response.supported_features.push(supported);
            response.finalized_features.push(FinalizedFeatureKey {
                name: name.into(),
                max_version_level: level,
                min_version_level: level,
            });
        }
    }
    response
}

/// Answers ApiVersions of an unknown version, so that the client retries with a known one.
pub(crate) fn unsupported_api_versions(correlation_id: i32) -> Frame {
    let own = APIS.iter().filter(|api| api.key == ApiVersionsRequest::KEY);
    let error_code = Code::UNSUPPORTED_VERSION;
    let api_keys = own.map(advertise).collect();
    let response = ApiVersionsResponse { error_code, api_keys, ..Default::default() };
    encode_response::<ApiVersionsRequest>(0, correlation_id, &response)
}
