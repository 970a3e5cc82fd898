//! Guard against rolled-back volumes: checks that no newer data of this broker ever existed.
//!
//! An old copy of a volume forgets votes and acknowledged records, and nothing in the copy itself
//! shows that. Therefore each broker counts the starts and the progress of its data in an
//! [`Incarnation`], which other brokers remember. A broker that starts with data, or with an id from
//! an earlier process, asks the others first, and until then it neither votes nor appends.
//!
//! | state | meaning |
//! |---|---|
//! | [`Startup::Asking`] | The others are asked which incarnation of this broker they know. |
//! | [`Startup::Recording`] | They know no newer one. The next one is being written and synced. |
//! | [`Startup::TakingPart`] | The broker votes and appends. |
//! | [`Startup::RolledBack`] | A broker knows a newer one, or one of another copy. This data is never used again. |
//!
//! An incarnation is on the broker's own disk before another broker learns of it, and only then in
//! the metadata. A crash between these steps leaves the broker's own number the highest, so a
//! healthy broker never appears to be rolled back.

use super::lineage::{self, Lineage};
use crate::effects::{Alarm, Effects, Round};
pub use crate::effects::{IncarnationAnswer, IncarnationQuery, Startup};
use crate::hash::mix;
pub use crate::ids::Incarnation;
use crate::ids::{BrokerId, METADATA_GROUP};
use crate::limits::FULL_MESH_BROKERS_MAX;
use crate::machine::metadata::command::{Command, CommandKind, SetIncarnation};
use crate::machine::metadata::state::{MetadataState, Phase};
use crate::storage::WriteOp;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// Which process has received a broker's id, and so how old its data may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdOrigin {
    /// This one, by forming or joining a cluster. No other process has voted under the id.
    ThisProcess,
    /// An earlier one. Even a store without replicas may be an old copy.
    EarlierProcess,
    /// An earlier one, which found that the data is from before its cluster has grown; see
    /// [`is_outgrown_by`](super::outgrown::is_outgrown_by).
    Outgrown,
}

/// Conclusion from the answers so far.
#[derive(Debug, PartialEq, Eq)]
enum Judgement {
    /// More answers are needed.
    Wait,
    /// More of these brokers have to answer.
    WaitForWitnesses(Vec<BrokerId>),
    /// No broker knows a newer incarnation.
    Newest,
    /// A broker knows a newer incarnation.
    Old { newest: Incarnation, known_by: BrokerId },
}

/// Judges the answers that the broker `me` received about its data of incarnation `own`. `version`
/// and `members` are from its own metadata.
///
/// One answer with a newer incarnation is decisive. Otherwise, all members must have answered, or a
/// majority of members that take part, or after a while (`waited`) any majority. The wait matters
/// if a whole cluster starts: then each member may be the only one that knows the newest
/// incarnation. A cluster may serve with half of its members, so after a while the running ones of
/// the metadata's `voters` are enough, too, if they have a majority with `me`.
///
/// In a large cluster, most members know only the starts of `me`. Its witnesses must then have
/// answered as well, or after a while one of them. The loss of a zone may leave no majority of them.
fn judge(
    me: BrokerId,
    own: Incarnation,
    version: u64,
    members: &[BrokerId],
    voters: &[BrokerId],
    answers: &BTreeMap<BrokerId, IncarnationAnswer>,
    waited: bool,
) -> Judgement {
    let newest = answers.iter().max_by_key(|(_, a)| a.newest).filter(|(_, a)| a.newest > own);
    if let Some((known_by, answer)) = newest {
        return Judgement::Old { newest: answer.newest, known_by: *known_by };
    }
    // The metadata of a broker that was stopped for long may name members that were removed since.
    let members = newer_answer(answers, version).map_or(members, |a| &a.members[..]);
    if members.is_empty() {
        return Judgement::Wait; // a broker without metadata cannot tell that it is alone
    }
    let others: BTreeSet<BrokerId> = members.iter().copied().filter(|b| *b != me).collect();

    // Of equally new answers, that of a voter that stands in names one witness more.
    let latest = answers.values().max_by_key(|a| (a.version, a.witnesses.len()));
    let witnesses = || latest.iter().flat_map(|a| &a.witnesses).filter(|b| others.contains(b));
    let answered = witnesses().filter(|b| answers.contains_key(b)).count();
    let is_witnessed = answered == witnesses().count() || waited && answered > 0;
    if !is_witnessed {
        return Judgement::WaitForWitnesses(witnesses().copied().collect());
    }

    let majority = others.len().div_ceil(2);
    let from = |counts: fn(&IncarnationAnswer) -> bool| {
        others.iter().filter(|b| answers.get(b).is_some_and(counts)).count()
    };
    let all = from(|_| true);
    let running = from(|a| a.takes_part);
    if all == others.len() || running >= majority || waited && all >= majority {
        return Judgement::Newest;
    }

    let runs = |b: &BrokerId| others.contains(b) && answers.get(b).is_some_and(|a| a.takes_part);
    let can_vote = voters.iter().filter(|b| **b == me || runs(b)).count();
    if waited && running > 0 && 2 * can_vote > voters.len() {
        return Judgement::Newest;
    }
    Judgement::Wait
}

