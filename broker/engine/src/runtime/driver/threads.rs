//! Starts the driver's threads, and runs the core's own thread.

use super::core_loop::{CoreLoop, Disk, PeerSender, Read, SHARD};
use super::disk::{run_disk, run_reader};
use super::event_log::{EventLog, log_stall};
use super::event_text::EventText;
use super::mailbox::{Driver, Inbox};
use crate::metrics::Metrics;
use crate::runtime::exit::{EndOnPanic, fail_stop};
use crate::runtime::view::BrokerView;
use std::collections::HashMap;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;
use weir_core::effects::Round;
use weir_core::node::Node;
use weir_core::storage::Store;

/// Time between two turns of the core's thread that is logged, ms. It has a turn with every tick.
const STALL_MS: u64 = 1_000;

/// Runs the core on its own thread and on those of its callers, until [`Driver::stop`].
pub fn start(
    driver: &Driver,
    node: Node,
    store: Arc<dyn Store>,
    view: Arc<BrokerView>,
    metrics: Arc<Metrics>,
    peers: impl PeerSender,
) -> std::io::Result<()> {
    let thread = |name: &str| std::thread::Builder::new().name(name.into());
    let to = store.clone();
    let counted = metrics.clone();
    let (to_write, to_read) = install(driver, node, store.clone(), view, metrics, peers);
    let reader = driver.clone();
    thread("weir-reader").spawn(move || run_reader(&*store, &to_read, &reader))?;
    let writer = driver.clone();
    let disk_thread =
        thread("weir-disk").spawn(move || run_disk(&*to, &to_write, &writer, &counted))?;
    let driver = driver.clone();
    let (ready, is_ready) = channel::<()>();
    thread("weir-node").spawn(move || {
        let _ = driver.0.thread.set(std::thread::current());
        drop(ready);
        run(&driver, disk_thread);
    })?;
    let _ = is_ready.recv(); // the thread can be woken from now on
    Ok(())
}

/// Passes the core to the driver. Returns the rounds to write and the entries to read.
pub(super) fn install(
    driver: &Driver,
    node: Node,
    store: Arc<dyn Store>,
    view: Arc<BrokerView>,
    metrics: Arc<Metrics>,
    peers: impl PeerSender,
) -> (Receiver<Round>, Receiver<Read>) {
    let (rounds, to_write) = channel();
    let (reads, to_read) = channel();
    let disk = Disk { rounds, reads, handed: 0, synced: 0 };
    let peers = Box::new(peers);
    let waiting = HashMap::new();
    let busy_seconds = metrics.core_busy.with_label_values(&SHARD);
    let core = CoreLoop {
        node,
        store,
        view,
        metrics,
        busy_seconds,
        peers,
        disk,
        waiting,
        event_log: EventLog::default(),
        last_ticket: 0,
        stop: None,
    };
    *driver.0.core.lock().unwrap_or_else(PoisonError::into_inner) = Some(core);
    (to_write, to_read)
}

/// Main loop of the core's own thread.
fn run(driver: &Driver, disk_thread: JoinHandle<()>) {
    let _end = EndOnPanic("the core's thread");
    let mut last_turn_ms: Option<u64> = None;
    let ended = loop {
        let mut place = driver.0.core.lock().unwrap_or_else(|_| fail_stop("the core panicked"));
        let Some(core) = place.as_mut() else { return };
        core.turn(driver);
        if core.stop.is_some() {
            break place.take();
        }

        let now_ms = core.view.now().mono_ms;
        let gap_ms = now_ms.saturating_sub(last_turn_ms.replace(now_ms).unwrap_or(now_ms));
        if gap_ms >= STALL_MS {
            log_stall(EventText::of(&core.node), gap_ms, &core.metrics.log_limiter);
        }

        let pause_ms = core.node.next_tick_ms().saturating_sub(now_ms);
        drop(place);
        if driver.inbox().events.is_empty() {
            // at least 1 ms, so that other threads can take the lock
            std::thread::park_timeout(Duration::from_millis(pause_ms.max(1)));
        }
    };
    let inbox =
        std::mem::replace(&mut *driver.inbox(), Inbox { ended: true, ..Default::default() });
    drop(inbox); // callers waiting for an answer see that none will come
    if let Some(core) = ended {
        core.end(disk_thread);
    }
}
