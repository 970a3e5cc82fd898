//! `--accept-data-loss`: the step before the core opens, in which the remaining brokers agree to
//! continue without a majority. [`weir_core::recovery::data_loss`] decides; this file asks, stores and reports.

use crate::config::Config;
use crate::{data_dir, identity};
use anyhow::Context as _;
use parking_lot::{Mutex, MutexGuard};
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use weir_core::ids::BrokerId;
use weir_core::machine::metadata::state::{MetadataState, Phase};
use weir_core::recovery::data_loss::{
    BrokerReport, Inventory, LossDecision, LossPlan, LossRequest,
};
use weir_core::storage::Store;
use weir_engine::auth::audit::{Event, Kind, Outcome};
use weir_engine::error::Error;
use weir_engine::metrics::Metrics;
use weir_engine::runtime::clock::Clock;
use weir_peer::data_loss::{DataLossService, ask};
use weir_peer::formation::Formation;
use weir_peer::service::PeerContext;
use weir_store::rocks::RocksStore;

/// Key of the [`LossProgress`] among the broker's own values.
const PROGRESS_KEY: &[u8] = b"data-loss";

const ASK_EVERY: Duration = Duration::from_millis(250);
/// Time before the first plan, in which a survivor that this broker does not know can call. Each of its
/// rounds may wait a second for a dead host.
const CALLS_WITHIN: Duration = Duration::from_secs(3);
/// Time after its last call for which such a broker counts as waiting.
const CALLER_WAITS: Duration = Duration::from_secs(5);

/// What a broker remembers across restarts.
#[derive(Clone, PartialEq, prost::Message)]
struct LossProgress {
    /// Ids of the requests that have ended. A refused one must not act on a later day.
    #[prost(string, repeated, tag = "1")]
    used_ids: Vec<String>,
    /// The last plan, until all survivors have carried it out.
    #[prost(message, optional, tag = "2")]
    plan: Option<LossPlan>,
}

/// Returns true for the undamaged row of the progress.
pub(crate) fn is_row(key: &[u8], value: &[u8]) -> bool {
    key == PROGRESS_KEY && LossProgress::decode(value).is_ok()
}

/// This broker's part in accepting a loss.
pub(crate) struct DataLoss {
    data: PathBuf,
    store: Arc<RocksStore>,
    formation: Arc<Formation>,
    metrics: Arc<Metrics>,
    progress: Mutex<LossProgress>,
    /// The report of this broker while it waits for the others.
    waiting: Mutex<Option<BrokerReport>>,
    /// The brokers that have asked for it meanwhile, with the time of their last call.
    callers: Mutex<BTreeMap<String, Instant>>,
}

impl DataLoss {
    pub(crate) fn open(
        config: &Config,
        store: Arc<RocksStore>,
        formation: Arc<Formation>,
        metrics: Arc<Metrics>,
    ) -> anyhow::Result<Arc<Self>> {
        let stored = store.own(PROGRESS_KEY)?.unwrap_or_default();
        let progress =
            LossProgress::decode(&*stored).context("the record of accepted losses is damaged")?;
        Ok(Arc::new(Self {
            data: config.data.clone(),
            store,
            formation,
            metrics,
            progress: Mutex::new(progress),
            waiting: Mutex::default(),
            callers: Mutex::default(),
        }))
    }

    /// Returns the service that answers other brokers. `context` is set once the core runs.
    pub(crate) fn service(
        self: &Arc<Self>,
        context: Arc<OnceLock<PeerContext>>,
    ) -> DataLossService {
        let this = self.clone();
        DataLossService {
            formation: self.formation.clone(),
            metrics: self.metrics.clone(),
            report: Box::new(move |caller| this.report(caller, context.get())),
        }
    }