/// The answer from the newest metadata, if that is newer than `version`.
fn newer_answer(
    answers: &BTreeMap<BrokerId, IncarnationAnswer>,
    version: u64,
) -> Option<&IncarnationAnswer> {
    answers.values().filter(|a| a.version > version).max_by_key(|a| a.version)
}

/// Ticks after which any majority of answers is enough: 5 s.
const WAIT_TICKS: u64 = 100;
/// Ticks after which a start that no witness has answered raises an alarm: 10 s.
const ALARM_TICKS: u64 = 2 * WAIT_TICKS;
/// Ticks after which a large cluster's brokers are asked again although they have answered.
const ASK_AGAIN_TICKS: u64 = 20;
/// Least time between two marks, ms. A mark is added only to a round that is synced anyway.
const MARK_EVERY_MS: u64 = 1_000;
/// Ticks after which the incarnations of other brokers are written even if no round was synced: 10
/// s.
const REMEMBER_TICKS: u64 = 200;

/// The guard of one broker. The node calls it with its metadata, its pending writes `ops` and its
/// effects `out`.
#[derive(Default)]
pub(super) struct Guard {
    me: BrokerId,
    startup: Startup,
    /// Incarnation of this broker's data, on its disk.
    own: Incarnation,
    lineage: Lineage,
    /// Whether this data has run apart from the cluster, so that it knows other copies of the brokers.
    is_forked: bool,
    /// See [`IdOrigin::Outgrown`].
    is_outgrown: bool,
    /// Whether a configured peer is no member in this broker's metadata, and so may have joined later.
    pub(super) has_unknown_peer: bool,
    /// The next incarnation and the round that writes it; round 0 until that is created.
    writing: Option<(u64, Incarnation)>,
    /// Time of the last mark, monotonic ms.
    marked_ms: u64,
    /// Identifies this process in queries.
    nonce: u64,
    answers: BTreeMap<BrokerId, IncarnationAnswer>,
    /// Highest version of the metadata in the answers.
    pub(super) version_at_start: u64,
    /// The newest known incarnations of the other brokers.
    newest: BTreeMap<BrokerId, Incarnation>,
    /// Brokers whose newest incarnation is not on this disk yet.
    unwritten: BTreeSet<BrokerId>,
    /// Brokers whose newest mark is not meant for this disk, because others are their witnesses.
    in_memory: BTreeSet<BrokerId>,
    /// Tick in which the answers were last judged.
    judged_tick: u64,
    /// Whether [`Alarm::WitnessesSilent`] was raised.
    has_alarmed: bool,
    /// Brokers that started with data older than is known here.
    rolled_back: BTreeSet<BrokerId>,
}

