//! Members of a consumer group that join, commit, leave, hang and restart, and the properties that
//! the answers of their coordinator must have.

mod consumers;
mod shares;

use crate::state::{Asked, CLIENTS, Client, Consumers, SHARED, Sent, Stage};
use crate::{Faults, TOPIC, World, first_state, small_limits};
use bytes::Bytes;
use std::collections::BTreeMap;
use weir_core::effects::Reply;
use weir_core::features::LEVEL_MAX;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::limits::{GroupLimits, Limits};
use weir_core::machine::coordinator::records::{Group, GroupType, MemberRecord, Offset, Protocol};
use weir_core::machine::coordinator::requests::*;
use weir_core::machine::metadata::command::CommandKind;
use weir_core::machine::metadata::state::TopicSpec;

const GROUP: &str = "default/g";
const SESSION_MS: u32 = 600;

impl Consumers {
    fn check_offsets(&self, group: Option<&Group>, committed: [i64; SHARED]) {
        for (partition, floor) in (0..).zip(committed) {
            let found = group.and_then(|g| g.offset(self.topic, partition)).map_or(0, |o| o.offset);
            assert!(found >= floor, "partition {partition} has offset {found} after {floor}");
        }
    }
}

impl World {
    /// Creates a cluster with a coordinator, whose log is short, and with a consumer group.
    pub fn with_consumer_group(seed: u64, brokers: u64) -> Self {
        Self::with_group(seed, brokers, GroupType::Classic)
    }

    fn with_group(seed: u64, brokers: u64, group_type: GroupType) -> Self {
        let mut meta = first_state(brokers, 3, TopicSpec::default(), LEVEL_MAX);
        let create = meta.place_coordinators(1, &Default::default()).expect("enough brokers");
        meta.apply(&CommandKind::CreateCoordinators(create).into()).expect("a right command");
        if group_type == GroupType::Share {
            meta.apply(&shares::subscription().into()).expect("its topic exists");
        }

        let consumers = Consumers {
            coordinator: meta.coordinator_of(GROUP).expect("just made"),
            topic: meta.topics[TOPIC].id,
            clients: Default::default(),
            last_offset: 0,
            committed: [0; SHARED],
            newest: (0, 0),
            owners: BTreeMap::new(),
            group_type,
            shares: BTreeMap::new(),
            configs: BTreeMap::new(),
            holders: Default::default(),
        };
        let groups = GroupLimits {
            session_ms_min: 1,
            rebalance_delay_ms: 50,
            consumer_session_ms: SESSION_MS,
            ..Default::default()
        };
        let mut world = Self::of(seed, meta, Limits { groups, ..small_limits() });
        world.consumers = Some(consumers);
        world.producers.truncate(1);
        world
    }

    fn members(&mut self) -> &mut Consumers {
        self.consumers.as_mut().expect("the cluster has a consumer group")
    }

    pub(crate) fn run_members(&mut self, faults: Faults) {
        let Some(id) = self.consumers.as_ref().map(|consumers| consumers.coordinator) else {
            return;
        };
        if !matches!(faults, Faults::None)
            && self.dice.roll(1_500) == 0
            && let Some(leader) = self.leader_of(id)
        {
            self.hosts.get_mut(&leader).expect("it leads").paused_until = self.now + 2_000;
        }
        self.read_at_replaced_leader(id);
        if self.members().group_type == GroupType::Share {
            self.configure_share_group(faults);
        }

        for client in 0..CLIENTS {
            if self.members().clients[client].due_ms > self.now || self.now < self.lull_until {
                continue;
            }
            // A client with outdated metadata may find a leader that has been replaced. It avoids
            // a suspended one, where its records would delay the answers to reads.
            let mut claims = self.claims_of(id);
            claims.retain(|(_, at)| self.hosts[at].paused_until <= self.now);
            let Some((_, to)) = self.dice.pick(&claims) else { continue };
            let request = match self.members().group_type {
                GroupType::Classic => self.next_request(client, faults),
                _ => self.next_beat(client, to, faults),
            };
            let Some(request) = request else { continue };
            let due_ms = self.now + u64::from(SESSION_MS);
            let Consumers { clients, committed, newest, holders, .. } = self.members();
            let Client { serial, caller, .. } = &mut clients[client];
            *serial += 1;
            let commit = match &request {
                GroupRequest::Commit(_, all) => Some((all[0].partition as usize, all[0].offset)),
                _ => None,
            };
            let (serial, generation, committed) = (*serial, caller.generation, *committed);
            let sent = Sent {
                client,
                member_id: caller.member_id.clone(),
                serial,
                generation,
                commit,
                newest_generation: newest.1,
                committed,
                holders: *holders,
            };
            clients[client].due_ms = due_ms;
            let ticket = self.ticket(to, Asked::Group(sent));
            self.owner(to, id).expect("it leads").coordinate(ticket, id, GROUP, request);
            self.pump(to);
        }
    }

