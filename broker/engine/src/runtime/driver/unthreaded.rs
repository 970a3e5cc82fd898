//! Runs the core step by step in tests.

use super::core_loop::PeerSender;
use super::disk::{Reader, Writer};
use super::mailbox::Driver;
use super::threads::install;
use crate::metrics::Metrics;
use crate::runtime::view::BrokerView;
use std::sync::{Arc, PoisonError};
use weir_core::node::Node;
use weir_core::storage::Store;

/// The core without threads, for simulations.
pub(crate) struct Unthreaded(Vec<(Writer, Reader)>);

impl Unthreaded {
    /// Runs the core on the threads of its callers. It advances with [`Self::turn`].
    pub(crate) fn start<P: PeerSender>(
        driver: &Driver,
        nodes: Vec<Node>,
        store: &Arc<dyn Store>,
        view: &Arc<BrokerView>,
        metrics: &Arc<Metrics>,
        peers: impl Fn(usize) -> P,
    ) -> Self {
        let start = |node: Node| {
            let peers = Box::new(peers(node.shard()));
            install(driver, node, store, view, metrics, peers)
        };
        Self(nodes.into_iter().map(start).collect())
    }

    /// Executes what would be done by the threads of a broker.
    pub(crate) fn turn(&self) {
        // The first shard comes last, so that callers see its results before the other shards do.
        for (writer, reader) in self.0.iter().rev() {
            while let Ok(round) = writer.rounds.try_recv() {
                writer.write(round);
            }
            while let Ok(read) = reader.reads.try_recv() {
                reader.read(read);
            }

            let mailbox = writer.driver.mailbox(writer.shard);
            let mut core = mailbox.core.lock().unwrap_or_else(PoisonError::into_inner);
            core.as_mut().expect("it is never stopped").turn(&writer.driver);
        }
    }
}