/// This broker's own data.
impl Guard {
    /// The guard of the broker `me`, as its disk has it. Only a broker with a new id and an `empty`
    /// store has nothing that could be outdated.
    pub(super) fn open(
        me: BrokerId,
        incarnations: &[(BrokerId, Incarnation)],
        empty: bool,
        origin: IdOrigin,
        seed: u64,
    ) -> Self {
        // The start that found it out has raised the stored incarnation.
        let is_outgrown = origin == IdOrigin::Outgrown;
        let stored = incarnations.iter().find(|(b, _)| *b == me && !is_outgrown);
        let own = stored.map_or(Incarnation::default(), |(_, i)| *i);
        let is_other = |(b, _): &(BrokerId, Incarnation)| *b != me && !lineage::is_row(*b);
        let newest = incarnations.iter().copied().filter(is_other).collect();
        let lineage = Lineage::of(incarnations);
        let fresh = origin == IdOrigin::ThisProcess && empty && own == Incarnation::default();
        let startup = if fresh { Startup::TakingPart } else { Startup::Asking };
        Self { me, startup, own, lineage, is_outgrown, nonce: mix(seed), newest, ..Self::default() }
    }

    pub(super) fn startup(&self) -> Startup {
        self.startup
    }

    pub(super) fn takes_part(&self) -> bool {
        self.startup == Startup::TakingPart
    }

    /// Incarnation of this broker's data, on its disk.
    pub(super) fn incarnation(&self) -> Incarnation {
        self.own
    }

    /// Adds the next start to the writes.
    pub(super) fn record_start(&mut self, ops: &mut Vec<WriteOp>) {
        let incarnation = self.lineage.begin_start(self.own, self.nonce, ops);
        ops.push(WriteOp::Incarnation { broker: self.me, incarnation });
        self.writing = Some((0, incarnation));
    }

    /// Returns true if the metadata records the start of this process.
    pub(super) fn is_start_recorded(&self, meta: &MetadataState) -> bool {
        let recorded = Incarnation(meta.broker(self.me).map_or(0, |b| b.incarnation));
        let has_started = self.takes_part() && self.own != Incarnation::default();
        has_started && recorded.start() >= self.own.start()
    }

    fn is_asking(&self) -> bool {
        matches!(self.startup, Startup::Asking | Startup::RolledBack { .. })
    }

    /// The query about this broker's data; `None` if the broker takes part, or is about to.
    pub(super) fn query(&self) -> Option<IncarnationQuery> {
        self.is_asking().then_some(IncarnationQuery { incarnation: self.own, nonce: self.nonce })
    }

    /// Each answer lists all members, so many of them are neither requested nor judged as often.
    fn has_many_answers(&self) -> bool {
        self.answers.len() > FULL_MESH_BROKERS_MAX
    }

    /// The members according to the answers, if these are from newer metadata than `meta`.
    pub(super) fn newer_members(&self, meta: &MetadataState) -> impl Iterator<Item = BrokerId> {
        newer_answer(&self.answers, meta.version).into_iter().flat_map(|a| &a.members).copied()
    }

    /// Returns true if a broker gets the query in this tick.
    pub(super) fn asks(&self, broker: BrokerId, tick: u64) -> bool {
        !self.has_many_answers()
            || !self.answers.contains_key(&broker)
            || tick.is_multiple_of(ASK_AGAIN_TICKS)
    }

    /// Returns true for an answer to a query of this process that is still of use.
    pub(super) fn awaits(&self, answer: &IncarnationAnswer) -> bool {
        self.is_asking() && answer.nonce == self.nonce
    }

    /// Adds an answer. [`Self::decide`] considers it.
    pub(super) fn add_answer(
        &mut self,
        from: BrokerId,
        answer: IncarnationAnswer,
        out: &mut Effects,
    ) {
        let me = self.me;
        self.add_rolled_back(answer.rolled_back.iter().copied().filter(|b| *b != me), out);
        self.version_at_start = self.version_at_start.max(answer.version);
        self.answers.insert(from, answer);
    }

