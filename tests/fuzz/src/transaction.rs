//! The target for transactions. Its input is a series of frames for one core with a coordinator and
//! a partition. A frame has a byte for its kind, a byte for its length, and a payload.
//!
//! | kind, modulo 6 | payload |
//! |---|---|
//! | 0 | an errand for the coordinator |
//! | 1 | a channel message |
//! | 2 | a producer's batch; its length, magic and checksum are corrected |
//! | 3 | a reservation in the partition |
//! | 4 | an update of transactions, as a follower of a coordinator applies it |
//! | 5 | none; a second passes |
//!
//! A step or a message without a target is for the partition.

use bytes::Bytes;
use prost::Message as _;
use weir_core::batch::BatchHeader;
use weir_core::effects::{PeerMessage, Reply};
use weir_core::entry::{Control, EntryContext, EntryKind, Reservation};
use weir_core::eraftpb::Entry;
use weir_core::features::LEVEL_MAX;
use weir_core::ids::{BrokerId, RaftGroupId, Ticket};
use weir_core::limits::Limits;
use weir_core::machine::channel::{ChannelMessage, Step};
use weir_core::machine::coordinator::CoordinatorState;
use weir_core::machine::coordinator::transactions::errand::Errand;
use weir_core::machine::coordinator::transactions::records::Head;
use weir_core::machine::coordinator::transactions::requests::{
    CHECK_INTERVAL_MS_MAX, TIMEOUT_MS_MAX, TransactionAnswer, TransactionCall,
};
use weir_core::machine::metadata::command::CommandKind;
use weir_core::machine::metadata::state::{Broker, MetadataState, TopicSpec};
use weir_core::machine::partition::PartitionState;
use weir_core::machine::{Machine, StateMachine as _};
use weir_sim::single::{Single, at, topic};

/// Limit of the frames of an input, which bounds the time of a run.
const FRAMES_MAX: u64 = 64;
/// The bit that marks a control batch, in the byte at `ATTRIBUTES_AT`.
const CONTROL: u8 = 0x20;
const ATTRIBUTES_AT: usize = 22;

/// The fields of a coordinator's record that concern transactions.
#[derive(Clone, PartialEq, prost::Message)]
struct Record {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bytes = "vec", tag = "9")]
    update: Vec<u8>,
}

/// The first field of an update.
#[derive(Clone, PartialEq, prost::Message)]
struct Update {
    #[prost(message, optional, tag = "1")]
    head: Option<Head>,
}

/// Runs the frames of an input. What is refused must change no state, and each state must survive
/// a checkpoint.
pub fn transaction(mut data: &[u8]) {
    let mut core = Core::start();
    let mut follower = CoordinatorState::default();
    for ticket in (1..=FRAMES_MAX).map(Ticket) {
        let [kind, length, rest @ ..] = data else { break };
        let (payload, next) = rest.split_at(rest.len().min(usize::from(*length)));
        data = next;
        match *kind % 6 {
            0 => core.errand(ticket, payload),
            1 => core.channel(payload),
            2 => core.batch(ticket, payload),
            3 => core.reserve(ticket, payload),
            4 => apply_update(&mut follower, payload),
            _ => core.wait(1_000),
        }
        core.wait(50);
    }
    let [coordinator, partition] = core.state();
    let restored = CoordinatorState::decode(&coordinator, 0).expect("it was just encoded");
    assert_eq!(restored.encode(), coordinator, "the coordinator survives a checkpoint");
    let next_offset = core.partition().next_offset;
    let restored = PartitionState::decode(&partition, next_offset).expect("it was just encoded");
    assert_eq!(restored.encode(), partition, "the partition survives a checkpoint");
    assert_eq!(restored.stable_offset(), core.partition().stable_offset());
}

fn apply_update(state: &mut CoordinatorState, update: &[u8]) {
    // Leaders take epochs from the counter of steps, which never comes near its end.
    let head = Update::decode(update).ok().and_then(|update| update.head);
    if head.is_some_and(|head| head.producer.epoch > u64::MAX / 2) {
        return;
    }
    let kind = EntryKind::Coordinator;
    let context = EntryContext { kind, base_offset: 0, count: 0, append_time_ms: 1 }.encode();
    let record = Record { name: "default/p".to_owned(), update: update.to_vec() };
    let entry = Entry { context, data: record.encode_to_vec().into(), ..Default::default() };
    let before = state.clone();
    if state.apply(&entry, LEVEL_MAX).is_err() {
        assert_eq!(*state, before, "a refused record changes nothing");
    }
    let restored = CoordinatorState::decode(&state.encode(), 0).expect("it was just encoded");
    assert_eq!(restored, *state, "the state survives a checkpoint");
}

