//! Prometheus metrics.

mod archive;
mod backlogs;
mod balancing;
mod compaction;
mod counters;
mod deliveries;
mod exchanges;
mod fold;
mod gateway;
mod groups;
mod histogram;
mod limits;
pub(crate) mod measure;
mod memory;
mod partitions;
mod requests;
mod sampled;
mod security;
mod series;
pub(crate) mod status;
mod store;
mod transactions;
mod zones;

pub(crate) use deliveries::DeliveryCounters;
pub use gateway::GatewayMetrics;
pub use histogram::Histogram;
pub use limits::PushRefusal;
pub use requests::{OpenRequest, Protocol};
pub use series::Description;
pub use zones::ZoneMetrics;
pub(crate) use zones::zone_of;

use crate::auth::audit::Audit;
use crate::error::ErrorKind;
use crate::runtime::log_limiter::LogLimiter;
use fold::{Candidate, Choice, FoldedCounters};
use parking_lot::Mutex;
use prometheus::{GaugeVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, TextEncoder};
use series::{Register as _, Series, create_series, table};
use status::BrokerStatus;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use weir_core::effects::{Alarm, Damage};
use weir_core::ids::RaftGroupId;
use weir_core::machine::coordinator::transactions::requests::TransactionEvent;
use weir_core::machine::metadata::index::Metadata;
use weir_core::replica::tail::LogBatch;

