//! Brokers with several shards, on a network without delays.

use super::*;
use crate::batch::{BatchHeader, synthetic};
use crate::effects::{DiskSpace, Effects, Refusal, Reply, Round};
use crate::features::{FeatureLevel, LEVEL_MAX, LEVEL_QUEUES};
use crate::ids::{BrokerId, Incarnation, Now, ReplicaId, Ticket};
use crate::limits::Limits;
use crate::machine::channel::Steps;
use crate::machine::metadata::command::{
    ApplyTopic, CommandKind, CreateCoordinators, Delete, Placement, Reassign,
};
use crate::machine::metadata::state::{Broker, MetadataState, TopicSpec};
use crate::memory_store::MemoryStore;
use crate::node::Node;
use crate::node::incarnation::IdOrigin;
use crate::node::leaders::ANNOUNCE_TICKS;
use crate::node::vitals::STALL_TICKS;
use crate::replica::Replica;
use crate::storage::{Store, StoreError, WriteOp};
use std::collections::BTreeMap;
use std::sync::Arc;

const TOPIC: &str = "default/t";
const PARTITIONS: u32 = 12;

/// The positions of a broker and of one of its shards.
type Place = (usize, usize);

fn id(broker: usize) -> BrokerId {
    BrokerId(broker as u64 + 1)
}

#[derive(Default)]
struct Cluster {
    brokers: Vec<Vec<Node>>,
    stores: Vec<Arc<MemoryStore>>,
    now: Now,
    /// A shard that neither ticks nor has effects.
    stalled: Option<Place>,
    /// A shard whose rounds wait in `unwritten`.
    slow_disk: Option<Place>,
    unwritten: Vec<Round>,
    replies: Vec<Reply>,
    sent: Vec<(Place, PeerMessage)>,
}

impl Cluster {
    /// Brokers with these numbers of shards, and a topic on all of them that the first one leads.
    fn new(counts: &[usize]) -> Self {
        Self::at_level(counts, LEVEL_MAX)
    }

    fn at_level(counts: &[usize], level: FeatureLevel) -> Self {
        let ids = Vec::from_iter(1..=counts.len() as u64);
        let broker =
            |&id| Broker { id, name: format!("b{id}"), version: "1".into(), ..Default::default() };
        let mut meta = MetadataState::form("c", &Vec::from_iter(ids.iter().map(broker)));
        meta.feature_level = level.stored();

        let mut cluster = Self::default();
        for (broker, count) in counts.iter().enumerate() {
            cluster.stores.push(Arc::default());
            let mut nodes = cluster.open(broker, *count);
            nodes[FIRST_SHARD].create_metadata_replica(ReplicaId(id(broker).0), Some(&meta));
            cluster.brokers.push(nodes);
        }
        cluster.run(40);

        cluster.command(topic(TOPIC, &ids));
        cluster.run(20);
        cluster
    }

    fn open(&self, broker: usize, count: usize) -> Vec<Node> {
        let store = self.stores[broker].clone();
        let seed = mix(self.now.mono_ms + id(broker).0);
        // The tests decide where leaders are.
        let limits = Limits { balance_after_ms: u64::MAX, ..Default::default() };
        let shards = Shards::new(count);
        let has_run = broker < self.brokers.len();
        let origin = if has_run { IdOrigin::EarlierProcess } else { IdOrigin::ThisProcess };
        let mut nodes =
            Node::open_shards(id(broker), origin, store, limits, seed, self.now, shards).unwrap();
        nodes[FIRST_SHARD].balancing.settings.paused = true;
        nodes
    }

    fn running(&self) -> Vec<Place> {
        let brokers = self.brokers.iter().enumerate();
        let all =
            brokers.flat_map(|(broker, nodes)| nodes.iter().map(move |n| (broker, n.shard())));
        all.filter(|place| self.stalled != Some(*place)).collect()
    }

    fn run(&mut self, ticks: u64) {
        for _ in 0..ticks {
            self.now = Now { mono_ms: self.now.mono_ms + 50, log_ms: self.now.log_ms + 50 };
            for (broker, shard) in self.running() {
                self.brokers[broker][shard].tick(self.now);
            }
            while self.running().into_iter().filter(|place| self.turn(*place)).count() > 0 {}
        }
    }

