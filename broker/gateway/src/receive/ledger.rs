//! What a consumer of a queue sends on its streams beside credit: settlements, questions, and
//! after a failover the messages that it still holds. Settlements do not wait for an answer.

use super::shares::Key;
use crate::ack_id::AckId;
use crate::links::{PATIENCE, unreachable};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::time::timeout;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::model::OffsetRange;
use weir_engine::subscribe::dispatcher::Update;
use weir_engine::subscribe::response::Counts;
use weir_engine::subscribe::{Question, SettleRange, Settlement};

/// Number of the question that follows the reclaims of a stream.
pub(super) const RECLAIMED: u64 = u64::MAX;
/// Limit of the ranges in one request.
const RANGES_MAX: usize = 10_000;

/// One partition.
#[derive(Default)]
struct Account {
    /// Offsets that were delivered and are not settled.
    held: BTreeSet<u64>,
    unsent: Vec<SettleRange>,
    question: Option<Question>,
    answer: Counts,
    stream: Stream,
    /// Notified when there is something to send.
    wake: Arc<Notify>,
}

/// What the current stream of a partition has been sent.
#[derive(Default)]
struct Stream {
    /// Until the reclaims have their effect, the leader would ignore settlements.
    is_reclaiming: bool,
    has_question: bool,
    has_cancel: bool,
}

#[derive(Default)]
struct State {
    accounts: BTreeMap<Key, Account>,
    last_question: u64,
    is_cancelled: bool,
    /// Why no answer arrives any more.
    end: Option<Error>,
    /// Whether something was settled after the last question to all partitions.
    is_dirty: bool,
    /// The partition that was last asked for a message.
    last_got: Key,
}

/// The deliveries of one consumer.
#[derive(Default)]
pub struct Ledger {
    state: Mutex<State>,
    answered: Notify,
}

fn key(id: &AckId) -> Key {
    (id.topic_id, id.partition)
}

/// Requests of a listener.
impl Ledger {
    /// Settles deliveries. Those whose leases have ended meanwhile are delivered again.
    pub fn settle(&self, ids: impl IntoIterator<Item = AckId>, how: &Settlement) {
        let state = &mut *self.state.lock();
        for id in ids {
            let Some(account) = state.accounts.get_mut(&key(&id)) else { continue };
            account.held.remove(&id.offset);
            state.is_dirty = true;
            match account.unsent.last_mut() {
                Some((last, same)) if last.end == id.offset && same == how => last.end += 1,
                Some(_) => account.unsent.push((OffsetRange::one(id.offset), how.clone())),
                None => {
                    account.unsent.push((OffsetRange::one(id.offset), how.clone()));
                    account.wake.notify_one();
                }
            }
        }
    }

    /// Returns all unsettled deliveries as ones that nobody has seen.
    pub fn release_all(&self) {
        for account in self.state.lock().accounts.values_mut() {
            let mut ranges = Vec::new();
            for offset in std::mem::take(&mut account.held) {
                OffsetRange::one(offset).push_to(&mut ranges);
            }
            account.unsent.extend(Settlement::Release.of(ranges));
        }
    }

    /// Forgets a delivery that a transaction has acknowledged.
    pub fn forget(&self, id: &AckId) {
        if let Some(account) = self.state.lock().accounts.get_mut(&key(id)) {
            account.held.remove(&id.offset);
        }
    }

    /// Returns true if every delivery is settled.
    pub fn is_empty(&self) -> bool {
        self.state.lock().accounts.values().all(|account| account.held.is_empty())
    }

    /// Returns true if settlements may not have their effect yet.
    pub fn is_dirty(&self) -> bool {
        self.state.lock().is_dirty
    }

    /// Ends the deliveries with the next question.
    pub fn cancel(&self) {
        self.state.lock().is_cancelled = true;
    }

