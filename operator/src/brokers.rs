//! Clients of the brokers' services, and the operator's view of their state.

use crate::catch_up::{self, CatchingUp};
use crate::channels::Channels;
use crate::in_sync::{self, LastInSync};
use crate::refresh;
use k8s_openapi::jiff::Timestamp;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thiserror::Error;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;
use weir_proto::v1::admin_client::AdminClient;
use weir_proto::v1::metadata_client::MetadataClient;
use weir_proto::v1::queues_client::QueuesClient;
use weir_proto::v1::security_client::SecurityClient;
use weir_proto::{pages, v1};
use weir_tls::internal::MemberIdentity;

/// Reason with which the brokers of a standby, demoted or fenced cluster refuse a call.
pub(crate) const STANDBY: &str = "STANDBY";

/// Timeout for one page of a broker's partitions, and for its security report.
const DESCRIBE_MAX: Duration = Duration::from_secs(2);
/// Time within which brokers put a stored policy in force.
const IN_FORCE_WITHIN: Duration = Duration::from_millis(1_500);
/// Age after which a snapshot is taken again.
const SNAPSHOT_AGE_MAX: Duration = Duration::from_secs(2);

/// Why a call to the brokers failed.
#[derive(Debug, Error, Clone)]
pub enum BrokerError {
    /// No broker could handle the call now; retry.
    #[error("no broker at {address} responds: {cause}")]
    Unreachable { address: String, cause: String },
    /// Too many volumes were rolled back to an older state, so the cluster has stopped.
    #[error(
        "the volumes of {} were rolled back, and the metadata has no leader",
        brokers.join(", ")
    )]
    RolledBack { brokers: Vec<String> },
    /// The brokers refuse the call; a retry does not help.
    #[error("{message}")]
    Refused { code: Code, reason: String, message: String },
}

impl BrokerError {
    /// Returns true if the object of a call does not exist, or the cluster is too old for its kind.
    pub fn is_absence(&self) -> bool {
        matches!(self, Self::Refused { code, reason, message } if *code == Code::Unimplemented
            || message == weir_proto::UNKNOWN_METHOD
            || ["NOT_FOUND", "FEATURE_NOT_ENABLED"].contains(&reason.as_str()))
    }
}

/// State of a cluster at one time.
#[derive(Clone, Debug, Default)]
pub struct ClusterSnapshot {
    /// Brokers, topics, subscriptions and replica assignments.
    pub metadata: v1::GetMetadataResponse,
    /// Status of each partition as reported by its leader, by Raft group.
    pub statuses: HashMap<u64, v1::PartitionStatus>,
    /// Ids of the brokers that responded themselves.
    pub answered: BTreeSet<u64>,
    /// The other fields of their responses.
    pub answers: Vec<v1::DescribeResponse>,
    /// Replicas that a status shows as in sync even if they are behind at this moment.
    pub last_in_sync: LastInSync,
    /// Progress of the brokers whose replicas are behind.
    pub catching_up: CatchingUp,
    /// Sizes, offsets and backlogs of healthy partitions are those of an earlier snapshot.
    pub has_old_figures: bool,
    /// Security reports of the brokers that responded, after [`Brokers::add_reports`].
    pub reports: tokio::sync::OnceCell<Vec<v1::SecurityReport>>,
}

impl ClusterSnapshot {
    /// Returns the reports that [`Brokers::add_reports`] has added.
    pub fn reports(&self) -> impl Iterator<Item = &v1::SecurityReport> {
        self.reports.get().into_iter().flatten()
    }