    /// Executes the effects of a shard. Returns true if they were inputs of any shard.
    fn turn(&mut self, place @ (broker, shard): Place) -> bool {
        let effects = self.brokers[broker][shard].take_effects();
        let messages = self.messages(broker, &effects);
        let is_busy =
            effects.round.is_some() || !effects.handoffs.is_empty() || !messages.is_empty();
        assert_eq!(effects.alarms, []);
        assert!(effects.leaders.iter().all(|group| self.brokers[broker][shard].owns(*group)));

        for (to, handoff) in effects.handoffs {
            self.brokers[broker][to].take_handoff(handoff);
        }
        match effects.round {
            Some(round) if self.slow_disk == Some(place) => self.unwritten.push(round),
            Some(round) => self.write(place, &round),
            None => {}
        }
        for fetch in effects.fetches {
            let read = self.stores[broker].entries(fetch.group, fetch.low, fetch.high, u64::MAX);
            self.brokers[broker][shard].fetched(fetch, read);
        }
        for (to, message) in messages {
            self.sent.push((place, message.clone()));
            self.deliver(broker, to.0 as usize - 1, message);
        }

        let replies = effects.replies.into_iter().filter(|(ticket, _)| *ticket != Ticket::NO_REPLY);
        self.replies.extend(replies.map(|(_, reply)| reply));
        is_busy
    }

    fn messages(&self, from: usize, effects: &Effects) -> Vec<(BrokerId, PeerMessage)> {
        let for_all = [
            effects.pulse.map(PeerMessage::Pulse),
            (!effects.announce.is_empty()).then(|| PeerMessage::Leaders(effects.announce.clone())),
            effects.leaders_hash.map(PeerMessage::LeadersHash),
            effects.disk_full.map(PeerMessage::DiskFull),
        ];
        let others = (0..self.brokers.len()).filter(|to| *to != from);
        others
            .flat_map(|to| for_all.iter().flatten().map(move |message| (id(to), message.clone())))
            .chain(effects.messages.iter().map(|(to, raft)| (*to, PeerMessage::Raft(raft.clone()))))
            .chain(
                effects.asleep.iter().map(|(to, group)| (*to, PeerMessage::Asleep(vec![*group]))),
            )
            .chain(effects.direct.iter().cloned())
            .collect()
    }

    fn deliver(&mut self, from: usize, to: usize, message: PeerMessage) {
        let nodes = &mut self.brokers[to];
        nodes[0].shards().route(message, |shard, part| nodes[shard].peer(id(from), part));
    }

    fn write(&mut self, (broker, shard): Place, round: &Round) {
        self.stores[broker].write(&round.ops).unwrap();
        self.brokers[broker][shard].synced(round.id);
    }

    fn write_waiting_rounds(&mut self) {
        for round in std::mem::take(&mut self.unwritten) {
            self.write(self.slow_disk.unwrap(), &round);
        }
    }

    fn command(&mut self, kind: CommandKind) {
        self.leader(METADATA_GROUP).command(Ticket::NO_REPLY, &kind.into());
        self.run(1);
    }

    fn groups(&self) -> Vec<RaftGroupId> {
        let meta = self.brokers[0][0].metadata();
        (0..PARTITIONS).map(|partition| meta.group_of(TOPIC, partition).unwrap()).collect()
    }

    fn group_in(&self, (broker, shard): Place) -> RaftGroupId {
        self.groups().into_iter().find(|group| self.brokers[broker][shard].owns(*group)).unwrap()
    }

    fn leader(&mut self, group: RaftGroupId) -> &mut Node {
        let nodes = self.brokers.iter_mut().flatten();
        let leaders = nodes.filter(|node| node.group(group).is_some_and(Replica::serves));
        leaders.max_by_key(|node| node.group(group).map(Replica::term)).expect("a leader")
    }

