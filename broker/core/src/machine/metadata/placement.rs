//! Choice of brokers for replicas. Brokers with an outage come last. Among the others, replicas are
//! spread over racks first, and then follow the order of the goals of balancing. Pure.

use super::neighbours::{LEEWAY, Neighbours, count_leeway};
use super::outages::Outages;
use super::state::{Assignment, MetadataState, Phase};
use crate::ids::BrokerId;
use crate::limits::FULL_MESH_BROKERS_MAX;
use imbl::OrdMap;
use std::collections::BTreeMap;
use std::sync::Arc;
use thiserror::Error;

/// Limit of the replicas on a broker when partitions or replicas are added. Replicas that move from
/// a drained or lost broker may exceed it. As many replicas of memory topics may be added to them.
pub const REPLICAS_MAX: u32 = 16_000;

/// Remedy if there are too few brokers.
const ADD_FIRST: &str = "add a broker first and start it (`weir cluster add NAME`; \
    with the operator, raise `spec.brokers` of the StreamCluster)";

/// Reason for which no placement exists.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum PlacementError {
    /// There are more replicas than brokers.
    #[error("{replicas} replicas need {replicas} brokers, {brokers} are active")]
    TooFewBrokers { replicas: u32, brokers: u32 },
    /// A broker would have more than [`REPLICAS_MAX`] replicas.
    #[error(
        "a broker would hold more than {REPLICAS_MAX} replicas of partitions; \
         use fewer partitions or replicas, or {ADD_FIRST}"
    )]
    TooManyReplicas,
    /// No active broker would be left.
    #[error("broker {broker} cannot be drained: no other broker is active; {ADD_FIRST}")]
    LastBroker { broker: String },
    /// A topic has more replicas than brokers would be left.
    #[error(
        "broker {broker} cannot be drained: topic {topic} wants {replicas} replicas, and {left} \
         active brokers would be left; apply the topic with fewer replicas, or {ADD_FIRST}"
    )]
    NeededBroker { broker: String, topic: String, replicas: u32, left: u32 },
}

/// An active broker with its load.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Candidate {
    /// Broker id.
    pub id: BrokerId,
    /// Failure domain.
    pub rack: String,
    /// Number of replicas that are assigned to it.
    pub replicas: u32,
    /// Number of partitions whose preferred leader it is.
    pub leaders: u32,
    /// Whether it gets a new replica only if no other broker is left.
    pub is_avoided: bool,
    /// Higher for a disk that has less room for the replica. Only the controller knows it.
    pub(crate) disk_rank: u64,
    /// The same for more load.
    pub(crate) load_rank: u64,
    /// The part of `replicas` that belongs to the topic being placed.
    topic_replicas: u32,
    /// The same for `leaders`.
    topic_leaders: u32,
    neighbours: Arc<Neighbours>,
}

impl Candidate {
    /// Returns true if its disk and its counts are within the leeway of those of `best`.
    fn is_nearly_as_good_as(&self, best: &Self) -> bool {
        let is_near =
            |own: u32, best: u32| f64::from(own.saturating_sub(best)) <= count_leeway(best.into());
        self.disk_rank as f64 <= (1.0 + LEEWAY) * best.disk_rank as f64
            && is_near(self.topic_replicas, best.topic_replicas)
            && is_near(self.replicas, best.replicas)
    }

    /// Returns true if two brokers are neighbours, or if both seek more.
    fn suits(&self, other: &Self) -> bool {
        self.neighbours.contains(other.id)
            || self.neighbours.are_too_few() && other.neighbours.are_too_few()
    }
}

/// Finds a broker among candidates, which are in the order of their ids.
fn position(brokers: &[Candidate], id: BrokerId) -> Option<usize> {
    brokers.binary_search_by_key(&id, |broker| broker.id).ok()
}

