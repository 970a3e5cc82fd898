//! A Weir broker: the shell that runs [`weir_core`] with threads, disks and connections. [`start`]
//! runs one in this process; `weir-broker` is its program.

#![deny(clippy::print_stdout, clippy::print_stderr)] // see `output`

pub mod archive;
pub mod archive_tools;
pub mod config;
pub mod data_dir;
mod data_loss;
mod database_garbage;
mod deleted_files;
pub mod disk_space;
pub mod export;
pub mod files;
mod identity;
mod issuer_keys;
mod listen;
mod logging;
pub mod memory;
mod payload_files;
pub mod processors;
mod reload;
pub mod scrub;
mod settings;
mod stopped;
pub mod verify;

pub use weir_stderr::{outln, output};

use anyhow::Context as _;
use config::Config;
use data_dir::CanReplace;
use data_loss::DataLoss;
use disk_space::DiskReserve;
use futures::future::BoxFuture;
use listen::Ports;
use reload::InUse;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::watch;
use weir_core::features::{FeatureLevel, LEVEL_SECURITY};
use weir_core::ids::{BrokerId, METADATA_GROUP, ReplicaId};
use weir_core::limits::Limits;
use weir_core::machine::metadata::command::CommandKind;
use weir_core::machine::metadata::state::{Broker, MetadataState};
use weir_core::node::Node;
use weir_core::node::incarnation::IdOrigin;
use weir_core::shards::{FIRST_SHARD, Shards};
use weir_core::storage::{Store, StoreError};
use weir_engine::memory::budget::Budget;
use weir_engine::metrics::Metrics;
use weir_engine::runtime::clock::Clock;
use weir_engine::runtime::driver::{self, Driver};
use weir_engine::runtime::view::BrokerView;
use weir_engine::{Engine, is_ready_and_led, runtime::exit};
use weir_grpc::GrpcContext;
use weir_peer::formation::{Formation, Identity};
use weir_peer::introductions::Introductions;
use weir_peer::peers::Peers;
use weir_peer::remote::RemoteBrokers;
use weir_peer::service::{self, PeerService};
use weir_settings_file::Settings;
use weir_store::rocks::RocksStore;
use weir_store::space::StoreMemory;

/// A broker running in this process.
pub struct Running {
    /// Bound address of the main client listener at the start.
    pub client: SocketAddr,
    /// Bound address of the admin listener.
    pub admin: SocketAddr,
    /// Bound address of the peer listener.
    pub peer: SocketAddr,
    /// Bound address of the listener for metrics and health.
    pub metrics: SocketAddr,
    /// Id of this broker.
    pub broker: BrokerId,
    /// State that the core publishes.
    pub view: Arc<BrokerView>,
    driver: Driver,
    context: GrpcContext,
    report: weir_grpc::Report,
    settings: watch::Receiver<Arc<Settings>>,
    store: Weak<RocksStore>,
    clients: Arc<weir_net::Limits>,
    _registration: Option<weir_proto::inproc::Registration>,
}

/// Creates the runtime that suits a broker. Its workers follow the number of processors, unless
/// `TOKIO_WORKER_THREADS` is set.
pub fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        builder.worker_threads(processors::workers(processors::available()));
    }
    builder.enable_all().build()
}

/// Starts a broker: opens its data, obtains its identity (forming or joining a cluster if
/// necessary), and serves. Its pools follow [`memory::VARIABLE`], or else the limit of its cgroup.
pub fn start(config: Config) -> BoxFuture<'static, anyhow::Result<Running>> {
    Box::pin(async {
        start_within(config, memory::of_environment().map_err(anyhow::Error::msg)?).await
    })
}

/// As [`start`], for a broker that may use this much memory, in bytes.
pub fn start_within(
    config: Config,
    memory_limit: u64,
) -> BoxFuture<'static, anyhow::Result<Running>> {
    memory::report(memory_limit);
    Box::pin(open_and_serve(config, Budget::new(memory_limit.try_into().unwrap_or(usize::MAX))))
}