    fn publish(&mut self, group: RaftGroupId, bytes: usize) -> Option<Reply> {
        let batch = synthetic(1, None, &vec![0; bytes]);
        let header = BatchHeader::validate(&batch).unwrap();
        self.leader(group).publish(Ticket(1), group, batch.into(), &header);
        self.run(1);
        self.replies.pop()
    }

    fn append(&mut self, group: RaftGroupId) -> u64 {
        match self.publish(group, 10) {
            Some(Reply::Published { base_offset, .. }) => base_offset,
            other => panic!("{other:?}"),
        }
    }

    fn stored_partitions(&self, broker: usize) -> u32 {
        let stored = self.stores[broker].load().unwrap();
        stored.iter().filter(|stored| !stored.destroyed).count() as u32 - 1
    }

    fn stored_incarnation(&self, broker: usize, peer: usize) -> Incarnation {
        BTreeMap::from_iter(self.stores[broker].incarnations().unwrap())[&id(peer)]
    }

    fn count_sent(&self, selects: impl Fn(&PeerMessage) -> bool) -> usize {
        self.sent.iter().filter(|(_, message)| selects(message)).count()
    }
}

fn topic(name: &str, brokers: &[u64]) -> CommandKind {
    let spec =
        TopicSpec { partitions: PARTITIONS, replicas: brokers.len() as u32, ..Default::default() };
    let placements = vec![Placement { brokers: brokers.to_vec() }; PARTITIONS as usize];
    CommandKind::ApplyTopic(ApplyTopic {
        name: name.into(),
        spec,
        placements,
        ..Default::default()
    })
}

#[test]
fn groups_are_spread_evenly_whatever_the_distance_of_their_ids() {
    for (count, distance) in [(2, 4), (3, 6), (8, 4), (8, 24)] {
        let shards = Shards::new(count);
        let ids = (1..=1_000 * count as u64).map(|number| RaftGroupId(number * distance));
        let mut parts = shards.split(ids, |group| *group);
        assert!(parts.all(|(_, part)| part.len().abs_diff(1_000) < 120));
        assert_eq!(shards.of(METADATA_GROUP), FIRST_SHARD);
    }
}

#[test]
fn each_shard_has_its_share_of_a_topic_to_within_one_partition() {
    for count in [2, 3, 8, 16] {
        for first in 1..100 {
            let ids = (first..).step_by(ID_DISTANCE as usize).take(96).map(RaftGroupId);
            let mut parts = Shards::new(count).split(ids, |group| *group);
            assert!(parts.all(|(_, part)| part.len().abs_diff(96 / count) <= 1), "{count} {first}");
        }
    }
}

#[test]
fn each_start_may_have_another_number_of_shards() {
    let mut cluster = Cluster::new(&[3, 1, 2]);
    for (start, counts) in (0..).zip([[1, 4, 3], [2, 2, 1], [4, 1, 4]]) {
        for group in cluster.groups() {
            assert_eq!(cluster.append(group), start);
        }

        cluster.brokers = (0..3).map(|broker| cluster.open(broker, counts[broker])).collect();
        cluster.run(80);
        for node in cluster.brokers.iter().flatten() {
            assert!(node.groups().all(|replica| node.owns(replica.id())));
        }
    }
}

#[test]
fn no_shard_takes_part_before_the_start_is_stored_and_each_names_it_first() {
    let mut cluster = Cluster::new(&[1, 3, 1]);
    cluster.brokers[1] = cluster.open(1, 3);
    cluster.slow_disk = Some((1, FIRST_SHARD));
    cluster.sent.clear();
    cluster.append(cluster.group_in((1, 2)));
    cluster.run(10);
    assert!(cluster.sent.iter().all(|(from, _)| *from != (1, 2)));

    cluster.write_waiting_rounds();
    cluster.run(4);
    let first = cluster.sent.iter().find(|(from, _)| *from == (1, 2));
    assert!(
        matches!(first, Some((_, PeerMessage::Pulse(pulse))) if pulse.incarnation.start() == 2)
    );
}