    /// Counts the partitions that have no leader.
    pub fn leaderless<'a>(&self, partitions: impl IntoIterator<Item = &'a v1::Partition>) -> usize {
        partitions.into_iter().filter(|p| p.leader == 0).count()
    }

    /// Counts the partitions that lack an in-sync replica or whose replicas are changing.
    pub fn under_replicated<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a v1::Partition>,
    ) -> usize {
        let lacks = |p: &&v1::Partition| !p.settled || self.in_sync(p).len() < p.replicas.len();
        partitions.into_iter().filter(lacks).count()
    }

    /// Same as [`Self::under_replicated`], but as a status shows it. Balancing moves partitions of
    /// healthy clusters, so a replica that leaves counts for as long as it votes.
    pub fn shown_under_replicated<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a v1::Partition>,
    ) -> usize {
        let lacks = |p: &&v1::Partition| {
            let is_changing_metadata = p.group == 0 && !p.settled;
            is_changing_metadata || self.shown_in_sync(p).len() < p.replicas.len()
        };
        partitions.into_iter().filter(lacks).count()
    }

    /// Returns the brokers whose replica of a partition is in sync and votes.
    pub fn in_sync(&self, partition: &v1::Partition) -> Vec<u64> {
        let status = self.statuses.get(&partition.group);
        let replicas = status.into_iter().flat_map(|s| &s.replicas);
        replicas.filter(|r| in_sync::is_in_sync(partition.group, r)).map(|r| r.broker).collect()
    }

    /// Returns the brokers whose replica of a partition a status shows as in sync.
    pub fn shown_in_sync(&self, partition: &v1::Partition) -> BTreeSet<u64> {
        let group = partition.group;
        let shown = self.last_in_sync.range((group, 0)..=(group, u64::MAX));
        self.in_sync(partition).into_iter().chain(shown.map(|((_, broker), _)| *broker)).collect()
    }

    /// Returns true if the broker of this name responds, and its replicas are behind but advance.
    pub fn catches_up(&self, name: &str, now: Timestamp) -> bool {
        let progress = self.broker(name).and_then(|broker| self.catching_up.get(&broker.id));
        progress.is_some_and(|progress| !progress.is_stalled(now))
    }

    /// Returns the broker that has a name now. Earlier ones of this name are lost.
    pub fn broker(&self, name: &str) -> Option<&v1::Broker> {
        self.metadata.brokers.iter().find(|b| b.name == name && b.phase != "lost")
    }

    /// Returns the name of a broker.
    pub fn name(&self, id: u64) -> Option<&str> {
        self.metadata.brokers.iter().find(|b| b.id == id).map(|b| b.name.as_str())
    }

    /// Returns the partitions of all topics.
    pub fn partitions(&self) -> impl Iterator<Item = &v1::Partition> {
        self.metadata.topics.iter().flat_map(|t| &t.partitions)
    }

    /// Sets [`Self::catching_up`] from that of the previous snapshot.
    pub fn note_progress(&mut self, before: CatchingUp, now: Timestamp) {
        self.catching_up =
            catch_up::update(before, &self.metadata, &self.statuses, &self.answered, now);
    }
}

type Kept = Option<(Instant, Arc<ClusterSnapshot>)>;

/// The last snapshot of a cluster, on which the next one builds.
#[derive(Clone)]
struct Previous {
    snapshot: Arc<ClusterSnapshot>,
    figures_read_at: Instant,
}

impl Previous {
    /// A change of the metadata may concern any figure, such as those of a new subscription.
    fn has_figures_for(&self, metadata: &v1::GetMetadataResponse) -> bool {
        self.snapshot.metadata.version == metadata.version
            && self.figures_read_at.elapsed() < refresh::figures_last(metadata)
    }

    fn statuses_by_leader(&self) -> HashMap<u64, Vec<&v1::PartitionStatus>> {
        let snapshot = &self.snapshot;
        let mut led: HashMap<_, Vec<_>> = HashMap::new();
        for partition in snapshot.partitions().chain(&snapshot.metadata.metadata_group) {
            led.entry(partition.leader)
                .or_default()
                .extend(snapshot.statuses.get(&partition.group));
        }
        led
    }
}

/// Connections to the brokers of all clusters, by the address of their Admin service.
#[derive(Clone, Default)]
pub struct Brokers {
    /// if set, all calls go to this address
    always: Option<String>,
    channels: Arc<Mutex<HashMap<String, Arc<Channels>>>>,
    // one lock for each cluster, so that concurrent reconciliations share one snapshot
    snapshots: Arc<Mutex<HashMap<String, Arc<tokio::sync::Mutex<Kept>>>>>,
    previous: Arc<Mutex<HashMap<String, Previous>>>,
    grants_changed: tokio::sync::watch::Sender<()>,
}