async fn open_and_serve(config: Config, budget: Budget) -> anyhow::Result<Running> {
    let peers = config.peer_list().map_err(anyhow::Error::msg)?;
    prepare(&config)?;
    let shares =
        files::shares(files::raise(), config.connections_max).map_err(anyhow::Error::msg)?;
    if shares.clients < config.connections_max && config.connections_max != config::CONNECTIONS_MAX
    {
        tracing::warn!(
            connections = shares.clients,
            "the limit of open files allows fewer clients than --connections-max; raise ulimit -Hn"
        );
    }
    let metrics = Arc::new(Metrics::default());
    if config.settings.is_none() {
        // no caller has an identity, so the lines would only clutter a terminal
        metrics.audit.redirect(Box::new(|line| tracing::debug!("{line}")));
    }
    let ports = Ports::open(&config, shares, &metrics).await?;
    let reserve = disk_space::DiskReserve::open(&config.data);
    let dialer = ports.dialer.clone();
    let can_replace = identity::others_can_replace(
        peers.clone(),
        config.name.clone(),
        config.data.clone(),
        dialer.clone(),
    );
    let memory = StoreMemory {
        memtables: budget.memtables.limit() as u64,
        block_cache: budget.block_cache.limit(),
    };
    let data_dir::Opened { store, rebuilt } =
        data_dir::open(&config.data, config.accept_loss, memory, can_replace.clone()).await?;
    let expected = expected_cluster_id(&config);
    let me = own_entry(&config, &ports);
    let formation = Arc::new(identity::open(me.clone(), peers, expected, store.clone(), dialer)?);
    check_cluster(&config, &formation.identity())?;
    // before the peer port is served, where another broker may assign an id
    let origin = match formation.identity().broker_id {
        0 => IdOrigin::ThisProcess,
        _ if data_dir::is_outgrown(&config.data) => IdOrigin::Outgrown,
        _ => IdOrigin::EarlierProcess,
    };
    store.handle_accepted_loss(|| {
        identity::mark_rolled_back(&store, BrokerId(formation.identity().broker_id))
    })?;
    let for_peers = Arc::new(OnceLock::new());
    report_recovery(&store, rebuilt, &metrics);
    let service = PeerService { formation: formation.clone(), context: for_peers.clone() };
    let data_loss = DataLoss::open(&config, store.clone(), formation.clone(), metrics.clone())?;
    ports.serve_peers(&config, service, data_loss.service(for_peers.clone()), &metrics, &budget);
    data_loss.accept(&config).await?;
    let (identity, known) = formation.establish().await?;
    let broker = BrokerId(identity.broker_id);
    data_dir::record_cluster_id(&config.data, &identity.cluster_id)
        .and_then(|()| data_dir::delete_renaming_reason(&config.data))
        .with_context(|| format!("cannot write to {}", config.data.display()))?;
    let weak_store = Arc::downgrade(&store);
    let introductions = Arc::new(Introductions::new(&formation, known));
    let remote = Arc::new(RemoteBrokers::new(formation.clone()));
    let (view, driver) =
        start_core(&config, &budget, &formation, origin, store, &introductions, &metrics).await?;
    let settings = ports.engine_settings.clone();
    let engine =
        Engine::new(view.clone(), driver.clone(), metrics, remote.clone(), settings, budget);
    archive::prepare(&engine);
    let api = weir_engine::Broker::new(engine.clone());
    let connector =
        weir_peer::forwarding::connector(&api, view.clone(), remote.clone(), ports.dialer.clone());
    let gateway = weir_gateway::Gateway::new(api.clone(), connector.clone());
    let context = GrpcContext::new(gateway, logging::set_filter, ports.report());
    let context = context.with_relay(connector);
    let data = config.data.clone();
    let _ = for_peers.set(service::PeerContext {
        on_outgrown: Arc::new(move |caller| data_dir::exit_outgrown(&data, caller.0)),
        filters: api.subscriptions.filters.clone(),
        inboxes: api.inboxes.clone(),
        transactions: api.transactions.clone(),
        survey: api.survey.clone(),
        engine: engine.clone(),
        introductions,
        arrivals: Arc::default(),
        doubles: Arc::default(),
        remote,
    });
    let registration =
        ports.serve_clients(&config, &context).inspect_err(|_| drop(driver.stop()))?;
    spawn_monitors(&config.data, &engine, &weak_store, reserve, can_replace);
    let keys = issuer_keys::keep_current(engine.clone(), api.clone(), config.key_fetch_interval);
    exit::spawn("the fetcher of keys", keys);
    exit::spawn("the archiver", archive::supervise(engine.clone(), ports.settings.clone()));
    exit::spawn("the search for strays", weir_peer::strays::watch(formation, view.clone()));
    spawn_tasks(api, shares);
    let me = Broker { id: broker.0, ..me };
    exit::spawn("the address updater", keep_addresses(engine, me, ports.in_use.clone()));
    let [client, peer, admin, metrics_at] = ports.addresses;
    let name = &config.name;
    let version = env!("CARGO_PKG_VERSION");
    tracing::info!(
        %name, %version, %broker, %client, %admin, %peer, metrics = %metrics_at,
        shards = driver.shards().count(),
        "serving"
    );
    Ok(Running {
        client,
        admin,
        peer,
        metrics: metrics_at,
        broker,
        view,
        driver,
        context,
        report: ports.report(),
        settings: ports.settings,
        store: weak_store,
        clients: ports.clients,
        _registration: registration,
    })
}