    /// Decides from the answers whether this broker's data may be used. After a while, fewer
    /// answers are enough.
    pub(super) fn decide(
        &mut self,
        meta: &MetadataState,
        tick: u64,
        ops: &mut Vec<WriteOp>,
        out: &mut Effects,
    ) {
        if self.startup != Startup::Asking || self.has_many_answers() && self.judged_tick == tick {
            return;
        }
        self.judged_tick = tick;

        let waited = tick >= WAIT_TICKS;
        let members: Vec<BrokerId> = members(meta).collect();

        let disputes = |answer: &IncarnationAnswer| self.is_of_other_copy(answer, meta);
        let disputing = Vec::from_iter(self.answers.values().filter(|answer| disputes(answer)));
        let mut answers = Cow::Borrowed(&self.answers);
        if disputing.iter().any(|at| at.takes_part) || 2 * disputing.len() > members.len() {
            // Every broker then takes this data for an old copy, without comparing lineages.
            self.is_forked = true;
            self.own = Incarnation::default();
        } else if !disputing.is_empty() {
            // These answers may themselves come from copies, so they neither confirm nor refute.
            answers.to_mut().retain(|_, answer| !disputes(answer));
        }

        let replicas = meta.assignment(METADATA_GROUP).into_iter().flat_map(|at| &at.replicas);
        let voters =
            Vec::from_iter(replicas.filter(|at| !at.learner).map(|at| BrokerId(at.broker)));
        // Old copies of all earlier members would confirm each other. A later one needs time to call.
        let awaits_peer =
            self.has_unknown_peer && !waited && !self.answers.values().any(|at| at.takes_part);
        match judge(self.me, self.own, meta.version, &members, &voters, &answers, waited) {
            Judgement::Wait => return,
            Judgement::Newest if self.is_outgrown => return,
            Judgement::Newest if awaits_peer => return,
            Judgement::WaitForWitnesses(witnesses) => {
                if tick >= ALARM_TICKS && !std::mem::replace(&mut self.has_alarmed, true) {
                    out.alarms.push(Alarm::WitnessesSilent { broker: self.me, witnesses });
                }
                return;
            }
            Judgement::Newest => {
                self.startup = Startup::Recording;
                self.record_start(ops);
            }
            Judgement::Old { newest, known_by } => {
                self.startup = Startup::RolledBack { newest, known_by };
                out.alarms.push(Alarm::RolledBack { broker: self.me, data: self.own, newest });
                self.add_rolled_back([self.me], out);
            }
        }
        out.startup = Some(self.startup);
    }

    /// Returns true if an answer has an earlier incarnation that this data never had. After an
    /// accepted loss, those from before it no longer count.
    fn is_of_other_copy(&self, answer: &IncarnationAnswer, meta: &MetadataState) -> bool {
        let counted = Incarnation(meta.losses.last().map_or(1, |loss| loss.incarnation))..=self.own;
        counted.contains(&answer.newest) && self.lineage.excludes(answer.newest, self.own)
    }

    /// Makes this the copy of the guard of the first shard, which alone asks and decides.
    pub(super) fn follow(&mut self, startup: Startup, own: Incarnation, now_ms: u64) {
        self.startup = startup;
        self.adopt(own, now_ms);
    }

    /// Continues from an incarnation that another shard has synced.
    pub(super) fn adopt(&mut self, incarnation: Incarnation, now_ms: u64) {
        if incarnation > self.own {
            self.own = incarnation;
            self.marked_ms = now_ms;
        }
    }

    /// Adds incarnations to a round: a new mark of this broker's own, and the newest ones of
    /// others. Only a round that is synced anyway gets more than the start of this broker.
    pub(super) fn mark_round(&mut self, round: &mut Round, now_ms: u64) {
        if let Some((number, _)) = self.writing.as_mut().filter(|(number, _)| *number == 0) {
            *number = round.id;
            self.marked_ms = now_ms;
        }
        if !round.sync || !self.takes_part() {
            return;
        }
        // The round may contain entries from these brokers. An acknowledgement of the entries then
        // proves that their incarnations are known here.
        self.write_others(&mut round.ops);
        if now_ms < self.marked_ms.saturating_add(MARK_EVERY_MS) {
            return;
        }
        self.marked_ms = now_ms;
        // On an empty disk, shards take part before the first one has stored the start.
        if self.writing.is_none() && self.own != Incarnation::default() {
            let incarnation = self.own.next_mark();
            self.writing = Some((round.id, incarnation));
            round.ops.push(WriteOp::Incarnation { broker: self.me, incarnation });
        }
    }

    /// Handles the sync of rounds up to `round`. Returns true if the broker takes part from now on.
    pub(super) fn synced(&mut self, round: u64, out: &mut Effects) -> bool {
        let written = self.writing.filter(|(number, _)| *number != 0 && *number <= round);
        let Some((_, incarnation)) = written else { return false };
        self.writing = None;
        self.own = self.own.max(incarnation);
        if self.startup != Startup::Recording {
            return false;
        }
        self.startup = Startup::TakingPart;
        self.answers.clear();
        out.startup = Some(self.startup);
        true
    }
}