/// Makes the members of a partition that is not in the metadata yet neighbours for later choices.
pub(crate) fn add_neighbours(brokers: &mut [Candidate], members: &[BrokerId]) {
    if brokers.len() <= FULL_MESH_BROKERS_MAX {
        return;
    }
    for member in members {
        if let Some(at) = position(brokers, *member) {
            Arc::make_mut(&mut brokers[at].neighbours).count(*member, members, 1);
        }
    }
}

impl Outages {
    /// Marks the candidates that have an outage as [avoided](Candidate::is_avoided).
    pub fn mark(&self, mut brokers: Vec<Candidate>) -> Vec<Candidate> {
        for broker in &mut brokers {
            broker.is_avoided = self.affects(broker.id.0);
        }
        brokers
    }
}

/// All active brokers with their loads of stored replicas.
pub fn candidates(meta: &MetadataState) -> Vec<Candidate> {
    let mut loads = Loads::default();
    let counted = meta.groups.values().filter(|a| !a.is_volatile);
    counted.for_each(|assignment| loads.count(assignment, 1));
    loads.candidates(meta)
}

/// What the partitions add up to, by broker.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Loads {
    /// The numbers of replicas and of preferred leaders.
    counts: BTreeMap<u64, (u32, u32)>,
    pub(super) neighbours: OrdMap<BrokerId, Arc<Neighbours>>,
}

impl Loads {
    /// Adds a group with the `step` 1, and removes it with -1.
    pub(super) fn count(&mut self, assignment: &Assignment, step: i32) {
        if assignment.topic == 0 {
            return;
        }

        for (at, replica) in assignment.replicas.iter().enumerate() {
            let (replicas, leaders) = self.counts.entry(replica.broker).or_default();
            *replicas = replicas.saturating_add_signed(step);
            *leaders = leaders.saturating_add_signed(if at == 0 { step } else { 0 });
            if *replicas == 0 {
                self.counts.remove(&replica.broker);
            }
        }

        let replicas = assignment.replicas.iter().chain(&assignment.leaving);
        let members = Vec::from_iter(replicas.map(|replica| BrokerId(replica.broker)));
        for member in members.iter().filter(|_| members.len() > 1) {
            let neighbours = Arc::make_mut(self.neighbours.entry(*member).or_default());
            neighbours.count(*member, &members, step);
            if *neighbours == Neighbours::default() {
                self.neighbours.remove(member);
            }
        }
    }

    pub(super) fn candidates(&self, meta: &MetadataState) -> Vec<Candidate> {
        let active = meta.brokers.values().filter(|b| b.phase() == Phase::Active);
        active
            .map(|b| {
                let (replicas, leaders) = self.counts.get(&b.id).copied().unwrap_or_default();
                let rack = b.rack.clone();
                let id = BrokerId(b.id);
                let neighbours = self.neighbours.get(&id).cloned().unwrap_or_default();
                Candidate { id, rack, replicas, leaders, neighbours, ..Default::default() }
            })
            .collect()
    }
}

/// Checks that the other active brokers can take over all replicas of a broker. Otherwise its drain
/// would not end.
pub fn check_drain(meta: &MetadataState, broker: u64) -> Result<(), PlacementError> {
    let left =
        meta.brokers.values().filter(|b| b.phase() == Phase::Active && b.id != broker).count()
            as u32;
    let broker = meta.brokers.get(&broker).map_or_else(|| broker.to_string(), |b| b.name.clone());
    if left == 0 {
        return Err(PlacementError::LastBroker { broker });
    }
    // An internal topic has as many replicas as the topic it belongs to, or follows the cluster.
    let topics = meta.topics.values().filter(|t| !super::names::is_internal(&t.name));
    match topics.max_by_key(|t| t.spec.replicas) {
        Some(topic) if topic.spec.replicas > left => {
            let replicas = topic.spec.replicas;
            Err(PlacementError::NeededBroker { broker, topic: topic.name.clone(), replicas, left })
        }
        _ => Ok(()),
    }
}