    /// A tool reads the offsets at a leader that does not know its successor yet.
    fn read_at_replaced_leader(&mut self, id: RaftGroupId) {
        let claims = self.claims_of(id);
        let Some(&(_, to)) = claims.iter().min().filter(|_| claims.len() > 1) else { return };
        if self.members().group_type != GroupType::Classic {
            return self.beat_at_replaced_leader(id, to);
        }
        let sent =
            Sent { serial: u64::MAX, committed: self.members().committed, ..Default::default() };
        let ticket = self.ticket(to, Asked::Group(sent));
        self.owner(to, id).expect("it leads").coordinate(ticket, id, GROUP, GroupRequest::Read);
        self.pump(to);
    }

    fn next_request(&mut self, at: usize, faults: Faults) -> Option<GroupRequest> {
        let (roll, shift, now) = (self.dice.roll(100), self.dice.roll(12) as usize, self.now);
        let Consumers { clients, last_offset, topic, .. } = self.members();
        let client = &mut clients[at];
        client.caller.instance_id = (at == 0).then(|| "static".to_owned());
        let caller = client.caller.clone();
        let is_faulty = !matches!(faults, Faults::None);
        Some(match (&client.stage, roll) {
            (_, 0) if is_faulty => {
                client.due_ms = now + 150 * shift as u64; // it hangs
                return None;
            }
            (_, 1) if is_faulty => {
                *client = Client { serial: client.serial + 1, ..Default::default() }; // it restarts
                return None;
            }
            (_, 2..=3) if is_faulty => GroupRequest::Leave(vec![caller]),
            (Stage::Join, _) | (_, 4..=6) => {
                let Caller { member_id: id, instance_id, .. } = caller;
                let protocols = vec![Protocol { name: "range".into(), metadata: Bytes::new() }];
                let member = MemberRecord {
                    id,
                    instance_id,
                    session_ms: SESSION_MS,
                    protocols,
                    ..Default::default()
                };
                let (protocol_type, asks_for_id) = ("consumer".into(), true);
                GroupRequest::Join(Box::new(Join {
                    member,
                    protocol_type,
                    asks_for_id,
                    ..Default::default()
                }))
            }
            (Stage::Sync(ids), _) => {
                // Each attempt assigns differently, so the coordinator must keep the first.
                let share = |(at, id): (usize, &String)| {
                    let own = (0..SHARED).filter(|partition| (partition + shift) % ids.len() == at);
                    (id.clone(), own.map(|partition| partition as u8).collect())
                };
                let assignments = ids.iter().enumerate().map(share).collect();
                GroupRequest::Sync(Box::new(SyncAssignment {
                    caller,
                    assignments,
                    ..Default::default()
                }))
            }
            (Stage::Work(own), 40..) if !own.is_empty() => {
                *last_offset += 1;
                let partition = own[shift % own.len()].into();
                let offset =
                    Offset { topic: *topic, partition, offset: *last_offset, ..Default::default() };
                GroupRequest::Commit(caller, vec![offset])
            }
            (Stage::Work(_), 20..40) => GroupRequest::Read,
            (Stage::Work(_), _) => GroupRequest::Heartbeat(caller),
        })
    }