    /// Asks all partitions, and adds their answers. These pass through
    /// [`Receiver::next`](super::Receiver::next), behind the messages that were sent before.
    pub async fn ask_all(&self, purge: bool) -> Result<Counts, Error> {
        let keys = {
            let state = &mut *self.state.lock();
            state.is_dirty = false;
            Vec::from_iter(state.accounts.keys().copied())
        };
        self.ask(&keys, Question { purge, ..Question::default() }).await
    }

    /// Waits until the consumer's sink has all messages that are ready for it within its credit, or
    /// until a leader has not answered in time.
    pub async fn drain(&self) {
        let keys = self.in_turn();
        // Credit that a settlement frees reaches another partition only after the first answers.
        for _ in 0..keys.len().min(2) {
            if self.ask(&keys, Question { drain: true, ..Question::default() }).await.is_err() {
                break;
            }
        }
    }

    /// The partitions, in the order in which to ask them for a message. It differs with each call.
    pub fn in_turn(&self) -> Vec<Key> {
        let state = &mut *self.state.lock();
        let mut keys = Vec::from_iter(state.accounts.keys().copied());
        let after = keys.partition_point(|key| *key <= state.last_got);
        keys.rotate_left(after);
        state.last_got = keys.first().copied().unwrap_or_default();
        keys
    }

    /// Asks some partitions, and adds their answers.
    pub async fn ask(&self, keys: &[Key], question: Question) -> Result<Counts, Error> {
        {
            let state = &mut *self.state.lock();
            state.last_question += 1;
            for key in keys {
                let Some(account) = state.accounts.get_mut(key) else { continue };
                account.question = Some(Question { number: state.last_question, ..question });
                account.stream.has_question = false;
                account.wake.notify_one();
            }
        }
        let answered = async {
            loop {
                let answered = self.answered.notified();
                match self.sum(keys) {
                    Some(sum) => return sum,
                    None => answered.await,
                }
            }
        };
        timeout(PATIENCE, answered).await.map_err(|_| unreachable("it does not answer"))?
    }

    /// Returns `None` while a question is open.
    fn sum(&self, keys: &[Key]) -> Option<Result<Counts, Error>> {
        let state = self.state.lock();
        if let Some(end) = &state.end {
            return Some(Err(end.clone()));
        }
        let mut accounts = keys.iter().filter_map(|key| state.accounts.get(key)).peekable();
        if accounts.peek().is_none() && !keys.is_empty() {
            return Some(Err(Error::new(ErrorKind::UnknownTopic, "the topic was deleted")));
        }
        let sum = accounts.try_fold(Counts::default(), |sum, Account { question, answer, .. }| {
            question.is_none().then(|| Counts {
                number: answer.number,
                available: sum.available + answer.available,
                consumers: sum.consumers.max(answer.consumers),
                purged: sum.purged + answer.purged,
                pending: answer.pending,
            })
        });
        sum.map(Ok)
    }
}

/// Events of the streams.
impl Ledger {
    pub(super) fn is_cancelled(&self) -> bool {
        self.state.lock().is_cancelled
    }

    pub(super) fn add(&self, key: Key) {
        self.state.lock().accounts.entry(key).or_default();
    }

    /// Removes a partition that has ended for good.
    pub(super) fn remove(&self, key: Key) {
        self.state.lock().accounts.remove(&key);
        self.answered.notify_waiters();
    }

    /// Fails all questions, because no answer will be taken any more.
    pub(super) fn close(&self, why: Error) {
        self.state.lock().end.get_or_insert(why);
        self.answered.notify_waiters();
    }