/// Chooses brokers for the partitions that a topic lacks. The replicas that its existing partitions
/// lack, and those of its scheduled messages, are placed later (see [`super::plan`]), but must
/// fit, too. `brokers` are the [`candidates`].
pub fn place_topic(
    meta: &MetadataState,
    mut brokers: Vec<Candidate>,
    name: &str,
    partitions: u32,
    replicas: u32,
) -> Result<Vec<Vec<BrokerId>>, PlacementError> {
    let topic = meta.topics.get(name);
    for group in topic.iter().flat_map(|t| &t.groups).filter_map(|g| meta.groups.get(g)) {
        for (rank, id) in group.brokers().enumerate() {
            if let Some(at) = position(&brokers, id) {
                brokers[at].topic_replicas += 1;
                brokers[at].topic_leaders += u32::from(rank == 0);
            }
        }
    }

    let schedule = topic.and_then(|t| meta.schedule_of(t));
    let groups = topic.into_iter().chain(schedule).flat_map(|t| &t.groups);
    for assignment in groups.filter_map(|g| meta.groups.get(g)) {
        let mut chosen = assignment.replicas.iter().map(|r| BrokerId(r.broker)).collect();
        add_replicas(&mut brokers, &mut chosen, replicas)?;
    }
    let had = topic.map_or(0, |t| t.groups.len() as u32);
    place(brokers, partitions.saturating_sub(had), replicas)
}

/// Chooses brokers for the partitions that a memory topic lacks.
pub fn place_in_memory(
    meta: &MetadataState,
    brokers: Vec<Candidate>,
    name: &str,
    partitions: u32,
) -> Result<Vec<Vec<BrokerId>>, PlacementError> {
    let had = meta.topics.get(name).map_or(0, |t| t.groups.len() as u32);
    place(brokers, partitions.saturating_sub(had), 1)
}

/// Adds brokers to `chosen` until a partition has `replicas` of them, or no other broker is active.
fn add_replicas(
    brokers: &mut [Candidate],
    chosen: &mut Vec<BrokerId>,
    replicas: u32,
) -> Result<(), PlacementError> {
    while chosen.len() < replicas as usize
        && let Some(id) = next_broker(brokers, chosen, |_| true)
    {
        let free = brokers.iter_mut().find(|b| b.id == id && b.replicas < REPLICAS_MAX);
        let broker = free.ok_or(PlacementError::TooManyReplicas)?;
        broker.replicas += 1;
        broker.topic_replicas += 1;
        chosen.push(id);
    }
    add_neighbours(brokers, chosen);
    Ok(())
}

/// Chooses brokers for new partitions. The first broker of each is its preferred leader.
pub fn place(
    mut brokers: Vec<Candidate>,
    partitions: u32,
    replicas: u32,
) -> Result<Vec<Vec<BrokerId>>, PlacementError> {
    if replicas == 0 || brokers.len() < replicas as usize {
        return Err(PlacementError::TooFewBrokers { replicas, brokers: brokers.len() as u32 });
    }
    let mut out = Vec::new();
    for _ in 0..partitions {
        let mut chosen: Vec<BrokerId> = Vec::new();
        add_replicas(&mut brokers, &mut chosen, replicas)?;

        // The broker that leads the fewest partitions is the preferred leader.
        let leader = brokers
            .iter_mut()
            .filter(|b| chosen.contains(&b.id))
            .min_by_key(|b| (b.is_avoided, b.topic_leaders, b.leaders, b.load_rank, b.id))
            .expect("at least one replica");
        leader.leaders += 1;
        leader.topic_leaders += 1;
        chosen.sort_by_key(|id| *id != leader.id);
        out.push(chosen);
    }
    Ok(out)
}

