//! Runs the core step by step in tests.

use super::core_loop::{PeerSender, Read};
use super::disk::{read, write};
use super::mailbox::Driver;
use super::threads::install;
use crate::metrics::Metrics;
use crate::runtime::view::BrokerView;
use std::sync::mpsc::Receiver;
use std::sync::{Arc, PoisonError};
use weir_core::effects::Round;
use weir_core::node::Node;
use weir_core::storage::Store;

/// The core without threads, for simulations.
pub(crate) struct Unthreaded {
    driver: Driver,
    store: Arc<dyn Store>,
    metrics: Arc<Metrics>,
    to_write: Receiver<Round>,
    to_read: Receiver<Read>,
}

impl Unthreaded {
    /// Runs the core on the threads of its callers. It advances with [`Self::turn`].
    pub(crate) fn start(
        driver: &Driver,
        node: Node,
        store: Arc<dyn Store>,
        view: Arc<BrokerView>,
        metrics: Arc<Metrics>,
        peers: impl PeerSender,
    ) -> Self {
        let (to_write, to_read) =
            install(driver, node, store.clone(), view, metrics.clone(), peers);
        Self { driver: driver.clone(), store, metrics, to_write, to_read }
    }

    /// Executes what would be done by the threads of a broker.
    pub(crate) fn turn(&self) {
        while let Ok(round) = self.to_write.try_recv() {
            write(round, &*self.store, &self.to_write, &self.driver, &self.metrics);
        }
        while let Ok(fetch) = self.to_read.try_recv() {
            read(fetch, &*self.store, &self.driver);
        }
        let mut core = self.driver.0.core.lock().unwrap_or_else(PoisonError::into_inner);
        core.as_mut().expect("it is never stopped").turn(&self.driver);
    }
}