    pub(crate) fn answered_member(&mut self, broker: BrokerId, sent: &Sent, reply: Reply) {
        let due_ms = self.now + self.dice.roll(80);
        let outcome =
            if let Reply::Group(outcome) = reply { *outcome } else { Err(GroupError::Starting) };
        if let Ok(answer) = &outcome {
            self.check_answer(broker, sent, answer);
        }
        let Consumers { clients, group_type, .. } = self.members();
        let client = &mut clients[sent.client];
        if client.serial != sent.serial {
            return;
        }
        client.due_ms = due_ms;
        if *group_type != GroupType::Classic {
            return client.on_beaten(outcome);
        }
        match outcome {
            Ok(GroupAnswer::Joined(Joined { member_id, membership, .. })) => {
                (client.caller.member_id, client.caller.generation) =
                    (member_id, membership.generation);
                client.stage = Stage::Sync(membership.members.into_iter().map(|m| m.id).collect());
            }
            Ok(GroupAnswer::Assigned(assigned)) => client.stage = Stage::Work(assigned.assignment),
            Ok(_) | Err(GroupError::Starting) => {}
            Err(GroupError::MemberIdRequired(id)) => client.caller.member_id = id,
            Err(GroupError::Rebalancing | GroupError::IllegalGeneration) => {
                client.stage = Stage::Join
            }
            Err(GroupError::UnknownMember | GroupError::FencedInstance) => {
                (client.stage, client.caller.member_id) = (Stage::Join, String::new());
            }
            Err(other) => panic!("client {} was refused: {other}", sent.client),
        }
    }

    fn check_answer(&mut self, broker: BrokerId, sent: &Sent, answer: &GroupAnswer) {
        let coordinator = self.members().coordinator;
        let term = self.group_at(broker, coordinator).map_or(0, |replica| replica.term());
        let all = self.members();
        if all.group_type != GroupType::Classic {
            all.check_beaten(sent, answer);
        }
        match (answer, sent.commit) {
            (GroupAnswer::Joined(joined), _) if term >= all.newest.0 => {
                let (generation, newest) = (joined.membership.generation, all.newest.1);
                assert!(generation >= newest, "generation {generation} follows {newest}");
                all.newest = (term, generation);
            }
            (GroupAnswer::Assigned(assigned), _) => {
                for partition in &assigned.assignment {
                    let key = (sent.generation, *partition);
                    let owner = *all.owners.entry(key).or_insert(sent.client);
                    assert_eq!(owner, sent.client, "owners of (generation, partition) {key:?}");
                }
            }
            (GroupAnswer::Stored(group), _) => all.check_offsets(group.as_deref(), sent.committed),
            (GroupAnswer::Done, Some((partition, offset))) => {
                assert!(
                    sent.generation >= sent.newest_generation,
                    "an old member commits: {sent:?}"
                );
                all.committed[partition] = all.committed[partition].max(offset);
            }
            _ => {}
        }
    }

    /// Checks that the members of a recovered cluster commit in every partition, and that every
    /// replica has the acknowledged offsets. Returns the number of generations.
    pub fn check_consumer_group(&mut self) -> i32 {
        let (before, end) = (self.members().committed, self.now + 30_000);
        while self.members().committed.iter().zip(before).any(|(now, before)| *now == before) {
            assert!(self.now < end, "a partition has no owner that can commit");
            self.run(200, Faults::None);
        }
        let committed = self.members().committed;
        self.run(500, Faults::None);
        self.become_whole();
        let all = self.consumers.as_ref().expect("the cluster has a consumer group");
        let controller = self.controller().and_then(|at| self.hosts[&at].node());
        let assigned = controller.and_then(|node| node.metadata().assignment(all.coordinator));
        for replica in &assigned.expect("it has recovered").replicas {
            let held = self.group_at(BrokerId(replica.broker), all.coordinator);
            let state = held.and_then(|replica| replica.machine().coordinator());
            all.check_offsets(state.and_then(|s| s.group(GROUP)).map(|group| &**group), committed);
        }
        all.holders.iter().map(|(epoch, _)| *epoch).fold(all.newest.1, i32::max)
    }
}