/// The data of the other brokers.
impl Guard {
    /// Brokers whose volumes are known to be rolled back.
    pub(super) fn rolled_back(&self) -> &BTreeSet<BrokerId> {
        &self.rolled_back
    }

    fn add_rolled_back(&mut self, brokers: impl IntoIterator<Item = BrokerId>, out: &mut Effects) {
        let before = self.rolled_back.len();
        self.rolled_back.extend(brokers);
        if self.rolled_back.len() != before {
            out.rolled_back = Some(self.rolled_back.clone());
        }
    }

    /// Records the incarnation of a broker that takes part. Returns true if the broker was
    /// restarted.
    pub(super) fn learn(
        &mut self,
        broker: BrokerId,
        incarnation: Incarnation,
        out: &mut Effects,
    ) -> bool {
        if self.rolled_back.remove(&broker) {
            out.rolled_back = Some(self.rolled_back.clone());
        }
        let known = self.newest.entry(broker).or_default();
        if *known >= incarnation {
            return false;
        }
        let is_restarted = known.start() != incarnation.start();
        *known = incarnation;
        self.unwritten.insert(broker);
        is_restarted
    }

    /// Records a mark without writing it. A start is left to [`Self::learn`].
    pub(super) fn keep_in_memory(&mut self, broker: BrokerId, incarnation: Incarnation) {
        let Some(known) = self.newest.get_mut(&broker) else { return };
        if *known < incarnation && known.start() == incarnation.start() {
            *known = incarnation;
            self.in_memory.insert(broker);
        }
    }

    /// Lets the next round write a mark that was only kept in memory.
    pub(super) fn keep_on_disk(&mut self, broker: BrokerId) {
        self.unwritten.extend(self.in_memory.take(&broker));
    }

    /// Answers the query of a broker that does not take part yet.
    pub(super) fn answer(
        &mut self,
        from: BrokerId,
        query: IncarnationQuery,
        meta: &MetadataState,
        out: &mut Effects,
    ) -> IncarnationAnswer {
        let recorded = Incarnation(meta.broker(from).map_or(0, |b| b.incarnation));
        let known = self.newest.get(&from).copied().unwrap_or_default().max(recorded);
        let newest = if self.is_forked { Incarnation::default() } else { known };
        if newest > query.incarnation && !self.rolled_back.contains(&from) {
            let data = query.incarnation;
            out.alarms.push(Alarm::RolledBack { broker: from, data, newest });
            self.add_rolled_back([from], out);
        }
        IncarnationAnswer {
            nonce: query.nonce,
            newest,
            takes_part: self.takes_part(),
            version: meta.version,
            members: members(meta).collect(),
            rolled_back: self.rolled_back.iter().copied().collect(),
            ..IncarnationAnswer::default()
        }
    }

    fn write_others(&mut self, ops: &mut Vec<WriteOp>) {
        for broker in std::mem::take(&mut self.unwritten) {
            if let Some(incarnation) = self.newest.get(&broker).copied() {
                ops.push(WriteOp::Incarnation { broker, incarnation });
            }
        }
    }

    /// Writes the newest incarnations of other brokers if no other round has done so for a while.
    pub(super) fn write_overdue(&mut self, tick: u64, ops: &mut Vec<WriteOp>) {
        if self.takes_part() && tick.is_multiple_of(REMEMBER_TICKS) {
            self.write_others(ops);
        }
    }

    /// Commands of the metadata leader: they record starts of brokers that the metadata does not
    /// contain yet.
    pub(super) fn unrecorded_starts(&self, meta: &MetadataState) -> Vec<Command> {
        let all = self.newest.iter().map(|(b, i)| (*b, *i)).chain([(self.me, self.own)]);
        let new = all.filter(|(broker, incarnation)| {
            let recorded = meta.broker(*broker).map(|b| Incarnation(b.incarnation).start());
            recorded.is_some_and(|start| start < incarnation.start())
        });
        new.map(|(b, i)| {
            CommandKind::SetIncarnation(SetIncarnation { broker: b.0, incarnation: i.0 }).into()
        })
        .collect()
    }