table! {
    /// All metrics of a broker.
    pub struct Metrics {
        /// Always 1
        build_info: IntGaugeVec = "weir_build_info" ["version"],
        /// Records committed
        records_in: IntCounterVec = "weir_records_in_total" ["topic"],
        /// Bytes of record batches committed
        bytes_in: IntCounterVec = "weir_bytes_in_total" ["topic"],
        /// Records delivered to readers
        records_out: IntCounterVec = "weir_records_out_total" ["topic"],
        /// Bytes of record batches delivered to readers
        bytes_out: IntCounterVec = "weir_bytes_out_total" ["topic"],
        /// Bytes of log that retention has deleted from the replicas on this broker
        deleted_bytes: IntCounterVec = "weir_retention_deleted_bytes_total" ["topic"],
        /// Topics that share the label other, because they are the least active of too many
        folded: IntGauge = "weir_topics_folded",
        /// Times that this broker became the leader of a partition or of the metadata
        pub(crate) leader_changes: IntCounter = "weir_leader_changes_total",
        /// Histogram of the time from a batch's arrival to its commit
        pub publish_seconds: Histogram = "weir_publish_seconds",
        /// Histogram of the time to write and sync one group commit
        pub sync_seconds: Histogram = "weir_sync_seconds",
        /// Time for which a thread has run the core. At a rate of 1, the core limits the broker
        pub(crate) core_busy: prometheus::CounterVec = "weir_core_busy_seconds_total" ["shard"],
        /// Time for which the disk thread has written and synced. At a rate of 1, rounds grow
        pub(crate) disk_busy: prometheus::CounterVec = "weir_disk_busy_seconds_total" ["shard"],
        /// Requests refused
        pub rejected: IntCounterVec = "weir_rejected_total" ["reason"]
            with Vec::from_iter(ErrorKind::ALL.iter().map(|kind| kind.reason())),
        /// Streams open
        pub open_streams: IntGauge = "weir_open_streams",
        /// Open connections of all listeners
        pub connections: IntGauge = "weir_connections",
        /// Dead letters of any cause: moved, dropped, or failed to be moved
        pub dead_letters: IntCounterVec = "weir_dead_letters_total" ["topic", "outcome"],
        /// 1 for a subscription whose dead-letter topic does not exist
        dead_letter_topic_missing: IntGaugeVec = "weir_subscription_dead_letter_topic_missing"
            ["subscription"],
        /// Batches whose records cannot be decoded. They count as skipped, or first as found and
        /// then as moved to the dead-letter topic or as failed
        pub undecodable: IntCounterVec = "weir_undecodable_batches_total" ["outcome"]
            with ["skipped", "found", "moved", "failed"],
        /// Messages delivered without evaluating their subscription's filter, since that could cost
        /// too much
        pub unfiltered: IntCounterVec = "weir_unfiltered_messages_total" ["subscription"],
        /// Messages skipped because the filter could not be evaluated, as for a header that is
        /// missing or is not a number
        pub(crate) filter_failures: counters::CounterMap = "weir_subscription_filter_failures_total"
            ["subscription", "topic", "partition"],
        /// Scheduled messages that are due and that their topic refuses; they are retained
        pub scheduled_refused: IntCounter = "weir_scheduled_refused_total",
        /// Published messages that an exchange has routed to no queue; they are dropped or returned
        pub unroutable: IntCounter = "weir_unroutable_messages_total",
        /// Records that retention has removed before a SUB socket of ZeroMQ received them
        pub zmtp_skipped: IntCounter = "weir_zmtp_skipped_records_total",
        /// Push deliveries by outcome: taken, refused, later
        pub pushed: IntCounterVec = "weir_push_requests_total" ["subscription", "outcome"],
        /// Damaged data and failed reads, by consequence for the replica, or for the whole store
        damage: IntCounterVec = "weir_damaged_replicas_total" ["consequence"]
            with [
                "repaired", "quarantined", "not_opened", "kept_in_service", "read_failed",
                "store_rebuilt"
            ],
        /// Replicas found to have committed records that the leader of their partition lacks
        committed_log_lost: IntCounter = "weir_committed_log_lost_total",
        /// Brokers whose volumes are known to be rolled back
        rolled_back: IntGauge = "weir_rolled_back_volumes",
        /// Offset of another broker's clock; positive if it is ahead
        clock_offset: GaugeVec = "weir_clock_offset_seconds" ["broker"],
        /// 1 while the clock here is too far from the median of all: this broker does not lead
        clock_wrong: IntGauge = "weir_clock_wrong",
        /// 1 while syncs here are ten times slower than on other brokers: leadership is transferred
        slow_disk: IntGauge = "weir_disk_slow",
        /// Free space on the data volume
        disk_free_bytes: IntGauge = "weir_disk_free_bytes",
        /// Size of the data volume, without the blocks that its file system keeps for root
        disk_size_bytes: IntGauge = "weir_disk_size_bytes",
        /// 1 while the disk is full and refuses messages
        pub disk_full: IntGauge = "weir_disk_full",
        /// Torn tail of the write-ahead log, discarded at start
        pub torn_bytes: IntGauge = "weir_torn_tail_bytes",
        /// Size of quarantined stores
        pub renamed_bytes: IntGauge = "weir_earlier_stores_bytes",
        /// Replicas here whose partition is quiescent and sends no heartbeats
        pub asleep: IntGauge = "weir_replicas_asleep",
        /// Handshakes and certificates.
        pub tls: security::TlsMetrics,
        /// Connections of each port.
        pub listeners: security::ListenerMetrics,
        /// Revocations, and fetches of keys.
        pub credentials: security::Credentials,
        pub(crate) access: security::AccessMetrics,
        /// Quotas and refused push endpoints.
        pub limits: limits::Limits,
        /// Pools of memory.
        pub memory: memory::MemoryMetrics,
        /// Requests that are forwarded to leaders.
        pub gateway: GatewayMetrics,
        /// Traffic between zones.
        pub zones: ZoneMetrics,
        /// Requests of clients.
        pub requests: requests::RequestMetrics,
        /// The archive.
        pub archive: archive::ArchiveMetrics,
        /// The store.
        pub store: store::StoreMetrics,
        pub(crate) deliveries: deliveries::DeliveryMetrics,
        partitions: partitions::PartitionGauges,
        balancing: balancing::BalancingGauges,
        pub(crate) backlogs: backlogs::BacklogMetrics,
        /// Exchanges and bindings.
        pub(crate) exchanges: exchanges::ExchangeMetrics,
        groups: groups::GroupMetrics,
        transactions: transactions::TransactionMetrics,
        pub(crate) compaction: compaction::CompactionMetrics,
    }
    and {
        series: Series,
        /// Its lock also keeps scrapes from mixing their gauges.
        folding: Mutex<(Choice, FoldedCounters)>,
        /// Scrapes wait here for their turn, where they hold no thread and can be cancelled.
        pub(crate) rendering: Arc<tokio::sync::Mutex<()>>,
        /// Limits the log lines of events that may occur with every message.
        pub log_limiter: LogLimiter,
        /// The audit log.
        pub audit: Audit,
    }
}