/// Checks the configuration and the machine, and creates and checks the data folder.
fn prepare(config: &Config) -> anyhow::Result<()> {
    config.check().map_err(anyhow::Error::msg)?;
    weir_store::processor::check().map_err(anyhow::Error::msg)?;
    data_dir::create(&config.data)
        .with_context(|| format!("cannot create {}", config.data.display()))?;
    if config.settings.is_some() && data_dir::is_public(&config.data) {
        let store = data_dir::database(&config.data);
        tracing::warn!(store = %store.display(), "every user can read the store; run chmod o= on it");
    }
    disk_space::check(&config.data).map_err(anyhow::Error::msg)
}

/// Returns the id of the cluster to which this broker must belong; empty if any is accepted.
fn expected_cluster_id(config: &Config) -> String {
    if config.cluster_id.is_empty() {
        data_dir::cluster_id(&config.data)
    } else {
        config.cluster_id.clone()
    }
}

/// Returns the entry of this broker for the metadata, without an id.
fn own_entry(config: &Config, ports: &Ports) -> Broker {
    let [_, peer, admin, _] = ports.addresses;
    // A port on loopback cannot be reached at the host that clients use.
    let internal =
        |at: SocketAddr| if at.ip().is_loopback() { at.to_string() } else { config.advertised(at) };
    Broker {
        name: config.name.clone(),
        client_address: ports.in_use.borrow().listeners[0].advertised.clone(),
        peer_address: internal(peer),
        admin_address: internal(admin),
        rack: config.rack.clone(),
        rebuilt_because: data_dir::read_renaming_reason(&config.data),
        feature_level_max: config.feature_level_max,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    }
}

/// Counts and logs the repairs that opening the store needed.
fn report_recovery(store: &RocksStore, rebuilt: bool, metrics: &Metrics) {
    if rebuilt {
        metrics.store_rebuilt();
    }
    metrics.torn_bytes.set(store.torn_bytes() as i64);
    if store.torn_bytes() > 0 {
        tracing::warn!(
            bytes = store.torn_bytes(),
            "the write-ahead log had a torn tail; an unfinished write was discarded"
        );
    }
}

/// Refuses the volume of another cluster, which would answer the clients of this one.
fn check_cluster(config: &Config, identity: &Identity) -> anyhow::Result<()> {
    let (wanted, found) = (&config.cluster_id, &identity.cluster_id);
    anyhow::ensure!(
        wanted.is_empty() || !identity.active || wanted == found,
        "{} belongs to the cluster {found}, and this broker to {wanted}; give the broker its own \
         volume or an empty one, the data is intact",
        config.data.display()
    );
    Ok(())
}

