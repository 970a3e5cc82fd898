//! Many declarations at once, as for an import. They are proposed concurrently, so that they share
//! the syncs of the metadata's log.

use super::declare::QueueSpec;
use super::state::Queues;
use crate::declarations::Object;
use crate::engine::placements;
use crate::error::{Error, ErrorKind};
use futures::future::try_join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::MutexGuard;
use tokio::time::Instant;
use weir_core::machine::metadata::command::{CommandKind, DeclareExchange, Placement};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::state::{Binding, ExchangeSpec, MetadataState, Phase, TopicSpec};
use weir_core::pattern::name::{namespace, short_text};
use weir_security::Session;

/// Limit of the commands of one request that are under way.
const CONCURRENT_MAX: usize = 64;
/// Time for which further queues wait for the leaders of those before them.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(10);

/// Objects to create as a client would. Those that exist stay as they are.
#[derive(Clone, Debug, Default)]
pub struct Definitions {
    /// With their full names.
    pub exchanges: Vec<(String, ExchangeSpec)>,
    /// None is temporary.
    pub queues: Vec<QueueSpec>,
    /// They are added last.
    pub bindings: Vec<Binding>,
}

impl Queues {
    /// Lets one large check run at a time, because its definitions and its copy of the metadata are
    /// in no memory budget. Others are refused, or they would hold the budget of calls while waiting.
    pub fn admit_large_check(&self) -> Result<MutexGuard<'_, ()>, Error> {
        let busy = |_| Error::new(ErrorKind::Overloaded, "another import is being checked; retry");
        self.checking_definitions.try_lock().map_err(busy)
    }

    /// Checks all grants and quotas, and tries the objects on a copy of the metadata. Returns the
    /// version of the metadata.
    pub async fn check_definitions(
        &self,
        session: &Session,
        all: &Definitions,
    ) -> Result<u64, Error> {
        self.catch_up().await?;
        for binding in &all.bindings {
            self.authorize_listed(session, binding)?;
            tokio::task::consume_budget().await;
        }

        let meta = self.engine.view.metadata();
        let mut trial = MetadataState::clone(&meta);
        for (name, spec) in &all.exchanges {
            self.authorize_exchange(session, name, spec)?;
            self.engine.admit_declaration(session, name, "", Object::Exchange).await?;

            let change = DeclareExchange { name: name.clone(), spec: spec.clone() };
            trial.apply(&CommandKind::DeclareExchange(change).into())?;
            tokio::task::consume_budget().await;
        }

        let mut new_queues = BTreeMap::new();
        for spec in &all.queues {
            let name = &spec.subscription.topic;
            self.authorize_declaration(session, spec)?;
            if short_text(name).starts_with("amq.") {
                let text = format!("{name} has the reserved prefix amq.; choose another name");
                return Err(Error::new(ErrorKind::InvalidName, text));
            }
            if !meta.subscriptions.contains_key(name) {
                new_queues.entry(name).or_insert(spec);
            }
            tokio::task::consume_budget().await;
        }

        let new_queues = Vec::from_iter(new_queues.into_values());
        self.check_room(session, &new_queues).await?;
        for spec in new_queues {
            trial.apply(&CommandKind::DeclareQueue(self.declaration(&meta, spec, None)?).into())?;
            tokio::task::consume_budget().await;
        }

        for binding in &all.bindings {
            self.try_binding(session, &mut trial, binding)?;
            tokio::task::consume_budget().await;
        }
        Ok(meta.version)
    }

    /// Checks that new queues together fit the quotas of their namespaces, and the brokers.
    async fn check_room(&self, session: &Session, queues: &[&QueueSpec]) -> Result<(), Error> {
        let Some(first) = queues.first() else { return Ok(()) };

        let mut by_namespace = BTreeMap::<&str, Vec<&str>>::new();
        for spec in queues {
            let name = &spec.subscription.topic;
            by_namespace.entry(namespace(name)).or_default().push(name);
        }
        for names in by_namespace.into_values() {
            let object = Object::NewQueues(names.len());
            self.engine.admit_declaration(session, names[0], "", object).await?;
        }

        self.place_together(first, queues.len()).map(drop)
    }

    fn try_binding(
        &self,
        session: &Session,
        trial: &mut MetadataState,
        binding: &Binding,
    ) -> Result<(), Error> {
        let Binding { source, destination, to_exchange, .. } = binding;
        let queue = trial.subscriptions.get(destination).filter(|_| !to_exchange);
        if queue
            .and_then(|queue| queue.spec.backlog_quota)
            .is_some_and(|quota| quota.refuse_publish)
        {
            self.authorize_blocking(session, binding)?;
        }

        let tried = trial.apply(&CommandKind::Bind(binding.clone()).into()).map_err(Error::from);
        tried.map(drop).map_err(|error| {
            Error::new(
                error.kind,
                format!("binding of {source} to {destination}: {}", error.message),
            )
        })
    }

    /// Creates the objects. Returns a version of the metadata that has them.
    pub async fn declare_definitions(
        &self,
        session: &Session,
        mut all: Definitions,
    ) -> Result<u64, Error> {
        self.check_definitions(session, &all).await?;

        let meta = self.engine.view.metadata();
        all.exchanges.retain(|(name, _)| meta.routes.kind_of(name).is_none());
        all.queues.retain(|spec| !meta.subscriptions.contains_key(&spec.subscription.topic));
        all.bindings.retain(|binding| !meta.routes.bindings().contains_key(binding));

        for part in all.exchanges.chunks(CONCURRENT_MAX) {
            try_join_all(
                part.iter().map(|(name, spec)| self.declare_exchange(session, name, spec.clone())),
            )
            .await?;
        }
        for part in all.queues.chunks(CONCURRENT_MAX) {
            let placed = part.iter().zip(self.place_together(&part[0], part.len())?);
            try_join_all(placed.map(|(spec, placement)| self.declare_at(session, spec, placement)))
                .await?;
            self.await_leaders(part).await;
        }
        for part in all.bindings.chunks(CONCURRENT_MAX) {
            try_join_all(
                part.iter().map(|binding| self.change_binding(session, binding.clone(), true)),
            )
            .await?;
        }

        self.spread().await;
        Ok(self.engine.view.metadata().version)
    }

    /// Adapts the pace to the cluster. Elections that pile up delay heartbeats, and so cause further
    /// elections. The queues with a replica here stand for all.
    async fn await_leaders(&self, queues: &[QueueSpec]) {
        let view = &self.engine.view;
        let meta = view.metadata();
        let deadline = Instant::now() + LEADERS_TIMEOUT;
        for spec in queues {
            if let Some(group) = meta.group_of(&spec.subscription.topic, 0)
                && meta
                    .assignment(group)
                    .is_some_and(|placed| placed.replica_on(view.broker).is_some())
            {
                view.wait_for_leader(group, deadline).await;
            }
        }
    }

    /// Places queues like the partitions of one topic. Placed one by one, all would get the brokers
    /// that have the lowest load now.
    fn place_together(&self, first: &QueueSpec, count: usize) -> Result<Vec<Placement>, Error> {
        let meta = self.engine.view.metadata();
        let topic = self.declaration(&meta, first, None)?.topic;
        let topic = TopicSpec { partitions: count as u32, ..topic };
        placements(&meta, &self.engine.view.outages(), "", &topic)
    }

    async fn declare_at(
        &self,
        session: &Session,
        spec: &QueueSpec,
        placement: Placement,
    ) -> Result<(), Error> {
        let name = &spec.subscription.topic;
        let decide = |meta: &Metadata| {
            let mut change = self.declaration(meta, spec, None)?;
            let is_active =
                |id: &u64| meta.brokers.get(id).is_some_and(|b| b.phase() == Phase::Active);
            if placement.brokers.len() == change.brokers.len()
                && placement.brokers.iter().all(is_active)
            {
                change.brokers.clone_from(&placement.brokers);
            }
            Ok(CommandKind::DeclareQueue(change))
        };

        let _turn = self.engine.admit_declaration(session, name, "", Object::Queue).await?;
        let act = self.engine.metrics.audit.act(session, "DeclareQueue", name);
        act.end(self.change(decide).await)
    }
}
