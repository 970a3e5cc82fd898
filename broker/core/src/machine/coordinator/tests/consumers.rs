//! Groups of the consumer protocol: single rules, and random clients against the invariants.

use super::*;
use crate::features::{LEVEL_ASSIGNORS, LEVEL_KAFKA};
use GroupError::*;
use proptest::prelude::*;

const TOPIC: u64 = 1;
const CONSUMER_SESSION_MS: u64 = 45_000;

fn partitions(indexes: &[u32]) -> Vec<TopicPartition> {
    indexes.iter().map(|index| TopicPartition { topic: TOPIC, index: *index }).collect()
}

/// A heartbeat at a broker whose metadata has a version equal to the size of the topic.
fn sized(id: &str, epoch: i32, size: u32) -> ConsumerBeat {
    ConsumerBeat {
        caller: caller(id, epoch),
        rebalance_ms: (epoch == 0).then_some(REBALANCE_MS as u32),
        versions: Versions { metadata: size.into(), grants: 0 },
        topics: Some(vec![TopicSize { id: TOPIC, partitions: size }]),
        ..Default::default()
    }
}

fn beat(id: &str, epoch: i32) -> ConsumerBeat {
    sized(id, epoch, 2)
}

fn report(id: &str, epoch: i32, owned: &[u32]) -> ConsumerBeat {
    ConsumerBeat { owned: Some(partitions(owned)), ..beat(id, epoch) }
}

fn of_instance(mut beat: ConsumerBeat) -> ConsumerBeat {
    beat.caller.instance_id = Some("i".into());
    beat
}