impl Default for Metrics {
    /// Creates all metrics in a registry of their own.
    fn default() -> Self {
        let series = Series::default();
        let process = prometheus::process_collector::ProcessCollector::for_self();
        series.registry.register(Box::new(process)).expect("registered once");
        let metrics = Self::register(&series, "", "", &[]);
        metrics.build_info.with_label_values(&[env!("CARGO_PKG_VERSION")]).set(1);
        metrics.access.create_series();
        Self { series, ..metrics }
    }
}

impl Metrics {
    /// Counts and logs a message that an optional target of an exchange has refused.
    pub fn missed_by(&self, topic: &str, why: &str) {
        self.exchanges.count_missed();
        if self.log_limiter.admit("missed message", topic) {
            tracing::warn!(topic, why, "a topic that a reader has bound misses a message");
        }
    }

    /// Describes all metrics of a broker, by name.
    pub fn descriptions(&self) -> Vec<Description> {
        let mut all = self.series.descriptions.lock().clone();
        all.sort_unstable();
        all
    }

    /// Counts and logs damage with its consequence.
    pub fn damaged(&self, damage: &Damage) {
        let error = damage.error();
        let consequence = match damage {
            Damage::Repaired { bytes, .. } => {
                if self.log_limiter.admit("repaired", "") {
                    tracing::warn!(%error, "repaired a damaged entry with a copy");
                }
                self.store.repaired_bytes.inc_by(*bytes);
                "repaired"
            }
            Damage::Quarantined(_) => {
                tracing::error!(
                    %error,
                    "corrupt replica data; replica quarantined, rebuilding from peers"
                );
                "quarantined"
            }
            Damage::NotOpened(_) => {
                tracing::error!(
                    %error,
                    "a replica cannot be read: it takes no part until it is repaired, or can be \
                     read at a start; nothing of it is removed"
                );
                "not_opened"
            }
            Damage::KeptInService(_) => {
                if self.log_limiter.admit("damage", &error.to_string()) {
                    let text = "damaged data in a replica that cannot be repaired now; \
                                it serves what can be read";
                    tracing::error!(%error, "{text}");
                }
                "kept_in_service"
            }
            Damage::ReadFailed(_) => {
                if self.log_limiter.admit("read failed", &error.to_string()) {
                    tracing::warn!(%error, "a read failed and is retried");
                }
                "read_failed"
            }
        };
        self.damage.with_label_values(&[consequence]).inc();
    }

    /// Counts and logs damage of the whole store, which remains in service.
    pub fn store_damaged(&self, what: &str) {
        tracing::error!(
            what,
            "this broker's store is damaged, and other brokers cannot replace it now: it serves \
             what can be read and compacts nothing"
        );
        self.store.is_damaged.set(1);
    }

    /// Counts a damaged store that was renamed and is rebuilt from the other brokers.
    pub fn store_rebuilt(&self) {
        self.damage.with_label_values(&["store_rebuilt"]).inc();
    }

    /// Counts a batch that was committed, `since` its arrival.
    pub fn published(&self, topic: &str, records: u32, bytes: usize, since: std::time::Instant) {
        self.publish_seconds.observe(since.elapsed());
        self.stored(topic, records, bytes);
    }

    /// Counts what a coordinator or a partition has done for a transaction, and logs an expiry.
    pub(crate) fn count_transaction(&self, event: &TransactionEvent, meta: &Metadata) {
        match *event {
            TransactionEvent::Decided(phase, ms) => self.transactions.count_decision(phase, ms),
            TransactionEvent::Expired(ref name) => {
                if self.log_limiter.admit("expired transaction", "") {
                    let text = "aborted a transaction that its producer did not finish";
                    tracing::warn!(transaction = &**name, "{text}");
                }
            }
            TransactionEvent::Checked => self.transactions.checks.inc(),
            TransactionEvent::Retried => self.transactions.retries.inc(),
            TransactionEvent::Appended { partition, records, bytes } => {
                if let Some(topic) = meta.topic_of(RaftGroupId(partition)) {
                    self.stored(&topic.name, records, bytes);
                }
            }
        }
    }

    fn stored(&self, topic: &str, records: u32, bytes: usize) {
        self.records_in.with_label_values(&[topic]).inc_by(u64::from(records));
        self.bytes_in.with_label_values(&[topic]).inc_by(bytes as u64);
    }