fn unreachable(address: &str, cause: impl ToString) -> BrokerError {
    BrokerError::Unreachable { address: address.to_owned(), cause: cause.to_string() }
}

fn refused(address: &str, status: Status) -> BrokerError {
    let transient =
        [Code::Unavailable, Code::Unknown, Code::Cancelled, Code::DeadlineExceeded, Code::Aborted];
    let reason = status.get_details_error_info().map_or(String::new(), |i| i.reason);
    if transient.contains(&status.code()) && reason != STANDBY {
        return unreachable(address, status.message());
    }
    if reason == "NOT_LEADER" || reason == "OVERLOADED" || status.code() == Code::Internal {
        return unreachable(address, status.message());
    }
    BrokerError::Refused { code: status.code(), reason, message: status.message().to_owned() }
}

impl Brokers {
    /// Sends the calls to all clusters to one address, for tests.
    pub fn at(address: &str) -> Self {
        Self { always: Some(address.to_owned()), ..Self::default() }
    }

    fn channels(&self, cluster: &str) -> Arc<Channels> {
        let mut channels = self.channels.lock();
        channels.entry(cluster.to_owned()).or_default().clone()
    }

    /// Sets the operator's certificate for a cluster; `None` connects without TLS. Calls wait
    /// until it is set.
    pub fn set_member(&self, cluster: &str, member: Option<MemberIdentity>) {
        self.channels(cluster).set_member(member);
    }

    /// Returns the operator's certificate for a cluster.
    pub fn member(&self, cluster: &str) -> Option<MemberIdentity> {
        self.channels(cluster).member()
    }

    /// Sends the calls for a cluster's Admin service to one broker. `None` ends that.
    pub fn bypass_service(&self, cluster: &str, broker: Option<&str>) {
        *self.channels(cluster).substitute.lock() = broker.map(str::to_owned);
    }

    async fn channel(&self, cluster: &str, address: &str) -> Result<Channel, BrokerError> {
        let channels = self.channels(cluster);
        let substitute = channels.substitute.lock().clone().filter(|_| address == cluster);
        let address = substitute.as_deref().unwrap_or(address);

        let to = self.always.as_deref().unwrap_or(address);
        channels.get(address, to).await.map_err(|why| unreachable(address, why))
    }

    /// Makes a call to `address`, which is that of `cluster` or of one of its brokers.
    pub async fn call_at<T, R: Future<Output = Result<tonic::Response<T>, Status>>>(
        &self,
        cluster: &str,
        address: &str,
        call: impl FnOnce(Channel) -> R,
    ) -> Result<T, BrokerError> {
        let answer = call(self.channel(cluster, address).await?).await;
        answer.map(tonic::Response::into_inner).map_err(|status| refused(address, status))
    }