/// The best of the allowed brokers to add to `chosen`: one without an outage, in the rack that is
/// used least, with room, and of those the one with the fewest replicas. Load only breaks ties,
/// because it does not show the partitions that were just placed. In a large cluster, a broker that
/// is nearly as good wins if it [suits](Candidate::suits) more of the chosen ones, or shares fewer
/// partitions with them.
pub(super) fn next_broker(
    brokers: &[Candidate],
    chosen: &[BrokerId],
    is_allowed: impl Fn(&Candidate) -> bool,
) -> Option<BrokerId> {
    let find = |id: BrokerId| Some(&brokers[position(brokers, id)?]);
    let members = Vec::from_iter(chosen.iter().copied().filter_map(find));
    let in_rack = |b: &Candidate| members.iter().filter(|member| member.rack == b.rack).count();
    let is_free = |b: &&Candidate| !chosen.contains(&b.id) && is_allowed(b);
    let safety = |b: &Candidate| (b.is_avoided, in_rack(b), b.replicas >= REPLICAS_MAX);
    let usage = |b: &Candidate| {
        (b.disk_rank, b.topic_replicas, b.replicas, b.topic_leaders, b.leaders, b.load_rank, b.id)
    };

    let best = brokers.iter().filter(is_free).min_by_key(|b| (safety(b), usage(b)))?;
    if brokers.len() <= FULL_MESH_BROKERS_MAX || members.is_empty() {
        return Some(best.id);
    }

    let strangers = |b: &Candidate| members.iter().filter(|member| !member.suits(b)).count();
    let shared = |b: &Candidate| -> u32 {
        members.iter().map(|member| member.neighbours.shared_partitions(b.id)).sum()
    };
    let neighbours = members.iter().flat_map(|member| member.neighbours.iter()).filter_map(find);
    let is_seeking = members.iter().any(|member| member.neighbours.are_too_few());
    let seekers = brokers.iter().take_while(|_| is_seeking).filter(|b| b.neighbours.are_too_few());
    let nearest = neighbours
        .chain(seekers)
        .filter(|b| is_free(b) && safety(b) == safety(best) && b.is_nearly_as_good_as(best))
        .min_by_key(|b| (strangers(b), b.topic_replicas, shared(b), usage(b)));
    Some(nearest.unwrap_or(best).id)
}

/// Returns true unless the move of a member spreads the members less evenly over the racks.
pub(crate) fn keeps_spread<Member: Copy, Rack: PartialEq>(
    members: &[Member],
    from: Member,
    to: Member,
    rack: impl Fn(Member) -> Rack,
) -> bool {
    let beside = |broker| members.iter().filter(|member| rack(**member) == rack(broker)).count();
    rack(from) == rack(to) || beside(to) < beside(from)
}

/// Returns the rack of a broker, which is empty if it is not known.
pub(crate) fn rack_of(meta: &MetadataState, broker: BrokerId) -> &str {
    meta.broker(broker).map_or("", |broker| &broker.rack)
}

/// Counts the members that are in the rack of a broker.
pub(crate) fn in_rack_of(meta: &MetadataState, broker: BrokerId, members: &[BrokerId]) -> usize {
    let rack = rack_of(meta, broker);
    members.iter().filter(|member| rack_of(meta, **member) == rack).count()
}

#[cfg(test)]
mod tests {
    use super::super::command::{ApplyTopic, CommandKind, Placement};
    use super::super::state::TopicSpec;
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn brokers(racks: &[&str]) -> Vec<Candidate> {
        let one = |(i, r): (usize, &&str)| Candidate {
            id: BrokerId(i as u64 + 1),
            rack: (*r).to_owned(),
            ..Default::default()
        };
        racks.iter().enumerate().map(one).collect()
    }

    #[test]
    fn more_replicas_than_brokers_is_refused() {
        let error = place(brokers(&["a", "b"]), 1, 3).unwrap_err();
        assert_eq!(error, PlacementError::TooFewBrokers { replicas: 3, brokers: 2 });
    }