#[test]
fn every_shard_stores_the_incarnation_of_a_sender_before_it_acknowledges() {
    let mut cluster = Cluster::new(&[1, 3]);
    let old = cluster.stored_incarnation(1, 0);
    let newest = Incarnation(old.0 + 100);
    cluster.slow_disk = Some((1, FIRST_SHARD));
    cluster.deliver(0, 1, PeerMessage::Incarnation(newest));

    cluster.append(cluster.group_in((1, 2)));
    assert_eq!(cluster.stored_incarnation(1, 0), newest);

    cluster.stores[1].apply(&WriteOp::Incarnation { broker: id(0), incarnation: old });
    assert_eq!(cluster.stored_incarnation(1, 0), newest, "after a late round of another shard");
}

#[test]
fn writes_of_any_shard_raise_the_incarnation_once() {
    let mut cluster = Cluster::new(&[3]);
    cluster.run(60);
    let before = cluster.stored_incarnation(0, 0);

    cluster.append(cluster.group_in((0, 2)));
    cluster.run(60);
    assert_eq!(cluster.stored_incarnation(0, 0), before.next_mark());
}

#[test]
fn the_incarnation_rises_while_a_write_of_the_first_shard_hangs() {
    let mut cluster = Cluster::new(&[1, 3]);
    let group = cluster.group_in((1, 2));
    cluster.run(60);
    cluster.slow_disk = Some((1, FIRST_SHARD));
    assert_eq!(cluster.publish(cluster.group_in((1, FIRST_SHARD)), 10), None);

    for _ in 0..2 {
        let copied = cluster.stored_incarnation(1, 1);
        for _ in 0..25 {
            cluster.append(group);
        }
        assert!(cluster.stored_incarnation(0, 1) > copied, "the peer would recognize a copy");
    }

    let newest = cluster.stored_incarnation(1, 1);
    cluster.write_waiting_rounds();
    assert_eq!(cluster.brokers[1][FIRST_SHARD].incarnation(), newest, "after its older mark");
}

#[test]
fn replicas_are_created_and_removed_on_disk_only_after_their_metadata() {
    let mut cluster = Cluster::new(&[3]);
    cluster.slow_disk = Some((0, FIRST_SHARD));
    let delete = CommandKind::DeleteTopic(Delete { name: TOPIC.into(), ..Default::default() });

    for (command, before, after) in [(delete, PARTITIONS, 0), (topic(TOPIC, &[1]), 0, PARTITIONS)] {
        cluster.command(command);
        cluster.write_waiting_rounds();
        cluster.run(1);
        assert_eq!(cluster.brokers[0][2].groups().count() > 0, after > 0, "it is applied");
        assert_eq!(cluster.stored_partitions(0), before);

        cluster.write_waiting_rounds();
        cluster.run(1);
        assert_eq!(cluster.stored_partitions(0), after);
    }
}

#[test]
fn the_shards_of_a_lone_broker_distrust_its_metadata_until_that_has_a_leader() {
    let mut cluster = Cluster::new(&[3]);
    let group = cluster.group_in((0, 2));
    cluster.brokers[0] = cluster.open(0, 3);
    cluster.slow_disk = Some((0, FIRST_SHARD));
    cluster.run(1);
    cluster.write_waiting_rounds();
    cluster.run(1);
    assert!(cluster.leader(group).has_outdated_metadata());

    cluster.write_waiting_rounds();
    cluster.run(1);
    assert!(cluster.brokers[0][2].has_current_metadata());
}

#[test]
fn the_quiescent_followers_of_a_stalled_shard_wake_although_another_shard_is_busy() {
    for stalled in [FIRST_SHARD, 2] {
        let mut cluster = Cluster::new(&[3, 1, 1]);
        let quiet = cluster.group_in((0, stalled));
        let busy = cluster.group_in((0, 1));
        assert!(cluster.brokers[2][0].group(quiet).unwrap().is_asleep());

        cluster.stalled = Some((0, stalled));
        for _ in 0..STALL_TICKS + 40 {
            cluster.brokers[0][1].control(Ticket::NO_REPLY, busy, &Default::default());
            cluster.run(1);
        }
        assert_ne!(cluster.leader(quiet).broker(), id(0));

        cluster.stalled = None;
        cluster.run(4);
        assert!(cluster.brokers[2][0].has_recent_contact(id(0)));
    }
}