    /// Counts records that were delivered to readers, and their bytes.
    pub fn delivered(&self, topic: &str, records: u64, bytes: u64) {
        self.records_out.with_label_values(&[topic]).inc_by(records);
        self.bytes_out.with_label_values(&[topic]).inc_by(bytes);
    }

    /// Counts batches that a reader by offset has fetched, at a time in ms since the epoch.
    pub(crate) fn fetched(&self, topic: &str, batches: &[LogBatch], now_ms: u64) {
        let (mut records, mut bytes) = (0, 0);
        for batch in batches {
            let age = Duration::from_millis(now_ms.saturating_sub(batch.append_time_ms));
            self.deliveries.fetch_seconds.observe_times(age, batch.count.into());
            records += u64::from(batch.count);
            bytes += batch.data.len() as u64;
        }
        self.delivered(topic, records, bytes);
    }

    /// Creates the series of a subscription with a filter.
    pub(crate) fn create_filter_series(&self, subscription: &str) {
        create_series(&self.unfiltered, &[subscription]);
    }

    /// Counts what operators must hear of.
    pub fn alarm(&self, alarm: &Alarm) {
        match alarm {
            Alarm::CommittedLogLost { .. } => self.committed_log_lost.inc(),
            Alarm::RolledBack { .. } => {} // a gauge, as long as it lasts
            Alarm::WitnessesSilent { .. } => {} // the broker is not ready
        }
    }