    fn report(&self, caller: String, running: Option<&PeerContext>) -> Result<BrokerReport, Error> {
        let name = self.formation.me.name.clone();
        if let Some(context) = running {
            let inventory = Inventory::of_running(context.view.broker, &*self.store)?;
            let mut used_ids = self.progress.lock().used_ids.clone();
            used_ids.extend(context.view.metadata().losses.iter().map(|loss| loss.id.clone()));
            return Ok(BrokerReport { name, inventory, used_ids, ..Default::default() });
        }
        if !self.formation.identity().active {
            return Ok(BrokerReport { name, ..Default::default() });
        }

        self.waiting_callers().insert(caller, Instant::now());
        let starting = BrokerReport { name, is_starting: true, ..Default::default() };
        Ok(self.waiting.lock().clone().unwrap_or(starting))
    }

    fn waiting_callers(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        let mut callers = self.callers.lock();
        callers.retain(|_, called| called.elapsed() < CALLER_WAITS);
        callers
    }

    /// Returns once the core may open. A plan that was begun is completed even without the option.
    pub(crate) async fn accept(self: &Arc<Self>, config: &Config) -> anyhow::Result<()> {
        let LossProgress { used_ids, plan } = self.progress.lock().clone();
        let mut requested = config.accept_data_loss.as_ref();
        if let Some(id) = requested.take_if(|id| used_ids.contains(id)) {
            tracing::warn!(id, "this id has been used; remove WEIR_ACCEPT_DATA_LOSS");
        }
        let id = requested.or(plan.as_ref().map(|plan| &plan.loss.id));
        let Some(id) = id else { return Ok(()) };

        // An empty disk has nothing to agree on, and the id must not act on its later data.
        if self.formation.identity().active {
            let absent = BTreeSet::from_iter(config.absent_brokers.clone()).into_iter().collect();
            self.agree(LossRequest { id: id.clone(), absent }).await?;
        }

        *self.waiting.lock() = None;
        self.record(|progress| {
            progress.used_ids.push(id.clone());
            progress.plan = None;
        })
    }

    async fn agree(self: &Arc<Self>, request: LossRequest) -> anyhow::Result<()> {
        let id = &request.id;
        let (mut own, mut meta) = self.prepare(&request).await?;
        identity::check_name(&self.formation, &meta, &self.data)?;
        let mut logged = None;
        tokio::time::sleep(CALLS_WITHIN).await;

        loop {
            *self.waiting.lock() = Some(own.clone());
            let others = self.ask_others(&meta).await;
            let callers = Vec::from_iter(self.waiting_callers().keys().cloned());
            match own.decide(&meta, &others, &callers) {
                LossDecision::Wait(obstacle) => {
                    if logged.as_ref() != Some(&obstacle) {
                        tracing::warn!(id, "waiting to accept the loss of data: {obstacle}");
                        logged = Some(obstacle);
                    }
                    tokio::time::sleep(ASK_EVERY).await;
                }
                LossDecision::CarryOut(plan) => {
                    self.record(|progress| progress.plan = Some(*plan))?;
                    (own, meta) = self.prepare(&request).await?;
                }
                LossDecision::Refuse => {
                    let reason = "a valid majority of every group answers";
                    tracing::error!(id, "WEIR_ACCEPT_DATA_LOSS is refused: {reason}; remove it");
                    self.audit(id, Outcome::Deny, reason.to_owned());
                    return Ok(());
                }
                LossDecision::Start => {
                    tracing::warn!(id, "this id has been used; remove WEIR_ACCEPT_DATA_LOSS");
                    return Ok(());
                }
            }
        }
    }

    fn record(&self, change: impl FnOnce(&mut LossProgress)) -> anyhow::Result<()> {
        let mut progress = self.progress.lock();
        change(&mut progress);
        Ok(self.store.put_own(PROGRESS_KEY, &progress.encode_to_vec())?)
    }