#[test]
fn the_claims_of_all_shards_have_one_hash_and_a_wrong_one_causes_one_query() {
    let mut cluster = Cluster::new(&[3, 4]);
    let group = cluster.group_in((0, 2));
    let queries = |cluster: &Cluster| cluster.count_sent(|sent| *sent == PeerMessage::LeaderQuery);
    cluster.run(5 * ANNOUNCE_TICKS);
    assert_eq!(queries(&cluster), 0);

    for node in &mut cluster.brokers[1][1..] {
        node.known_leaders.forget(id(0));
    }
    cluster.run(4);
    assert_eq!(queries(&cluster), 1);
    assert!(cluster.brokers[1].iter().all(|node| node.known_leaders.leader_of(group).is_some()));
}

#[test]
fn a_claim_of_any_shard_ends_but_older_brokers_are_not_told() {
    for (level, ends) in [(LEVEL_QUEUES, false), (LEVEL_MAX, true)] {
        let mut cluster = Cluster::at_level(&[3, 1], level);
        let group = cluster.group_in((0, 2));
        assert!(cluster.brokers[0][FIRST_SHARD].claims.contains(group));

        cluster.leader(group).transfer_leadership(group, id(1));
        cluster.run(3 * ANNOUNCE_TICKS);
        assert!(!cluster.brokers[0][FIRST_SHARD].claims.contains(group));

        let is_end = |sent: &PeerMessage| matches!(sent, PeerMessage::Leaders(list) if list.iter().any(|claim| claim.has_ended));
        assert_eq!(cluster.count_sent(is_end) > 0, ends);
    }
}

#[test]
fn the_controller_learns_that_a_group_of_another_shard_has_settled() {
    let mut cluster = Cluster::new(&[3, 2, 1]);
    cluster.leader(METADATA_GROUP).transfer_leadership(METADATA_GROUP, id(0));
    cluster.run(4);
    cluster.command(topic("default/moved", &[1, 2]));
    cluster.run(20);

    let group = cluster.brokers[0][2].groups().last().unwrap().id();
    let assignment = |cluster: &Cluster| cluster.brokers[0][0].meta.groups[&group.0].clone();
    let expected_epoch = assignment(&cluster).epoch;
    let reassign =
        Reassign { group: group.0, expected_epoch, brokers: vec![1, 3], ..Default::default() };
    cluster.command(CommandKind::Reassign(reassign));
    assert!(!assignment(&cluster).is_settled());

    cluster.run(60);
    assert!(assignment(&cluster).is_settled());
}

#[test]
fn a_report_has_the_replicas_of_all_shards() {
    let mut cluster = Cluster::new(&[1, 3]);
    cluster.sent.clear();
    cluster.deliver(0, 1, PeerMessage::Report(Default::default()));
    cluster.run(1);

    let report = cluster.sent.iter().find_map(|sent| match sent {
        ((1, _), PeerMessage::Report(message)) => message.report.as_ref(),
        _ => None,
    });
    assert_eq!(report.unwrap().replicas.len(), PARTITIONS as usize);
}

#[test]
fn messages_of_channels_reach_the_shard_of_their_group() {
    let mut cluster = Cluster::new(&[3, 1]);
    let placements = vec![Placement { brokers: vec![1, 2] }; 16];
    cluster.command(CommandKind::CreateCoordinators(CreateCoordinators { placements }));
    cluster.run(20);

    let node = &cluster.brokers[0][1];
    let (source, coordinator) =
        (0..).zip(node.meta.coordinators()).find(|(_, id)| node.owns(*id)).unwrap();
    let target = cluster.group_in((0, 2)).0;

    // The participant answers steps with a receipt. A doubt comes from another broker's participant.
    for (content, via) in [(Content::Steps(Steps::default()), 2), (Content::Doubt(1), FIRST_SHARD)]
    {
        let message = ChannelMessage { source, target, content: Some(content) };
        cluster.deliver(1, 0, PeerMessage::Channel(message));
        cluster.turn((0, via));
        assert!(cluster.brokers[0][1].dirty.remove(&coordinator), "through shard {via}");
    }
}