    #[test]
    fn an_avoided_broker_gets_a_replica_only_if_no_other_is_left_and_never_leads() {
        let mut all = brokers(&["a", "a", "b", "b", "c"]);
        all[0].is_avoided = true;
        all[4].is_avoided = true;
        let is_avoided = |id: &BrokerId| [1, 5].contains(&id.0);

        for (replicas, avoided) in [(1, 0), (3, 0), (5, 2)] {
            for placed in place(all.clone(), 10, replicas).unwrap() {
                assert_eq!(placed.iter().filter(|id| is_avoided(id)).count(), avoided);
                assert!(!is_avoided(&placed[0]));
            }
        }
    }

    #[test]
    fn a_broker_gets_a_limited_number_of_replicas_also_by_changes_of_a_topic() {
        let mut meta = super::super::tests::formed(3);
        let too_many = Err(PlacementError::TooManyReplicas);
        let place_topic = |meta: &MetadataState, partitions, replicas| {
            place_topic(meta, candidates(meta), "default/t", partitions, replicas)
        };
        assert_eq!(place_topic(&meta, REPLICAS_MAX + 1, 3), too_many);
        let placed = place_topic(&meta, REPLICAS_MAX, 2).unwrap();
        let placements =
            placed.iter().map(|p| Placement { brokers: p.iter().map(|b| b.0).collect() }).collect();
        let spec = TopicSpec { partitions: REPLICAS_MAX, replicas: 2, ..Default::default() };
        let name = "default/t".to_owned();
        let topic = ApplyTopic { name, spec, placements, ..Default::default() };
        meta.apply(&CommandKind::ApplyTopic(topic).into()).unwrap();
        // One third of the capacity is left: for half as many partitions of two replicas.
        let more = REPLICAS_MAX / 2;
        assert!(place_topic(&meta, REPLICAS_MAX + more, 2).is_ok());
        assert_eq!(place_topic(&meta, REPLICAS_MAX + more + 1, 2), too_many);
        assert_eq!(place_topic(&meta, REPLICAS_MAX, 3), Ok(Vec::new()));
        assert_eq!(place_topic(&meta, REPLICAS_MAX + 1, 3), too_many);
    }

    #[test]
    fn the_partitions_of_a_broker_in_a_large_cluster_are_spread_over_several_neighbours() {
        for racks in [["a", "b", "c"], [""; 3]] {
            let mut all = brokers(&racks.repeat(20));
            for members in place(all.clone(), 600, 3).unwrap() {
                add_neighbours(&mut all, &members);
            }

            for Candidate { neighbours, .. } in all {
                let shared =
                    Vec::from_iter(neighbours.iter().map(|id| neighbours.shared_partitions(id)));
                assert!((6..=12).contains(&shared.len()), "{shared:?}");
                assert!(shared.iter().all(|count| *count <= 15), "of about 30: {shared:?}");
            }
        }
    }

    proptest! {
        #[test]
        fn placements_are_even_distinct_and_spread_over_racks(
            n in 1usize..9, partitions in 1u32..40, replicas in 1u32..5
        ) {
            let racks: Vec<&str> = (0..n).map(|i| ["a", "b", "c"][i % 3]).collect();
            prop_assume!(n >= replicas as usize);
            let placed = place(brokers(&racks), partitions, replicas).unwrap();
            let mut leaders = vec![0; n + 1];
            for ids in &placed {
                let distinct: BTreeSet<_> = ids.iter().collect();
                prop_assert_eq!(distinct.len(), replicas as usize);
                let used: BTreeSet<_> = ids.iter().map(|b| racks[b.0 as usize - 1]).collect();
                prop_assert_eq!(used.len(), (replicas as usize).min(n.min(3)));
                leaders[ids[0].0 as usize] += 1;
            }
            if n % 3 == 0 {
                let most = leaders[1..].iter().max().unwrap();
                prop_assert!(leaders[1..].iter().all(|count| most - count <= 2), "{leaders:?}");
            }
        }
    }
}