fn is_refusal(reply: &Reply) -> bool {
    match reply {
        Reply::Transaction(outcome) => outcome.is_err(),
        other => matches!(other, Reply::Refused(_)),
    }
}

/// The only broker of a cluster.
struct Core {
    node: Single,
    coordinator: RaftGroupId,
    now_ms: u64,
}

impl Core {
    fn start() -> Self {
        let broker = Broker { id: 1, name: "b".into(), version: "1".into(), ..Default::default() };
        let mut meta = MetadataState::form("c", &[broker]);
        meta.apply(&topic("default/t", 1, TopicSpec::default())).expect("a valid topic");
        meta.feature_level = LEVEL_MAX.stored();
        let create = CommandKind::CreateCoordinators(
            meta.place_coordinators(1, &Default::default()).expect("a broker"),
        );
        meta.apply(&create.into()).expect("the first coordinators");
        let mut node = Single::new(1, &meta, Limits::default(), at(1));
        node.settle();
        let coordinator = node.metadata().coordinators().next().expect("it was created");
        let mut core = Self { node, coordinator, now_ms: 1 };
        core.wait(3_000);
        core
    }

    fn wait(&mut self, ms: u64) {
        self.node.pass_time(self.now_ms, ms);
        self.now_ms += ms;
    }

    fn machine(&self, id: RaftGroupId) -> &Machine {
        self.node.group(id).expect("the replica stays open").machine()
    }

    fn partition(&self) -> &PartitionState {
        self.machine(self.node.partition).partition().expect("a partition")
    }

    fn state(&self) -> [Bytes; 2] {
        [self.coordinator, self.node.partition].map(|id| self.machine(id).encode())
    }

    fn is_refused(&mut self, ticket: Ticket) -> bool {
        self.node.settle().iter().any(|(to, reply)| *to == ticket && is_refusal(reply))
    }

    fn aim(&self, steps: &mut [Step]) {
        for step in steps.iter_mut().filter(|step| step.target == 0) {
            step.target = self.node.partition.0;
        }
    }

    fn errand(&mut self, ticket: Ticket, payload: &[u8]) {
        let _ = TransactionAnswer::from_bytes(Bytes::copy_from_slice(payload));
        let Ok(errand) = Errand::from_bytes(payload) else { return };
        assert_eq!(Errand::from_bytes(&errand.to_bytes()).as_ref(), Ok(&errand));
        let Some(mut call) = errand.call else { return };
        // A commit whose reservations have failed is refused, and is recorded as aborted.
        let mut may_abort = false;
        // The broker that makes an errand refuses times beyond their limits.
        match &mut call {
            TransactionCall::Init(init) => init.timeout_ms = init.timeout_ms.min(TIMEOUT_MS_MAX),
            TransactionCall::Commit(commit) => {
                may_abort = commit.attempt != 0 || commit.conflict.is_some();
                self.aim(&mut commit.appends);
            }
            TransactionCall::Enlist(enlist) => self.aim(&mut enlist.participants),
            TransactionCall::Prepare(half) => {
                half.policy.after_ms = half.policy.after_ms.min(CHECK_INTERVAL_MS_MAX);
                half.policy.interval_ms = half.policy.interval_ms.min(CHECK_INTERVAL_MS_MAX);
                self.aim(&mut half.appends);
            }
            _ => {}
        }
        let before = self.state();
        self.node.transact(ticket, self.coordinator, &errand.name, call);
        if self.is_refused(ticket) && !may_abort {
            assert_eq!(self.state(), before, "a refused request changes nothing");
        }
    }

    fn channel(&mut self, payload: &[u8]) {
        let Ok(mut message) = ChannelMessage::decode(payload) else { return };
        if message.target == 0 {
            message.target = self.node.partition.0;
        }
        self.node.peer(BrokerId(2), PeerMessage::Channel(message));
    }

    fn batch(&mut self, ticket: Ticket, payload: &[u8]) {
        let Some(batch) = crate::mend::mended(payload) else { return };
        let Ok(header) = BatchHeader::validate(&batch) else { return };
        assert_eq!(batch[ATTRIBUTES_AT] & CONTROL, 0, "no control batch is valid");
        let transactions = &self.partition().transactions;
        let is_enlisted = header.producer.is_some_and(|p| transactions.is_enlisted(p.id, p.epoch));
        let before = self.state();
        self.node.produce_batch(ticket, batch.into());
        if self.is_refused(ticket) || (header.is_transactional && !is_enlisted) {
            assert_eq!(self.state(), before, "a refused batch changes nothing");
        }
    }

    fn reserve(&mut self, ticket: Ticket, payload: &[u8]) {
        let Ok(reservation) = Reservation::decode(payload) else { return };
        let control = Control { reserve: Some(Box::new(reservation)), ..Default::default() };
        let partition = self.node.partition;
        self.node.control(ticket, partition, &control);
    }
}