    /// Forgets brokers that have left the cluster for good; ids are never used again.
    pub(super) fn forget_removed(&mut self, meta: &MetadataState, out: &mut Effects) {
        let may_return = |b: &BrokerId| {
            b.0 > meta.last_id || meta.broker(*b).is_some_and(|b| b.phase() != Phase::Lost)
        };
        self.newest.retain(|broker, _| may_return(broker));
        let before = self.rolled_back.len();
        self.rolled_back.retain(may_return);
        if self.rolled_back.len() != before {
            out.rolled_back = Some(self.rolled_back.clone());
        }
    }
}

/// Members of the cluster, which can answer queries. A drained broker that has left the metadata group
/// is none: it may be gone for good, although this disk lacks the commit of its removal.
pub(crate) fn members(meta: &MetadataState) -> impl Iterator<Item = BrokerId> {
    let group = meta.assignment(METADATA_GROUP);
    let has_left = move |id: BrokerId| {
        group.is_some_and(|group| group.replica_on(id).is_none() && !group.is_leaving(id))
    };

    let running = meta.running_brokers().map(|b| (BrokerId(b.id), b.phase()));
    running.filter(move |(id, phase)| *phase == Phase::Active || !has_left(*id)).map(|(id, _)| id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::metadata::state::Broker;
    use proptest::prelude::*;

    const ME: BrokerId = BrokerId(1);

    fn answer(newest: u64, takes_part: bool) -> IncarnationAnswer {
        IncarnationAnswer { newest: Incarnation(newest), takes_part, ..Default::default() }
    }

    fn judged(
        own: u64,
        members: u64,
        answers: &[(u64, IncarnationAnswer)],
        waited: bool,
    ) -> Judgement {
        let members: Vec<BrokerId> = (1..=members).map(BrokerId).collect();
        let answers = answers.iter().map(|(b, a)| (BrokerId(*b), a.clone())).collect();
        judge(ME, Incarnation(own), 7, &members, &members, &answers, waited)
    }

    #[test]
    fn one_broker_that_knows_a_newer_incarnation_decides() {
        let old = Judgement::Old { newest: Incarnation(6), known_by: BrokerId(3) };
        assert_eq!(judged(5, 3, &[(2, answer(5, true)), (3, answer(6, false))], false), old);
        assert_eq!(judged(5, 9, &[(3, answer(6, false))], false), old);
    }

    #[test]
    fn a_running_majority_is_enough_at_once_and_others_are_waited_for() {
        assert_eq!(judged(5, 1, &[], false), Judgement::Newest, "alone");
        assert_eq!(judged(5, 3, &[], true), Judgement::Wait);
        assert_eq!(judged(5, 3, &[(2, answer(5, true))], false), Judgement::Newest);
        assert_eq!(
            judged(5, 3, &[(2, answer(5, false))], false),
            Judgement::Wait,
            "the third may know better"
        );
        assert_eq!(judged(5, 3, &[(2, answer(5, false))], true), Judgement::Newest);
        assert_eq!(
            judged(5, 3, &[(2, answer(5, false)), (3, answer(0, false))], false),
            Judgement::Newest
        );
        assert_eq!(
            judged(5, 5, &[(2, answer(5, true))], true),
            Judgement::Wait,
            "two of five are no majority"
        );
        assert_eq!(
            judged(5, 5, &[(9, answer(5, true)), (8, answer(5, true))], true),
            Judgement::Wait,
            "no members"
        );
    }

    #[test]
    fn half_of_the_members_are_enough_only_if_they_run_and_are_a_majority_of_the_voters() {
        let members = [1, 2, 3, 4].map(BrokerId);
        let is_accepted = |from: u64, takes_part, waited| {
            let answers = [(BrokerId(from), answer(5, takes_part))].into();
            let judged = judge(ME, Incarnation(5), 7, &members, &members[..3], &answers, waited);
            judged == Judgement::Newest
        };

        assert!(is_accepted(2, true, true));
        assert!(!is_accepted(2, true, false));
        assert!(!is_accepted(2, false, true), "it may have missed the newest data, too");
        assert!(!is_accepted(4, true, true), "it is no voter");
    }

    #[test]
    fn members_that_were_replaced_while_this_broker_was_away_are_not_waited_for() {
        let newer = IncarnationAnswer {
            version: 8,
            members: [1, 4, 5].map(BrokerId).to_vec(),
            ..answer(5, true)
        };
        assert_eq!(judged(5, 3, &[(4, newer)], false), Judgement::Newest);
    }

    #[test]
    fn a_majority_without_witnesses_is_never_enough() {
        // Broker 77 is no member any more.
        let witnesses = [38, 39, 77].map(BrokerId).to_vec();
        let named = IncarnationAnswer { witnesses, ..answer(5, true) };
        let is_accepted = |last: u64, waited| {
            let answers = Vec::from_iter((2..=last).map(|broker| (broker, named.clone())));
            judged(5, 40, &answers, waited) == Judgement::Newest
        };

        assert_eq!([37, 38, 39].map(|last| is_accepted(last, false)), [false, false, true]);
        assert_eq!([37, 38, 39].map(|last| is_accepted(last, true)), [false, true, true]);
    }

    #[test]
    fn a_start_without_witnesses_raises_one_alarm_and_ends_when_a_voter_stands_in() {
        let naming = |version, witnesses: &[u64]| IncarnationAnswer {
            version,
            members: (1..=5).map(BrokerId).collect(),
            witnesses: witnesses.iter().copied().map(BrokerId).collect(),
            ..answer(5, true)
        };
        let meta = MetadataState::default();
        let mut guard =
            Guard::open(ME, &[(ME, Incarnation(5))], false, IdOrigin::EarlierProcess, 0);
        let mut out = Effects::default();

        // Broker 3 is a witness only by its outdated metadata.
        guard.add_answer(BrokerId(3), naming(7, &[3, 5]), &mut out);
        guard.add_answer(BrokerId(4), naming(8, &[5]), &mut out);
        for tick in 0..2 * ALARM_TICKS {
            guard.decide(&meta, tick, &mut Vec::new(), &mut out);
            assert_eq!(out.alarms.is_empty(), tick < ALARM_TICKS);
        }
        let witnesses = vec![BrokerId(5)];
        assert_eq!(out.alarms, [Alarm::WitnessesSilent { broker: ME, witnesses }]);
        assert_eq!(guard.startup(), Startup::Asking);

        guard.add_answer(BrokerId(2), naming(8, &[5, 2]), &mut out);
        guard.decide(&meta, 2 * ALARM_TICKS, &mut Vec::new(), &mut out);
        assert_eq!(guard.startup(), Startup::Recording);
    }

    #[test]
    fn only_a_running_broker_or_a_majority_proves_that_the_data_has_run_apart() {
        let meta =
            MetadataState::form("c", &[1, 2, 3].map(|id| Broker { id, ..Default::default() }));
        let (copied, mut ops) = (Incarnation::default().next_start(), Vec::new());
        let own = Lineage::default().begin_start(copied, 7, &mut ops);
        let mut stored = vec![(ME, own)];
        for op in ops {
            let WriteOp::Incarnation { broker, incarnation } = op else { unreachable!() };
            stored.push((broker, incarnation));
        }

        let startup = |answers: &[IncarnationAnswer]| {
            let mut guard = Guard::open(ME, &stored, false, IdOrigin::EarlierProcess, 0);
            for (from, answer) in (2..).map(BrokerId).zip(answers) {
                guard.add_answer(from, answer.clone(), &mut Effects::default());
            }
            guard.decide(&meta, WAIT_TICKS, &mut Vec::new(), &mut Effects::default());
            guard.startup()
        };
        let other = |takes_part| answer(copied.next_mark().0, takes_part);

        assert_eq!(startup(&[other(false)]), Startup::Asking);
        assert_eq!(startup(&[other(false), answer(own.0, false)]), Startup::Recording);
        assert!(matches!(startup(&[other(true)]), Startup::RolledBack { .. }));
        assert!(matches!(startup(&[other(false), other(false)]), Startup::RolledBack { .. }));
    }

    #[test]
    fn outgrown_data_is_never_used_although_its_metadata_has_no_other_broker() {
        let meta = MetadataState::form("c", &[Broker { id: ME.0, ..Default::default() }]);
        let mut guard = Guard::open(ME, &[(ME, Incarnation(9))], false, IdOrigin::Outgrown, 0);
        let mut out = Effects::default();
        guard.decide(&meta, WAIT_TICKS, &mut Vec::new(), &mut out);
        assert_eq!(guard.startup(), Startup::Asking);

        guard.add_answer(BrokerId(2), answer(5, true), &mut out);
        guard.decide(&meta, WAIT_TICKS, &mut Vec::new(), &mut out);
        let known_by = BrokerId(2);
        assert_eq!(guard.startup(), Startup::RolledBack { newest: Incarnation(5), known_by });
    }

    #[test]
    fn brokers_that_start_together_wait_for_a_peer_that_their_metadata_lacks() {
        let brokers = [1, 2].map(|id| Broker { id, ..Default::default() });
        let meta = MetadataState::form("c", &brokers);
        let startup = |has_unknown_peer, takes_part, tick| {
            let mut guard =
                Guard::open(ME, &[(ME, Incarnation(5))], false, IdOrigin::EarlierProcess, 0);
            guard.has_unknown_peer = has_unknown_peer;
            guard.add_answer(BrokerId(2), answer(5, takes_part), &mut Effects::default());
            guard.decide(&meta, tick, &mut Vec::new(), &mut Effects::default());
            guard.startup()
        };

        assert_eq!(startup(true, false, 0), Startup::Asking);
        assert_eq!(startup(true, false, WAIT_TICKS), Startup::Recording);
        assert_eq!(startup(true, true, 0), Startup::Recording);
        assert_eq!(startup(false, false, 0), Startup::Recording);
    }

    #[test]
    fn only_the_starts_of_a_distant_broker_are_written_until_it_becomes_a_neighbour() {
        let peer = BrokerId(2);
        let first = Incarnation::default().next_start();
        let second = first.next_start();
        let mut guard = Guard::open(ME, &[], true, IdOrigin::ThisProcess, 0);
        let rows = |guard: &mut Guard| {
            let mut ops = Vec::new();
            guard.write_others(&mut ops);
            ops.len()
        };

        let written = [first, first.next_mark(), second, second.next_mark()].map(|incarnation| {
            guard.keep_in_memory(peer, incarnation);
            guard.learn(peer, incarnation, &mut Effects::default());
            rows(&mut guard)
        });
        assert_eq!(written, [1, 0, 1, 0]);

        guard.keep_on_disk(peer);
        assert_eq!(rows(&mut guard), 1);
    }

    #[test]
    fn starts_and_marks_only_grow() {
        let first = Incarnation::default().next_start();
        assert!(first.next_mark() > first && first.next_mark().next_start() > first.next_mark());
        let last = Incarnation(u64::MAX);
        assert!(last.next_mark() >= last && last.next_start().start() == last.start());
    }

    proptest! {
        /// Each step of a start may be the last before a crash, and each message may be lost or
        /// late.
        #[test]
        fn a_healthy_broker_is_never_taken_for_one_that_was_rolled_back(
            steps in proptest::collection::vec(0u8..4, 1..200)
        ) {
            let (mut disk, mut announced, mut recorded) = Default::default();
            for step in steps {
                match step {
                    0 => disk = Incarnation::next_start(disk),
                    1 => disk = disk.next_mark(),
                    2 => announced = disk,
                    _ => recorded = announced.max(recorded),
                }
                let known = answer(announced.max(recorded).0, true);
                prop_assert_eq!(judged(disk.0, 3, &[(2, known)], false), Judgement::Newest);
            }
        }

        /// A copy from before the last mark that another broker knows is always found by that
        /// broker.
        #[test]
        fn an_older_copy_is_found_by_every_broker_that_knows_a_newer_mark(
            copy in 0u64..1 << 40, more in 1u64..1 << 40
        ) {
            let found = judged(copy, 3, &[(2, answer(copy + more, false))], true);
            let newest = Incarnation(copy + more);
            prop_assert_eq!(found, Judgement::Old { newest, known_by: BrokerId(2) });
        }
    }
}