/// Starts the core and its streams to other brokers.
async fn start_core(
    config: &Config,
    budget: &Budget,
    formation: &Formation,
    origin: IdOrigin,
    store: Arc<RocksStore>,
    introductions: &Arc<Introductions>,
    metrics: &Arc<Metrics>,
) -> anyhow::Result<(Arc<BrokerView>, Driver)> {
    let identity = &formation.identity();
    let broker = BrokerId(identity.broker_id);
    let cluster_id = identity.cluster_id.clone();
    let clock = Clock::new();
    let mut shards = open_core(config, budget, identity, origin, store.clone(), &clock)?;
    shards[FIRST_SHARD].set_peers(formation.others().iter().map(|(name, _)| name.as_str()));
    let stored = shards[FIRST_SHARD].metadata().clone();
    identity::check_name(formation, &stored, &config.data)?;
    data_dir::update_left_addresses(&config.data, |left| {
        formation.compare_addresses(&stored, left)
    })
    .with_context(|| format!("cannot write to {}", config.data.display()))?;
    identity::check_history(formation, &stored, &config.data).await?;

    let core = &shards[FIRST_SHARD];
    let driver = Driver::new(core.shards());
    let not_opened = shards.iter().flat_map(|shard| {
        shard.damaged().keys().copied().filter(|id| shard.not_opened(*id).is_some())
    });
    let not_opened = not_opened.collect();
    let to_driver = driver.clone();
    let report_damage = Arc::new(move |group, error| to_driver.report_damage(group, error));
    let view = Arc::new(BrokerView::new(broker, store.clone(), report_damage, clock, not_opened));
    view.set_startup(Some(core.startup()), None);
    let addresses = formation.addresses.clone();
    view.hide_addresses_if(Box::new(move |member| addresses.is_outdated(member)));
    if core.metadata().brokers.len() == 1 {
        tracing::info!(
            "a cluster of one broker cannot detect that its volume was rolled back to an older copy"
        );
    }
    let runtime = tokio::runtime::Handle::current();
    let mut peers = Peers::new(view.clone(), runtime, cluster_id, introductions.clone());
    let data = config.data.clone();
    peers.on_removal(move || {
        data_dir::exit_after_removal(&data, broker.0, "was removed from the cluster")
    });
    let data = config.data.clone();
    peers.on_rollback(move || {
        data_dir::exit_after_removal(&data, broker.0, "has a volume that was rolled back")
    });
    let peers = Arc::new(peers);
    exit::spawn("the caller of the members", Peers::call_until_known(Arc::downgrade(&peers)));
    let store: Arc<dyn Store> = store;
    driver::start(&driver, shards, &store, &view, metrics, |shard| peers.sender(shard))?;
    Ok((view, driver))
}

/// Starts the tasks that act without a request.
fn spawn_tasks(api: weir_engine::Broker, shares: files::Shares) {
    for (name, task) in weir_engine::tasks(&api) {
        exit::spawn(name, task);
    }
    exit::spawn("push", weir_webhook::supervise(api, shares.push));
}

/// Monitors the disk and the store.
fn spawn_monitors(
    data: &Path,
    engine @ Engine { driver, metrics, .. }: &Engine,
    store: &Weak<RocksStore>,
    reserve: DiskReserve,
    can_replace: CanReplace,
) {
    let driver = || driver.clone();
    let metrics = || metrics.clone();
    let store = || store.clone();
    let garbage = database_garbage::collect(driver(), store(), data.to_owned());
    exit::spawn("the collector of tables and blob files", garbage);
    let format = payload_files::enable(engine.clone(), store(), data.to_owned());
    exit::spawn("the upgrade of the data format", format);
    let collector = payload_files::collect(engine.clone(), store(), data.to_owned());
    exit::spawn("the collector of payload files", collector);
    exit::spawn("the scrub", scrub::run(engine.clone(), store(), data.to_owned()));
    exit::spawn("the disk-space monitor", reserve.watch(driver(), store(), metrics()));
    exit::spawn("the search for deleted files", deleted_files::watch(store(), data.to_owned()));
    let monitor = data_dir::watch(store(), driver(), metrics(), can_replace);
    exit::spawn("the store monitor", monitor);
    let audited = metrics();
    exit::spawn("the audit log", async move { audited.audit.write_counts().await });
    let limited = metrics();
    exit::spawn("the log limiter", async move { limited.log_limiter.write_counts().await });
    let earlier = data_dir::watch_renamed(data.to_owned(), metrics());
    exit::spawn("the monitor of earlier stores", earlier);
}

