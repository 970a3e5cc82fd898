//! The sending ends of [`weir_rpc::shared_stream`]s. A call that is alone is sent at once, and
//! concurrent calls for one broker share frames.

use futures::Stream;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use weir_engine::memory::Reservation;
use weir_engine::model::BrokerId;
use weir_proto::v1::publish_ack::Outcome;
use weir_rpc::forwarded::{Connector, ForwardChannel};
use weir_rpc::shared_stream::{self, SharedCall};
use weir_security::Session;

/// Time for which a stream takes calls. Its successor uses the current address and certificates,
/// and is verified again.
const OPEN_FOR: Duration = Duration::from_secs(1);
/// Time after that for which a stream waits for its outcomes.
const DRAIN_WITHIN: Duration = Duration::from_secs(10);

/// The newest stream to each broker.
#[derive(Default)]
pub(crate) struct SharedStreams(Mutex<HashMap<BrokerId, Arc<Mutex<Calls>>>>);

/// The calls of one stream.
#[derive(Default)]
struct Calls {
    /// `None` once the stream takes no further call
    queue: Option<mpsc::UnboundedSender<SharedCall>>,
    /// A cancelled call keeps its memory, because its request may still be queued.
    unanswered: HashMap<u64, (oneshot::Sender<Outcome>, Reservation)>,
    last_id: u64,
}

impl SharedStreams {
    /// Sends a call. The receiver fails if the call must be repeated separately.
    pub(crate) fn send(
        &self,
        connector: &Connector,
        leader: BrokerId,
        call: SharedCall,
        memory: Reservation,
    ) -> oneshot::Receiver<Outcome> {
        let (reply, outcome) = oneshot::channel();
        let Some(calls) = self.find_or_open(connector, leader) else { return outcome };

        let Calls { queue, unanswered, last_id } = &mut *calls.lock();
        *last_id += 1;
        if let Some(queue) = queue
            && queue.send(SharedCall { id: *last_id, ..call }).is_ok()
        {
            unanswered.insert(*last_id, (reply, memory));
        }
        outcome
    }

    fn find_or_open(&self, connector: &Connector, leader: BrokerId) -> Option<Arc<Mutex<Calls>>> {
        let mut streams = self.0.lock();
        let calls = streams.entry(leader).or_default();
        if calls.lock().queue.is_none() {
            // the session of the stream only proves this broker
            let peer = connector(leader, &Session::default()).ok()?;
            let (queue, queued) = mpsc::unbounded_channel();
            *calls = Arc::new(Mutex::new(Calls { queue: Some(queue), ..Calls::default() }));
            tokio::spawn(run(peer, queued, calls.clone()));
        }
        Some(calls.clone())
    }
}

async fn run(
    peer: ForwardChannel,
    queued: mpsc::UnboundedReceiver<SharedCall>,
    calls: Arc<Mutex<Calls>>,
) {
    let mut exchange = std::pin::pin!(async {
        let requests = gathered(queued, calls.clone());
        let Ok(mut acks) = shared_stream::open(peer, requests).await else { return };
        while let Ok(Some(ack)) = acks.message().await {
            let call = calls.lock().unanswered.remove(&ack.id);
            if let Some(((reply, _memory), outcome)) = call.zip(ack.outcome) {
                let _ = reply.send(outcome);
            }
        }
    });

    if timeout(OPEN_FOR, &mut exchange).await.is_err() {
        calls.lock().queue = None;
        let _ = timeout(DRAIN_WITHIN, exchange).await;
    }
    *calls.lock() = Calls::default();
}

/// The encoder puts all calls that are ready into one frame. On a busy stream, the first call of
/// a frame therefore lets the other runnable tasks add theirs.
fn gathered(
    queued: mpsc::UnboundedReceiver<SharedCall>,
    calls: Arc<Mutex<Calls>>,
) -> impl Stream<Item = SharedCall> + Send + 'static {
    futures::stream::unfold((queued, calls), |(mut queued, calls)| async move {
        let begins_frame = queued.is_empty();
        let call = queued.recv().await?;
        if begins_frame && calls.lock().unanswered.len() > 1 {
            tokio::task::yield_now().await;
        }
        Some((call, (queued, calls)))
    })
}