    /// Begins a stream. Returns its first request if it needs one, and what announces further ones.
    pub(super) fn attached(&self, key: Key) -> (Option<Update>, Arc<Notify>) {
        let state = &mut *self.state.lock();
        let account = state.accounts.entry(key).or_default();
        let mut reclaims = Vec::new();
        account.held.iter().for_each(|offset| OffsetRange::one(*offset).push_to(&mut reclaims));
        reclaims.extend(account.unsent.iter().map(|(range, _)| *range));
        reclaims.truncate(RANGES_MAX);
        account.stream = Stream { is_reclaiming: !reclaims.is_empty(), ..Stream::default() };
        let question = Some(Question { number: RECLAIMED, ..Question::default() });
        let first = Update { reclaims, question, ..Update::default() };
        (account.stream.is_reclaiming.then_some(first), account.wake.clone())
    }

    /// Takes the next request for a stream.
    pub(super) fn next_update(&self, key: Key) -> Option<Update> {
        let state = &mut *self.state.lock();
        let account = state.accounts.get_mut(&key).filter(|one| !one.stream.is_reclaiming)?;
        let Account { unsent, stream, .. } = account;
        let later = unsent.split_off(unsent.len().min(RANGES_MAX));
        let settlements = std::mem::replace(unsent, later);
        let question = account.question.filter(|_| !stream.has_question && unsent.is_empty());
        stream.has_question |= question.is_some();
        let cancel = state.is_cancelled && !std::mem::replace(&mut stream.has_cancel, true);
        let has_content = !settlements.is_empty() || question.is_some() || cancel;
        has_content.then(|| Update { settlements, question, cancel, ..Update::default() })
    }

    pub(super) fn delivered(&self, key: Key, offsets: impl Iterator<Item = u64>) {
        if let Some(account) = self.state.lock().accounts.get_mut(&key) {
            account.held.extend(offsets);
            // after a failover, the question is repeated without asking for a second message
            account.question.iter_mut().for_each(|question| question.get = false);
        }
    }

    pub(super) fn answered(&self, key: Key, answer: Counts) {
        let mut state = self.state.lock();
        let Some(account) = state.accounts.get_mut(&key) else { return };
        if answer.number == RECLAIMED {
            account.stream.is_reclaiming = false;
            account.wake.notify_one();
        } else if account.question.take_if(|open| open.number == answer.number).is_some() {
            account.answer = answer;
            self.answered.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: Key = (7, 0);

    fn id(offset: u64) -> AckId {
        AckId { subscription_id: 1, topic_id: 7, partition: 0, offset, lease: 0 }
    }

    #[test]
    fn a_new_leader_gets_settlements_only_after_it_has_leased_their_messages_again() {
        let ledger = Ledger::default();
        assert!(ledger.attached(KEY).0.is_none());
        ledger.delivered(KEY, 0..5);
        ledger.settle([0, 1].map(id), &Settlement::Ack);
        let sent = ledger.next_update(KEY).unwrap().settlements;
        assert_eq!(sent, [(OffsetRange { start: 0, end: 2 }, Settlement::Ack)]);

        ledger.settle([id(3)], &Settlement::Ack);
        let first = ledger.attached(KEY).0.unwrap();
        assert_eq!(first.reclaims, [2, 4, 3].map(OffsetRange::one));
        assert!(ledger.next_update(KEY).is_none());
        ledger.answered(KEY, Counts { number: RECLAIMED, ..Counts::default() });
        let sent = ledger.next_update(KEY).unwrap().settlements;
        assert_eq!(sent, [(OffsetRange::one(3), Settlement::Ack)]);
        assert!(ledger.next_update(KEY).is_none() && !ledger.is_empty());
    }

    #[tokio::test]
    async fn a_question_that_nobody_answers_is_no_count_of_zero() {
        let ledger = Ledger::default();
        ledger.add(KEY);
        let (asked, ()) = tokio::join!(ledger.ask_all(false), async { ledger.remove(KEY) });
        assert_eq!(asked.unwrap_err().kind, ErrorKind::UnknownTopic);
        ledger.add(KEY);
        ledger.close(Error::stopping());
        assert_eq!(ledger.ask_all(false).await.unwrap_err().kind, ErrorKind::Stopping);
    }
}