    /// Lists the topics that may be chosen, and creates the series of those that this broker may
    /// lead. Prometheus sees an increase only in an existing series, so it would miss the first
    /// records, also those after a failover.
    fn list_topics<'a>(&self, status: &'a BrokerStatus, choice: &Choice) -> Vec<Candidate<'a>> {
        let meta = &status.metadata;
        let fillers = choice.fillers(meta, status.topics_max).into_iter();
        let here = meta.groups_at(status.broker).filter_map(|group| meta.topic_of(group));
        let mut topics = BTreeMap::from_iter(fillers.map(|topic| (topic.id, (topic, false))));
        topics.extend(here.map(|topic| (topic.id, (topic, true))));

        let mut all = Vec::new();
        for (topic, has_replica) in topics.into_values().filter(|(topic, _)| topic.is_listed()) {
            let ends = topic.groups.iter().filter_map(|group| status.high_watermarks.get(group));
            let mut records = ends.fold(0, |sum: u64, end| sum.saturating_add(*end));
            if has_replica {
                let read = self.records_out.with_label_values(&[&topic.name]).get();
                records = records.saturating_add(read);
                for metric in
                    [&self.records_in, &self.bytes_in, &self.bytes_out, &self.deleted_bytes]
                {
                    create_series(metric, &[&topic.name]);
                }
            }
            all.push(Candidate { name: &topic.name, records, has_replica });
        }
        all
    }

    fn set_clocks(&self, status: &BrokerStatus) {
        self.clock_offset.reset();
        for (broker, offset_ms) in &status.clock_offsets {
            let seconds = *offset_ms as f64 / 1_000.0;
            self.clock_offset.with_label_values(&[&broker.to_string()]).set(seconds);
        }
        self.slow_disk.set(status.has_slow_disk.into());
        self.clock_wrong.set(status.has_wrong_clock.into());
        self.rolled_back.set(status.rolled_back as i64);
        self.asleep.set(status.asleep as i64);
    }

    /// Names the subscriptions whose dead-letter topic does not exist.
    fn set_missing_topics(&self, meta: &Metadata) {
        self.dead_letter_topic_missing.reset();
        for subscription in meta.with_dead_letter_topics() {
            let topic = &subscription.spec.dead_letter_topic;
            if !meta.topics.contains_key(topic) {
                self.dead_letter_topic_missing.with_label_values(&[&subscription.name]).set(1);
            }
        }
    }

    /// Removes the series of deleted objects, which otherwise wait for a scrape.
    pub(crate) fn forget_deleted(&self, current: &dyn Fn() -> Arc<Metadata>) {
        self.series.keep(&|label, name| series::exists(&current(), label, name));
    }

    /// Returns the size of the disk and its free bytes, or zeros before they are measured.
    pub(crate) fn disk(&self) -> (u64, u64) {
        (self.disk_size_bytes.get() as u64, self.disk_free_bytes.get() as u64)
    }

    /// Sets the free bytes and the size of the disk.
    pub fn set_disk(&self, free: u64, size: u64) {
        self.disk_free_bytes.set(free as i64);
        self.disk_size_bytes.set(size as i64);
    }

    /// Returns all metrics in Prometheus' text format. `now_ms` is monotonic. `current` returns the
    /// newest metadata, so that a subscription that is newer than `status` keeps the series which
    /// its dispatchers hold.
    pub(crate) fn render(
        &self,
        status: &BrokerStatus,
        now_ms: u64,
        current: &dyn Fn() -> Arc<Metadata>,
    ) -> String {
        let (choice, counters) = &mut *self.folding.lock();
        let candidates = self.list_topics(status, choice);
        choice.update(status.metadata.clone(), candidates, status.topics_max, now_ms);
        self.folded.set(choice.folded() as i64);
        self.set_clocks(status);
        self.partitions.set(status, choice);
        self.balancing.set(status);
        self.backlogs.set(status, choice);
        self.groups.set(status, choice);
        self.transactions.set(&status.transactions, status.log_ms);
        status.backlogs().for_each(|(_, one)| self.deliveries.create_series(&one.subscription));
        self.store.set_read_bytes(status.read_bytes);
        self.credentials.set(&status.metadata.security);
        self.exchanges.set(&status.metadata.routes);
        self.set_missing_topics(&status.metadata);
        let keeps = |label: &str, name: &str| series::exists(&current(), label, name);
        self.series.keep(&keeps);
        let mut families = self.series.registry.gather();
        counters.apply(choice, &keeps, &mut families);
        self.archive.hide_if_unused(&mut families);
        TextEncoder::new().encode_to_string(&families).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_core::ids::BrokerId;
    use weir_core::machine::metadata::names;
    use weir_core::machine::metadata::state::{
        Assignment, MetadataState, ReplicaRecord, Subscription, Topic,
    };
    use weir_security::{Action, Resource};

    fn names_with(metrics: &Metrics, part: &str) -> Vec<String> {
        let text = TextEncoder::new().encode_to_string(&metrics.series.registry.gather()).unwrap();
        text.lines()
            .filter(|l| !l.starts_with('#') && l.contains(part))
            .map(str::to_owned)
            .collect()
    }

    /// Status of broker 1, which leads nothing.
    fn follower(meta: MetadataState) -> BrokerStatus {
        BrokerStatus {
            balance: Default::default(),
            broker: BrokerId(1),
            metadata: std::sync::Arc::new(meta.into()),
            partitions: Vec::new(),
            groups: Vec::new(),
            group_lags: Vec::new(),
            transactions: Default::default(),
            log_ms: 0,
            leaderless: 0,
            is_in_majority: true,
            clock_offsets: Vec::new(),
            has_slow_disk: false,
            has_wrong_clock: false,
            rolled_back: 0,
            asleep: 0,
            high_watermarks: Default::default(),
            read_bytes: [0; 3],
            topics_max: 1_000,
        }
    }

    fn render(metrics: &Metrics, status: &BrokerStatus) -> String {
        metrics.render(status, 0, &|| status.metadata.clone())
    }

    #[test]
    fn traffic_is_counted_from_zero_at_every_replica_of_a_topic() {
        let mut meta = MetadataState::default();
        let internal = names::scheduled(7);
        for (id, name, broker) in [(1, "a/here", 1), (2, "a/elsewhere", 2), (3, &*internal, 1)] {
            let topic = Topic { id, name: name.to_owned(), groups: vec![id], ..Default::default() };
            meta.topics.insert(name.to_owned(), topic);
            let replicas = vec![ReplicaRecord { broker, ..Default::default() }];
            meta.groups.insert(id, Assignment { topic: id, replicas, ..Default::default() });
        }
        let metrics = Metrics::default();
        let status = follower(meta);
        render(&metrics, &status);
        let zeros =
            ["bytes_in", "bytes_out", "records_in", "records_out", "retention_deleted_bytes"]
                .map(|name| format!("weir_{name}_total{{topic=\"a/here\"}} 0"));
        assert_eq!(names_with(&metrics, "topic="), zeros);
        metrics.published("a/here", 3, 1, std::time::Instant::now());
        assert!(render(&metrics, &status).contains("weir_records_in_total{topic=\"a/here\"} 3\n"));
    }

    #[test]
    fn refusals_are_counted_from_zero() {
        let series = names_with(&Metrics::default(), "reason=\"NO_TOPIC\"");
        assert_eq!(series, ["weir_rejected_total{reason=\"NO_TOPIC\"} 0"]);
    }

    #[test]
    fn the_namespace_of_an_object_has_a_label_that_prometheus_does_not_rename() {
        let metrics = Metrics::default();
        let mut meta = MetadataState::default();
        meta.topics.insert("shop/orders".to_owned(), Topic::default());
        metrics.access.would_deny(&meta, Action::Publish, Resource::Topic("shop/orders"));
        let labels = r#"action="Publish",namespace="shop",object_namespace="shop""#;
        let wanted = format!("weir_access_would_deny_total{{{labels}}} 1");
        assert_eq!(names_with(&metrics, "shop"), [wanted]);
    }

    #[test]
    fn a_subscription_whose_dead_letter_topic_does_not_exist_is_named_until_it_does() {
        let metrics = Metrics::default();
        let mut meta = MetadataState::default();
        for (id, name, topic) in [(1, "default/mail", "default/dead"), (2, "default/drops", "")] {
            let mut subscription = Subscription { id, name: name.to_owned(), ..Default::default() };
            subscription.spec.dead_letter_topic = topic.to_owned();
            meta.subscriptions.insert(name.to_owned(), subscription);
        }
        let named = |meta: &MetadataState| {
            metrics.set_missing_topics(&meta.clone().into());
            names_with(&metrics, "weir_subscription_dead_letter_topic_missing")
        };
        let mail = "weir_subscription_dead_letter_topic_missing{subscription=\"default/mail\"} 1";
        assert_eq!(named(&meta), [mail]);
        meta.topics.insert("default/dead".to_owned(), Topic::default());
        assert_eq!(named(&meta), [""; 0]);
    }

    #[test]
    fn series_of_what_was_deleted_or_is_internal_are_removed_and_the_others_stay() {
        let metrics = Metrics::default();
        let mut meta = MetadataState::default();
        let internal = names::scheduled(7);
        for name in ["default/kept", "default/gone", &internal] {
            metrics.published(name, 1, 1, std::time::Instant::now());
            metrics.delivered(name, 1, 1);
            for outcome in ["moved", "dropped"] {
                metrics.dead_letters.with_label_values(&[name, outcome]).inc();
            }
            metrics.pushed.with_label_values(&[name, "taken"]).inc();
            metrics.unfiltered.with_label_values(&[name]).inc();
            metrics.dead_letter_topic_missing.with_label_values(&[name]).set(1);
            metrics.filter_failures.with_label_values(&[name, "default/kept", "0"]).inc();
        }
        metrics.rejected.with_label_values(&["NO_TOPIC"]).inc();
        for name in ["default/kept", &internal] {
            meta.topics.insert(name.to_owned(), Topic::default());
            meta.subscriptions.insert(name.to_owned(), Subscription::default());
        }
        let kept = names_with(&metrics, "\"default/kept\"").len();
        assert_eq!(
            names_with(&metrics, "\"default/gone\"").len(),
            10,
            "every metric with a label of this kind is here"
        );
        metrics.series.keep(&|label, name| series::exists(&meta, label, name));
        assert_eq!(names_with(&metrics, "\"default/gone\""), [""; 0]);
        assert_eq!(names_with(&metrics, names::INTERNAL_NAMESPACE), [""; 0]);
        // of a subscription that was deleted, those about its kept topic go too
        assert_eq!(names_with(&metrics, "\"default/kept\"").len(), kept - 2);
        assert_eq!(names_with(&metrics, "reason=\"NO_TOPIC\"").len(), 1);
        // published to again under its name, it counts from the beginning
        metrics.published("default/gone", 3, 1, std::time::Instant::now());
        assert_eq!(
            names_with(&metrics, "weir_records_in_total{topic=\"default/gone\"} 3").len(),
            1
        );
    }

    #[test]
    fn partitions_whose_labels_read_alike_when_joined_count_their_own_filter_failures() {
        let metrics = Metrics::default();
        for labels in [["n/s", "n/t1", "10"], ["n/s", "n/t11", "0"]] {
            metrics.filter_failures.with_label_values(&labels).inc();
        }
        assert_eq!(names_with(&metrics, "weir_subscription_filter_failures_total{").len(), 2);
    }
}