    /// Makes a call to the Security service.
    pub async fn security<T, F, R>(&self, address: &str, call: F) -> Result<T, BrokerError>
    where
        F: FnOnce(SecurityClient<Channel>) -> R,
        R: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        self.call_at(address, address, |channel| call(SecurityClient::new(channel))).await
    }

    /// Asks brokers, given by name and admin address, what they have loaded. Returns the reports of
    /// those that respond, by name. A version without security is reported as open.
    pub async fn reports(
        &self,
        cluster: &str,
        brokers: Vec<(String, String)>,
    ) -> BTreeMap<String, v1::SecurityReport> {
        let ask = brokers.into_iter().map(|(name, address)| async move {
            let call = self.call_at(cluster, &address, |channel| async {
                SecurityClient::new(channel).get_security(v1::GetSecurityRequest {}).await
            });
            let report = match tokio::time::timeout(DESCRIBE_MAX, call).await.ok()? {
                Err(BrokerError::Refused { code: Code::Unimplemented, .. }) => v1::SecurityReport {
                    broker: name.clone(),
                    internal_mode: "Off".to_owned(),
                    authorization_mode: "Off".to_owned(),
                    ..Default::default()
                },
                other => other.ok()?,
            };
            (report.broker == name).then_some((name, report))
        });
        futures::future::join_all(ask).await.into_iter().flatten().collect()
    }

    /// Adds the brokers' security reports to a snapshot, once for all its readers.
    pub async fn add_reports(&self, cluster: &str, snapshot: &ClusterSnapshot) {
        let ask = || async {
            let running =
                snapshot.metadata.brokers.iter().filter(|b| snapshot.answered.contains(&b.id));
            let running = running.map(|b| (b.name.clone(), b.admin_address.clone())).collect();
            self.reports(cluster, running).await.into_values().collect()
        };
        snapshot.reports.get_or_init(ask).await;
    }

    /// Makes a call to the Admin service and discards the snapshot of the cluster.
    pub async fn call<T, F, R>(&self, address: &str, call: F) -> Result<T, BrokerError>
    where
        F: FnOnce(AdminClient<Channel>) -> R,
        R: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let answer = self.call_at(address, address, |to| call(AdminClient::new(to))).await?;
        self.forget(address);
        Ok(answer)
    }

    /// Discards the snapshot of a cluster, so that the next one is current.
    pub fn forget(&self, address: &str) {
        self.snapshots.lock().remove(address);
    }

    /// Records that a policy or a user was applied or deleted.
    pub fn on_grants_changed(&self) {
        self.grants_changed.send_replace(());
    }

    /// Returns a stream that has an item once snapshots show the effect of changed grants.
    pub fn grant_changes(&self) -> impl futures::Stream<Item = ()> + Send + use<> {
        crate::changes::after(IN_FORCE_WITHIN + SNAPSHOT_AGE_MAX, &self.grants_changed)
    }

    /// Closes the connections to a cluster and discards its snapshot.
    pub fn forget_cluster(&self, address: &str) {
        self.forget(address);
        self.channels.lock().remove(address);
        self.previous.lock().remove(address);
    }

    /// Returns a snapshot of a cluster that is at most two seconds old.
    pub async fn snapshot(&self, address: &str) -> Result<Arc<ClusterSnapshot>, BrokerError> {
        let slot = {
            let mut snapshots = self.snapshots.lock();
            snapshots.entry(address.to_owned()).or_default().clone()
        };
        let mut kept = slot.lock().await;
        if let Some((at, snapshot)) = &*kept
            && at.elapsed() < SNAPSHOT_AGE_MAX
        {
            return Ok(snapshot.clone());
        }
        let snapshot = self.take_snapshot(address).await?;
        *kept = Some((Instant::now(), snapshot.clone()));
        Ok(snapshot)
    }

    async fn metadata(
        &self,
        cluster: &str,
        address: &str,
        known: Option<&v1::GetMetadataResponse>,
    ) -> Result<v1::GetMetadataResponse, BrokerError> {
        let client = MetadataClient::new(self.channel(cluster, address).await?);
        let page = |request| {
            let mut client = client.clone();
            async move { Ok(client.get(request).await?.into_inner()) }
        };
        let answer = pages::metadata(refresh::metadata_request(known), page).await;
        Ok(refresh::complete_metadata(answer.map_err(|status| refused(address, status))?, known))
    }

    /// Reads all queue policies of a cluster.
    pub async fn queue_policies(&self, address: &str) -> Result<Vec<v1::QueuePolicy>, BrokerError> {
        let page = |request: v1::ListQueuePoliciesRequest| async move {
            let list = |to| async { QueuesClient::new(to).list_queue_policies(request).await };
            self.call_at(address, address, list).await
        };
        pages::queue_policies(page).await
    }

    async fn newest_metadata(
        &self,
        address: &str,
        known: Option<&v1::GetMetadataResponse>,
    ) -> Result<v1::GetMetadataResponse, BrokerError> {
        let mut metadata = self.metadata(address, address, known).await?;
        if metadata.brokers.is_empty() {
            return Err(unreachable(address, "the broker is still joining"));
        }
        // a broker that lags or is drained may have old metadata, so the metadata's leader is asked
        if metadata.answered_by != metadata.controller {
            let leader = metadata
                .brokers
                .iter()
                .find(|b| b.id == metadata.controller)
                .map(|b| b.admin_address.clone());
            let leader = leader.filter(|a| !a.is_empty());
            let rolled_back = weir_proto::rolled_back(&metadata);
            if leader.is_none() && !rolled_back.is_empty() {
                return Err(BrokerError::RolledBack { brokers: rolled_back });
            }
            let leader =
                leader.ok_or_else(|| unreachable(address, "the metadata has no leader"))?;
            metadata = self.metadata(address, &leader, Some(&metadata)).await?;
            if metadata.answered_by != metadata.controller {
                return Err(unreachable(&leader, "the metadata's leader is changing"));
            }
        }
        Ok(metadata)
    }

    /// Returns the statuses of the groups that a broker leads; `None` if it does not respond. If
    /// they are `known`, the broker is asked only for the unhealthy ones.
    async fn describe(
        &self,
        cluster: &str,
        address: &str,
        known: Option<&[&v1::PartitionStatus]>,
    ) -> Option<v1::DescribeResponse> {
        let client = MetadataClient::new(self.channel(cluster, address).await.ok()?);
        let page = |request| {
            let mut client = client.clone();
            async move {
                let answer = tokio::time::timeout(DESCRIBE_MAX, client.describe(request)).await;
                let answer =
                    answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")));
                Ok(answer?.into_inner())
            }
        };

        if let Some(known) = known {
            let request = v1::DescribeRequest { only_unhealthy: true, ..Default::default() };
            let unhealthy = pages::describe(request, page).await.ok()?;
            if let Some(whole) = refresh::complete_statuses(unhealthy, known) {
                return Some(whole);
            }
        }
        pages::describe(Default::default(), page).await.ok()
    }

    async fn take_snapshot(&self, address: &str) -> Result<Arc<ClusterSnapshot>, BrokerError> {
        let previous = self.previous.lock().get(address).cloned();
        let known = previous.as_ref().map(|previous| &previous.snapshot.metadata);
        let metadata = self.newest_metadata(address, known).await?;

        let reused = previous.as_ref().filter(|previous| previous.has_figures_for(&metadata));
        let figures_read_at = reused.map_or_else(Instant::now, |previous| previous.figures_read_at);
        let led = reused.map(Previous::statuses_by_leader).unwrap_or_default();
        let mut calls = Vec::new();
        for broker in metadata.brokers.iter().filter(|broker| !broker.admin_address.is_empty()) {
            let known = led.get(&broker.id).map(Vec::as_slice);
            calls.push(self.describe(address, &broker.admin_address, known));
        }
        let answers = futures::future::join_all(calls).await;

        let mut snapshot =
            ClusterSnapshot { metadata, has_old_figures: reused.is_some(), ..Default::default() };
        for mut answer in answers.into_iter().flatten() {
            if !answer.cluster_id.is_empty() && answer.cluster_id != snapshot.metadata.cluster_id {
                continue; // it may have the id of a member
            }
            snapshot.answered.insert(answer.broker);
            for status in std::mem::take(&mut answer.partitions) {
                let known = snapshot.statuses.entry(status.group).or_default();
                if status.term >= known.term {
                    *known = status;
                }
            }
            snapshot.answers.push(answer);
        }

        let before =
            previous.as_ref().map(|previous| previous.snapshot.clone()).unwrap_or_default();
        let ClusterSnapshot { statuses, answered, .. } = &snapshot;
        snapshot.last_in_sync =
            in_sync::update(&before.last_in_sync, statuses, answered, Instant::now());
        snapshot.note_progress(before.catching_up.clone(), Timestamp::now());

        let snapshot = Arc::new(snapshot);
        let next = Previous { snapshot: snapshot.clone(), figures_read_at };
        self.previous.lock().insert(address.to_owned(), next);
        Ok(snapshot)
    }
}