/// Opens the core with the data of the store. A broker that has just formed a cluster starts with
/// the initial metadata.
fn open_core(
    config: &Config,
    budget: &Budget,
    identity: &Identity,
    origin: IdOrigin,
    store: Arc<RocksStore>,
    clock: &Clock,
) -> anyhow::Result<Vec<Node>> {
    let feature_level_max = FeatureLevel::new(config.feature_level_max);
    let tail_bytes_max = budget.tails.limit() as u64;
    let memory_topics_bytes_max = budget.memory_topics.limit() as u64;
    let limits =
        Limits { feature_level_max, tail_bytes_max, memory_topics_bytes_max, ..Default::default() };
    let id = identity.broker_id;
    let seed = uuid::Uuid::new_v4().as_u64_pair().0;
    let by_default = processors::default_shards(processors::available(), budget.tails.limit());
    let shards = Shards::new(config.shards.unwrap_or(by_default));

    let opened = Node::open_shards(BrokerId(id), origin, store, limits, seed, clock.now(), shards);
    let mut nodes = match opened {
        Err(StoreError::Unsupported(record)) => exit::too_old(record),
        Err(error) if error.is_damage() => {
            let data = config.data.display();
            return Err(error).with_context(|| {
                format!(
                    "the data in {data} is damaged. The next start rebuilds it if other brokers \
                     can replace it. Otherwise restore the damaged file from a copy \
                     (`weir-broker verify {data}` names it)"
                )
            });
        }
        opened => opened?,
    };

    let core = &mut nodes[FIRST_SHARD];
    if let Some(why) = core.not_opened(METADATA_GROUP) {
        anyhow::bail!("the metadata in {} cannot be read: {why}", config.data.display());
    }
    if core.group(METADATA_GROUP).is_none()
        && !core.damaged().contains_key(&METADATA_GROUP)
        && !identity.state.is_empty()
    {
        let state = MetadataState::decode(identity.state.clone())?;
        core.create_metadata_replica(ReplicaId(id), Some(&state));
    }
    clock.warn_of_later_records(&nodes);
    Ok(nodes)
}

/// Updates this broker's addresses, rack and version in the metadata whenever they differ.
async fn keep_addresses(engine: Engine, mut me: Broker, in_use: watch::Receiver<InUse>) {
    loop {
        let meta = engine.view.metadata();
        if let [main, further @ ..] = &in_use.borrow().listeners[..] {
            me.client_address.clone_from(&main.advertised);
            if meta.feature_level() >= LEVEL_SECURITY {
                me.listeners =
                    further.iter().map(|l| (l.name.clone(), l.advertised.clone())).collect();
            }
        }
        let update = meta.broker(BrokerId(me.id)).and_then(|known| update_of(known, &me));
        let wait_ms = if update.is_some() { 200 } else { 1_000 };
        if let Some(update) = update
            && let Err(error) = engine.propose(CommandKind::UpdateBroker(update)).await
        {
            tracing::debug!(%error, "cannot update the addresses in the metadata; retrying");
        }
        weir_engine::runtime::clock::pause(Duration::from_millis(wait_ms)).await;
    }
}

/// Returns the entry that should replace the `known` one of this broker; `None` if they are equal.
fn update_of(known: &Broker, me: &Broker) -> Option<Broker> {
    // the metadata keeps these fields, whatever an update contains
    let Broker { id, name, phase, incarnation, rebuilt_because, .. } = known.clone();
    // without --rack, the rack that an administrator set stays
    let rack = if me.rack.is_empty() { known.rack.clone() } else { me.rack.clone() };
    let update = Broker { id, name, phase, incarnation, rebuilt_because, rack, ..me.clone() };
    (update != *known).then_some(update)
}

impl Running {
    /// Returns the settings that are in use.
    pub fn settings(&self) -> Arc<Settings> {
        self.settings.borrow().clone()
    }

    /// Returns the part of the response to `GetSecurity` that is about ports and certificates.
    pub fn report(&self) -> weir_proto::v1::SecurityReport {
        (self.report)()
    }

    /// What a listener in the same process may ask of the broker.
    pub fn api(&self) -> &weir_engine::Broker {
        &self.context
    }