impl Shard {
    /// Returns the epoch and the numbers of the assigned partitions.
    fn beat(&mut self, beat: ConsumerBeat) -> Result<(i32, Option<Vec<u32>>), GroupError> {
        match self.ask(GroupRequest::Beat(Box::new(beat)))? {
            GroupAnswer::Beaten(Beaten { epoch, assignment, .. }) => {
                Ok((epoch, assignment.map(|all| all.iter().map(|p| p.index).collect())))
            }
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    fn expect(&mut self, beat: ConsumerBeat, epoch: i32, assigned: &[u32]) {
        assert_eq!(self.beat(beat), Ok((epoch, Some(assigned.to_vec()))));
    }

    fn commit_in(&mut self, by: Caller, partition: u32, offset: i64) -> Option<GroupError> {
        let offset = Offset { topic: TOPIC, partition, offset, ..Default::default() };
        self.ask(GroupRequest::Commit(by, vec![offset])).err()
    }

    /// Forms a group in which `a` has epoch 1, and must revoke partition 1 for `b`.
    fn revoking() -> Self {
        let mut shard = Self::new();
        shard.expect(beat("a", 0), 1, &[0, 1]);
        shard.expect(beat("b", 0), 2, &[]);
        shard.expect(beat("a", 1), 1, &[0]);
        shard
    }
}

#[test]
fn a_partition_moves_only_after_its_holder_has_revoked_it() {
    let mut shard = Shard::revoking();
    shard.fail_over();
    shard.expect(report("a", 1, &[0, 1]), 1, &[0]);
    assert_eq!(shard.beat(report("b", 2, &[])), Ok((2, None)));
    assert_eq!(shard.describe().phase(), GroupPhase::Reconciling);
    shard.expect(report("a", 1, &[0]), 2, &[0]);
    shard.expect(beat("b", 2), 2, &[1]);
    shard.expect(beat("b", 2), 2, &[1]); // until it is confirmed
    assert_eq!(shard.beat(report("b", 2, &[1])), Ok((2, None)));
    assert_eq!(shard.describe().phase(), GroupPhase::Stable);
    let quiet = GroupRequest::Beat(Box::new(beat("b", 2)));
    shard.act(|leader, now, out| {
        leader.handle(Ticket(0), GROUP, quiet, now, out);
        assert_eq!(out.records, []);
    });
}

#[test]
fn a_lost_answer_is_repeated_and_a_fenced_member_joins_again() {
    let mut shard = Shard::revoking();
    shard.expect(report("a", 1, &[0]), 2, &[0]);
    shard.beat(beat("b", -1)).unwrap();
    shard.expect(report("a", 1, &[0]), 2, &[0]);
    shard.expect(beat("a", 2), 3, &[0, 1]);
    assert_eq!(
        [1, 4].map(|epoch| shard.beat(beat("a", epoch)).unwrap_err()),
        [FencedEpoch, FencedEpoch]
    );
    assert_eq!(shard.beat(beat("b", 2)), Err(UnknownMember));
    shard.expect(beat("a", 0), 3, &[0, 1]);
}

#[test]
fn an_earlier_epoch_commits_only_in_partitions_that_the_member_has_held_since() {
    let mut shard = Shard::revoking();
    assert_eq!(shard.commit_in(caller("a", 1), 1, 1), None, "before it revokes");
    shard.expect(report("a", 1, &[0]), 2, &[0]);
    assert_eq!(shard.commit_in(caller("a", 1), 0, 2), None);
    assert_eq!(shard.commit_in(caller("a", 1), 1, 3), Some(StaleEpoch));
    shard.beat(beat("b", -1)).unwrap();
    shard.expect(beat("a", 2), 3, &[0, 1]);
    for (by, refusal) in [(("a", 1), StaleEpoch), (("a", 4), StaleEpoch), (("", -1), UnknownMember)]
    {
        assert_eq!(shard.commit_in(caller(by.0, by.1), 1, 4), Some(refusal));
    }
}

#[test]
fn a_member_is_removed_without_heartbeats_or_if_it_does_not_revoke() {
    let mut shard = Shard::revoking();
    for _ in 0..2 {
        shard.wait(REBALANCE_MS / 2 - 1);
        assert!(shard.beat(beat("a", 1)).is_ok() && shard.beat(beat("b", 2)).is_ok());
    }
    shard.wait(2);
    assert_eq!(shard.beat(beat("a", 1)), Err(UnknownMember));
    shard.expect(beat("b", 2), 3, &[0, 1]);
    shard.wait(CONSUMER_SESSION_MS - 1);
    shard.fail_over();
    shard.wait(CONSUMER_SESSION_MS - 1);
    assert_eq!(shard.describe().members.len(), 1);
    shard.wait(1);
    assert_eq!(shard.describe().phase(), GroupPhase::Empty);

    let slow = EvictionCause::RebalanceTimeout { ms: REBALANCE_MS as u32 };
    let silent = EvictionCause::SessionTimeout { ms: CONSUMER_SESSION_MS as u32 };
    assert_eq!(shard.evictions, [("a".to_owned(), slow), ("b".to_owned(), silent)]);
}

#[test]
fn a_static_member_returns_to_its_partitions_without_a_new_epoch() {
    let mut shard = Shard::new();
    shard.expect(of_instance(beat("a", 0)), 1, &[0, 1]);
    assert_eq!(shard.beat(of_instance(beat("b", 0))), Err(UnreleasedInstance));
    assert_eq!(shard.beat(of_instance(beat("a", -2))), Ok((-2, None)));
    assert_eq!(
        [1, -2].map(|e| shard.commit_in(caller("a", e), 0, 1).unwrap()),
        [StaleEpoch, StaleEpoch]
    );
    shard.fail_over();
    shard.expect(of_instance(beat("b", 0)), 1, &[0, 1]);
    assert_eq!(shard.beat(of_instance(beat("a", 1))), Err(FencedInstance));
    let removed = shard.ask(GroupRequest::Leave(vec![of_instance(beat("", -1)).caller]));
    assert_eq!((removed, shard.describe().members), (Ok(GroupAnswer::Each(vec![Ok(())])), vec![]));
}

#[test]
fn topics_are_resolved_when_they_may_have_changed_and_older_metadata_is_ignored() {
    let mut shard = Shard::new();
    let names = vec!["t".to_owned()];
    shard.expect(ConsumerBeat { names: Some(names.clone()), ..beat("a", 0) }, 1, &[0, 1]);
    let mut ask =
        |beat| shard.ask(GroupRequest::Beat(Box::new(ConsumerBeat { topics: None, ..beat })));
    assert!(matches!(ask(beat("a", 1)), Ok(GroupAnswer::Beaten(_))));
    let unresolved = |pattern: &str| {
        Ok(GroupAnswer::Unresolved(Selection { names: names.clone(), pattern: pattern.into() }))
    };
    assert_eq!(ask(sized("a", 1, 3)), unresolved(""));
    assert_eq!(ask(ConsumerBeat { pattern: Some("u".into()), ..beat("a", 1) }), unresolved("u"));
    shard.expect(sized("a", 1, 3), 2, &[0, 1, 2]);
    shard.fail_over();
    assert_eq!(shard.beat(sized("a", 2, 2)), Ok((2, None)));
}

#[test]
fn a_group_changes_its_protocol_only_without_members_and_keeps_its_offsets() {
    let mut shard = Shard::new();
    let id = shard.form([dynamic("")]).remove(0);
    assert_eq!(shard.commit_in(caller(&id, 1), 0, 7), None);
    assert_eq!(shard.beat(beat("a", 0)), Err(ClassicMembers));
    shard.ask(GroupRequest::Leave(vec![caller(&id, 1)])).unwrap();
    shard.join(Join { asks_for_id: true, ..dynamic("") });
    shard.expect(beat("a", 0), 3, &[0, 1]);
    let tickets = [shard.join(dynamic("")), shard.sync(caller("a", 3), &[])];
    assert_eq!(tickets.map(|t| shard.refusal(t).unwrap()), [InconsistentProtocol, UnknownMember]);
    assert_eq!(shard.heartbeat("a", 3), Some(UnknownMember));

    let topic = NamedPartitions { topic: TOPIC, name: "t".into(), partitions: vec![0] };
    let deleted = shard.ask(GroupRequest::DeleteOffsets(vec![topic]));
    assert_eq!(deleted, Ok(GroupAnswer::Each(vec![Err(Subscribed)])));
    assert_eq!(shard.ask(GroupRequest::Delete), Err(NotEmpty));
    shard.act(|leader, _, out| {
        leader.enforce_retention(Some(u64::MAX), |_| false, |_, _| false, out)
    });

    shard.beat(beat("a", -1)).unwrap();
    let ticket = shard.join(dynamic(""));
    shard.wait(500);
    assert_eq!(shard.joined(ticket).membership.generation, 5);
    let group = shard.follower.group(GROUP).unwrap();
    assert_eq!((group.membership.group_type(), group.offsets[0].offset), (GroupType::Classic, 7));
}

#[test]
fn what_exceeds_a_limit_is_refused_and_changes_nothing() {
    let mut shard = Shard::revoking();
    let before = shard.follower.clone();
    assert_eq!(shard.beat(sized("c", 0, GROUP_PARTITIONS_MAX as u32 + 1)), Err(TooManyPartitions));
    let large = |bytes| ConsumerBeat { names: Some(vec!["x".repeat(bytes)]), ..beat("c", 0) };
    assert_eq!(shard.beat(large(CONSUMERS_BYTES_MAX)), Err(TooManyMembers));
    assert_eq!(shard.follower, before);
    let mut joins = |group: String| {
        let ticket = shard.send_to(&group, GroupRequest::Beat(Box::new(large(3 << 20))));
        shard.refusal(ticket).is_none()
    };
    assert_eq!((0..4).filter(|group| joins(format!("default/{group}"))).count(), 2);
    assert!(joins("other/g".into()));
}

#[test]
fn a_broker_of_level_5_stops_at_the_records_and_checkpoints_of_the_consumer_protocol() {
    let mut shard = Shard::new();
    assert_eq!(shard.follower.level(), LEVEL_KAFKA);
    shard.act(|leader, now, out| {
        leader.handle(Ticket(0), GROUP, GroupRequest::Beat(Box::new(beat("a", 0))), now, out);
        let entry = entry(EntryKind::Coordinator, out.records[0].encode_to_vec());
        let refusal = UnknownRecord::Level { needed: 6, supported: 5 };
        assert_eq!(CoordinatorState::default().apply(&entry, LEVEL_KAFKA), Err(refusal));
    });
    assert_eq!(shard.follower.level(), LEVEL_ASSIGNORS);
}

#[test]
fn a_heartbeat_needs_space_only_if_its_member_joins_or_changes_its_settings() {
    let same = ConsumerBeat {
        rebalance_ms: Some(REBALANCE_MS as u32),
        names: Some(Vec::new()),
        pattern: Some(String::new()),
        ..beat("a", 1)
    };
    Shard::revoking().act(|leader, _, _| {
        for (beat, needs_space) in [
            (same.clone(), false),
            (ConsumerBeat { names: Some(vec!["t".into()]), ..beat("a", -1) }, false),
            (beat("a", 0), true),
            (ConsumerBeat { names: Some(vec!["t".into()]), ..same.clone() }, true),
            (ConsumerBeat { pattern: Some("t".into()), ..same.clone() }, true),
            (ConsumerBeat { assignor: Some(Assignor::Range), ..same.clone() }, true),
            (ConsumerBeat { rebalance_ms: Some(1), ..same.clone() }, true),
        ] {
            let ask = GroupRequest::Beat(Box::new(beat));
            assert_eq!(ask.needs_space(leader.proposed(GROUP)), needs_space, "{ask:?}");
        }
    });
}

/// A client that follows the protocol.
#[derive(Default)]
struct Client {
    caller: Caller,
    owned: Vec<u32>,
    assigned: Vec<u32>,
}

impl Client {
    fn send(&mut self, shard: &mut Shard, size: u32, is_lost: bool) {
        let Caller { member_id, generation, .. } = &self.caller;
        let beat = ConsumerBeat {
            caller: self.caller.clone(),
            owned: Some(partitions(&self.owned)),
            assignor: member_id.ends_with('7').then_some(Assignor::Range),
            ..sized(member_id, *generation, size)
        };
        match shard.beat(beat) {
            _ if is_lost => {}
            Ok((epoch, assigned)) => {
                assert!(epoch >= *generation);
                self.caller.generation = epoch;
                self.assigned = assigned.unwrap_or_else(|| self.owned.clone());
                self.owned.extend(&self.assigned);
                self.owned.sort_unstable();
                self.owned.dedup();
            }
            Err(UnknownMember | UnreleasedInstance) => {
                (self.caller.generation, self.owned, self.assigned) = Default::default();
            }
            Err(other) => panic!("{other}"),
        }
    }
}

/// Checks that each partition has one holder, and that members read only what they hold.
fn check_holders(group: &Membership, clients: &[Client]) {
    let held = |m: &MemberRecord| Vec::from_iter(m.state().held.iter().map(|h| h.partition.index));
    let mut all: Vec<_> = group.members.iter().flat_map(held).collect();
    all.sort_unstable();
    assert!(all.is_sorted_by(|a, b| a < b), "{group:?}");
    assert!(group.members.iter().all(|member| member.state().epoch <= group.generation));
    for client in clients {
        if let Some(member) = group.member(&client.caller.member_id) {
            assert!(client.owned.iter().all(|index| held(member).contains(index)), "{group:?}");
        }
    }
}

proptest! {
    #[test]
    fn any_heartbeats_keep_one_holder_for_each_partition_and_end_in_an_even_assignment(
        steps in prop::collection::vec((0..16u8, 0..4usize), 1..120),
    ) {
        let (mut shard, mut clients) = (Shard::new(), <[Client; 4]>::default());
        let (mut size, mut epoch, mut model) = (3, 0, BTreeMap::new());
        let start = |at: usize, number: usize| {
            let instance_id = (at == 0).then(|| "i".into());
            let caller = Caller { instance_id, ..caller(&format!("{at}-{number}"), 0) };
            Client { caller, ..Default::default() }
        };
        (0..4).for_each(|at| clients[at] = start(at, 0));
        for (number, (kind, at)) in (1..).zip(steps) {
            let client = &mut clients[at];
            match kind {
                0..=6 => client.send(&mut shard, size, kind == 0),
                7..=8 => client.owned.clone_from(&client.assigned),
                9 => *client = start(at, number),
                10 => {
                    let by = std::mem::replace(client, start(at, number)).caller;
                    let caller = Caller { generation: -1 - i32::from(number % 2 == 0), ..by };
                    _ = shard.beat(ConsumerBeat { caller, ..Default::default() });
                }
                11 => shard.wait(CONSUMER_SESSION_MS / 2),
                12 => shard.fail_over(),
                13 => size += 1,
                _ => for index in &client.owned {
                    let is_member = shard.describe().member(&client.caller.member_id).is_some();
                    let refusal = shard.commit_in(client.caller.clone(), *index, number as i64);
                    prop_assert_eq!(refusal.is_none(), is_member);
                    model.extend(is_member.then_some((*index, number as i64)));
                },
            }
            let group = shard.describe();
            check_holders(&group, &clients);
            prop_assert!(group.generation >= std::mem::replace(&mut epoch, group.generation));
            let offsets = shard.follower.group(GROUP).into_iter().flat_map(|g| &g.offsets);
            prop_assert!(offsets.map(|o| (o.partition, o.offset)).eq(model.clone()));
        }
        for _ in 0..12 {
            for client in &mut clients {
                client.send(&mut shard, size, false);
                client.owned.clone_from(&client.assigned);
            }
            shard.wait(CONSUMER_SESSION_MS / 4);
        }
        check_holders(&shard.describe(), &clients);
        prop_assert_eq!(shard.describe().phase(), GroupPhase::Stable);
        let loads = clients.map(|client| client.owned.len() as u32);
        prop_assert_eq!(loads.iter().sum::<u32>(), size);
        prop_assert!(loads.iter().all(|load| (size / 4..=size.div_ceil(4)).contains(load)));
    }
}