    /// Carries out the stored plan unless that is done. Returns this broker's report and metadata.
    async fn prepare(
        self: &Arc<Self>,
        request: &LossRequest,
    ) -> anyhow::Result<(BrokerReport, MetadataState)> {
        let this = self.clone();
        let request = request.clone();
        let prepare = move || {
            let broker = BrokerId(this.formation.identity().broker_id);
            let store: Arc<dyn Store> = this.store.clone();
            let plan = this.progress.lock().plan.clone();

            let (mut inventory, mut meta) = Inventory::read(broker, &store)?;
            if let Some(plan) = plan.as_ref().filter(|plan| plan.fits(&inventory)) {
                this.announce(plan)?; // first, so that no crash leaves a loss unreported
                plan.carry_out(broker, &store, Clock::new().now().log_ms)?;
                (inventory, meta) = Inventory::read(broker, &store)?;
            }

            let name = this.formation.me.name.clone();
            Ok((BrokerReport { name, inventory, request, plan, ..Default::default() }, meta))
        };
        tokio::task::spawn_blocking(prepare).await?
    }

    /// Returns the reports of the members and configured peers that answer.
    async fn ask_others(&self, meta: &MetadataState) -> Vec<BrokerReport> {
        let addresses = self.formation.addresses_with(meta);
        let calls = addresses.into_iter().map(|(name, address)| async move {
            let report = ask(&self.formation, &name, &address).await;
            report.inspect_err(|error| tracing::debug!(name, %error, "no report")).ok()
        });
        futures::future::join_all(calls).await.into_iter().flatten().collect()
    }

    /// Writes the kept ends to the log and to a file, and the decision to the audit log.
    fn announce(&self, plan: &LossPlan) -> anyhow::Result<()> {
        let id = &plan.loss.id;
        let meta = MetadataState::decode(plan.metadata.state.clone())?;
        let names = |phases: &[Phase]| {
            let brokers = meta.brokers.values().filter(|broker| phases.contains(&broker.phase()));
            Vec::from_iter(brokers.map(|broker| broker.name.as_str())).join(", ")
        };
        let summary = format!(
            "continuing with brokers [{}], fencing [{}]",
            names(&[Phase::Active, Phase::Draining]),
            names(&[Phase::Lost]),
        );
        self.audit(id, Outcome::Allow, summary.clone());

        let lines = Vec::from_iter([summary].into_iter().chain(kept_ends(plan, &meta)));
        for line in &lines {
            tracing::warn!(id, "loss of data accepted: {line}");
        }
        let file = self.data.join(format!("data-loss-{id}.txt"));
        data_dir::write_synced(&file, &lines.join("\n"))
            .with_context(|| format!("cannot write {}", file.display()))
    }

    fn audit(&self, id: &str, outcome: Outcome, reason: String) {
        self.metrics.audit.record(Event {
            principal: format!("broker:{}", self.formation.me.name),
            action: "AcceptDataLoss".to_owned(),
            resource: id.to_owned(),
            reason,
            ..Event::new(Kind::Admin, outcome)
        });
    }
}

/// Describes each group that may have lost entries.
fn kept_ends(plan: &LossPlan, meta: &MetadataState) -> Vec<String> {
    let mut lines = Vec::new();
    for topic in meta.topics.values() {
        for (number, group) in topic.groups.iter().enumerate() {
            let Some(kept) = plan.groups.get(group).filter(|kept| !kept.is_complete) else {
                continue;
            };
            let is_coordinator = meta.coordinators().any(|id| id.0 == *group);
            let subject = match &*topic.spec.schedule_for {
                _ if is_coordinator => format!("coordinator {number}"),
                "" => format!("{} partition {number}", topic.name),
                target => format!("the schedule of {target} partition {number}"),
            };

            let broker = &meta.brokers[&kept.broker].name;
            let end = kept.copy.end_offset;
            lines.push(match kept.copy.last_index {
                0 => format!("{subject} has no copy left, and starts empty"),
                index if is_coordinator => {
                    format!("{subject} continues from {broker} at index {index}")
                }
                _ => format!("{subject} continues from {broker} at offset {end}"),
            });
        }
    }
    lines
}