    /// Waits until every Raft group with a replica here has a leader.
    pub async fn ready(&self) {
        while !is_ready_and_led(&self.view) || self.api().awaits_policies() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Serves the partitions of all brokers to callers in this process.
    pub fn gateway(&self) -> &weir_gateway::Gateway {
        self.context.gateway()
    }

    /// Begins to transfer the leadership of a group, if this broker has it. For tests.
    pub fn transfer_leadership(&self, group: weir_core::ids::RaftGroupId, to: BrokerId) {
        self.driver.transfer_leadership(group, to);
    }

    /// Stops gracefully: transfers leadership, closes the connections of clients, and writes checkpoints.
    pub async fn stop(self) {
        for _ in 0..40 {
            self.driver.resign();
            match self.driver.sum(Node::led_with_others).await {
                Ok(0) | Err(_) => break,
                Ok(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
        self.clients.drain().await;
        let _ = tokio::time::timeout(Duration::from_secs(10), self.driver.stop()).await;
        if let Some(store) = self.store.upgrade() {
            deleted_files::check_before_stop(store.clone()).await;
            store.stop_background_work();
        }

        let metrics = self.context.metrics();
        metrics.audit.flush();
        metrics.log_limiter.flush();
        tracing::info!(broker = %self.broker, "stopped");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use tonic::transport::Channel;
    use tonic::{Request, Status};
    use tonic_types::StatusExt as _;
    use weir_proto::v1;
    use weir_proto::v1::metadata_server::Metadata as _;

    impl Running {
        /// Starts a broker alone, for tests of its parts.
        pub(crate) async fn alone(data: &Path) -> Self {
            let config = weir_harness::broker_config(data, &[]);
            let running = start_within(config, weir_harness::MEMORY_LIMIT).await.unwrap();
            running.ready().await;
            running
        }
    }

    async fn connect(address: std::net::SocketAddr) -> Channel {
        Channel::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn refusals_of_every_service_are_counted() {
        let data = tempfile::tempdir().unwrap();
        let running = Running::alone(data.path()).await;
        let counted = |status: Status| {
            let reason = status.get_details_error_info().unwrap().reason;
            running.context.metrics().rejected.with_label_values(&[&reason]).get()
        };
        let mut admin = v1::admin_client::AdminClient::new(connect(running.admin).await);
        let no_spec = v1::ApplyTopicRequest { name: "t".into(), ..Default::default() };
        assert_eq!(counted(admin.apply_topic(no_spec).await.unwrap_err()), 1);
        // refused by the metadata, after the request itself was accepted
        let unknown = v1::DeleteRequest { name: "unknown".into(), ..Default::default() };
        assert_eq!(counted(admin.delete_subscription(unknown).await.unwrap_err()), 1);
        let mut peer = v1::peer_client::PeerClient::new(connect(running.peer).await);
        assert_eq!(counted(peer.committed(v1::CommittedRequest::default()).await.unwrap_err()), 1);
        let client = connect(running.client).await;
        let mut log = v1::log_client::LogClient::new(client.clone());
        let unknown =
            v1::FetchRequest { topic: "unknown".into(), partition: Some(0), ..Default::default() };
        assert_eq!(counted(log.fetch_stream(unknown).await.unwrap_err()), 1);
        let mut publisher = v1::publisher_client::PublisherClient::new(client);
        assert_eq!(counted(publisher.publish(v1::PublishRequest::default()).await.unwrap_err()), 1);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn clients_find_leaders_while_answers_about_status_have_no_memory() {
        let data = tempfile::tempdir().unwrap();
        let running = Running::alone(data.path()).await;
        let context = &running.context;
        let _unread = context.budget().status(Default::default()).try_take(usize::MAX).unwrap();
        let described = context.describe(Request::new(Default::default())).now_or_never();
        assert!(described.is_none(), "it waits for memory");
        let found = context.get(Request::new(Default::default())).now_or_never();
        assert!(found.is_some_and(|page| page.is_ok()));
    }

    #[test]
    fn a_broker_that_was_restarted_under_another_name_updates_its_entry_once() {
        let known = Broker { id: 1, name: "old".into(), rack: "r".into(), ..Default::default() };
        let me = Broker { name: "new".into(), version: "2".into(), ..known.clone() };
        let updated = update_of(&known, &me).unwrap();
        assert_eq!((&*updated.name, &*updated.version), ("old", "2"));
        assert_eq!(update_of(&updated, &me), None);
    }
}