#[test]
fn one_shard_may_take_most_of_the_free_space_but_all_together_take_it_once() {
    let mut cluster = Cluster::new(&[3]);
    let measure = |cluster: &mut Cluster| {
        let first = &mut cluster.brokers[0][FIRST_SHARD];
        first.set_disk(DiskSpace::Available, 100_000, first.stored_bytes());
    };
    let full = Some(Reply::Refused(Refusal::DiskFull));
    let other = cluster.group_in((0, 2));

    measure(&mut cluster);
    cluster.slow_disk = Some((0, 1));
    assert_eq!(cluster.publish(cluster.group_in((0, 1)), 70_000), None);
    assert_eq!(cluster.publish(other, 70_000), full);

    measure(&mut cluster);
    assert_eq!(cluster.publish(other, 70_000), full, "the measurement lacks the first batch");
    cluster.run(1);
    assert!(cluster.brokers[0].iter().all(Node::is_any_disk_low));

    cluster.write_waiting_rounds();
    cluster.run(1);
    measure(&mut cluster);
    assert!(matches!(cluster.publish(other, 70_000), Some(Reply::Published { .. })));
}

#[test]
fn the_memory_topics_of_all_shards_have_one_limit() {
    const LIMIT: u64 = 4 << 20;
    let mut cluster = Cluster::new(&[3]);
    cluster.brokers[0].iter_mut().for_each(|node| node.limits.memory_topics_bytes_max = LIMIT);
    let CommandKind::ApplyTopic(mut apply) = topic("default/memory", &[1]) else { unreachable!() };
    apply.spec.memory = true;
    cluster.command(CommandKind::ApplyTopic(apply));

    let groups = cluster.brokers[0].iter().map(|node| *node.volatile.groups.first().unwrap());
    let groups = Vec::from_iter(groups);
    let mut published = 0;
    for group in groups.iter().cycle().take(150) {
        let reply = cluster.publish(*group, 100_000);
        published += u64::from(matches!(reply, Some(Reply::Published { .. })));

        let shards = cluster.brokers[0].iter().zip(&groups);
        let held: u64 = shards.map(|(node, group)| node.volatile.store.bytes_of(*group)).sum();
        assert!(held <= LIMIT + 1_000, "{held}");
    }
    assert!(published * 100_000 > 2 * LIMIT, "old records make room");
}

#[test]
fn damage_that_one_shard_finds_in_the_store_moves_the_leaders_of_all() {
    let mut cluster = Cluster::new(&[3, 2, 1]);
    let group = cluster.group_in((0, 2));
    cluster.brokers[0][2].found_damage(group, StoreError::Corrupt("a table".into()));
    cluster.run(60);

    assert!(cluster.brokers[0].iter().all(|node| node.led_with_others() == 0));
    assert!(cluster.brokers[1].iter().all(|node| node.has_damaged_store(id(0))));
}

#[test]
fn a_shard_that_rarely_syncs_does_not_judge_the_disk_by_a_past_stall() {
    let mut cluster = Cluster::new(&[3]);
    cluster.slow_disk = Some((0, 1));
    for _ in 0..5 {
        cluster.publish(cluster.group_in((0, 1)), 10);
    }
    cluster.run(20);
    cluster.write_waiting_rounds();
    cluster.slow_disk = None;

    for _ in 0..40 {
        cluster.append(cluster.group_in((0, 2)));
    }
    assert_eq!(cluster.brokers[0][FIRST_SHARD].pulse().sync_ms, 1);
}

#[test]
fn a_write_that_hangs_in_one_shard_makes_the_broker_slow() {
    let mut cluster = Cluster::new(&[1, 3, 1]);
    cluster.slow_disk = Some((1, 2));
    cluster.append(cluster.group_in((1, 2)));
    cluster.run(150);
    assert!(cluster.brokers[0][0].syncs.is_slow_at(id(1)));
}
