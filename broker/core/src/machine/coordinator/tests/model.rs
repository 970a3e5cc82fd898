//! Random requests, compared with a map of offsets and with the invariants of a group.

use super::*;
use proptest::prelude::*;

/// Sends one request of a client whose id is `id`. Returns the offsets of an accepted commit.
fn step(shard: &mut Shard, (kind, client, number): (u8, usize, u8), id: &str) -> Vec<Offset> {
    let now = shard.describe();
    let instance_id = ["a", "b"].get(client).copied();
    let generation = now.generation - i32::from(number == 0);
    let by = Caller { instance_id: instance_id.map(Into::into), ..caller(id, generation) };
    let protocols = [&["range"][..], &["sticky", "range"], &["sticky"]][usize::from(number % 3)];
    match kind {
        0..=3 => _ = shard.join(consumer(id, instance_id, protocols)),
        4 => _ = shard.join(Join { asks_for_id: true, ..consumer("", instance_id, protocols) }),
        5..=6 => _ = shard.sync(by, &now.members.iter().map(|m| m.id.clone()).collect::<Vec<_>>()),
        7 => _ = shard.ask(GroupRequest::Heartbeat(by)),
        8 => _ = shard.ask(GroupRequest::Leave(vec![by])),
        9..=10 => shard.wait(2 << (2 * number)),
        11 => shard.fail_over(),
        _ => {
            let offset = |n: u8| Offset {
                partition: (n * number % 5).into(),
                offset: shard.tickets as i64 + i64::from(n),
                metadata: "x".repeat(n.into()),
                ..Default::default()
            };
            let offsets: Vec<_> = (1..=3).map(offset).collect();
            let is_current = now.members.iter().any(|m| m.id == id) && number > 0;
            if shard.ask(GroupRequest::Commit(by, offsets.clone())).is_ok() {
                assert!(is_current || now.members.is_empty() && generation < 0);
                return offsets;
            }
        }
    }
    Vec::new()
}

proptest! {
    #[test]
    fn any_requests_keep_the_invariants_and_are_answered_once(
        steps in prop::collection::vec((0..14u8, 0..4usize, 0..9u8), 1..80),
    ) {
        let (mut shard, mut ids) = (Shard::new(), [const { String::new() }; 4]);
        let (mut model, mut generation) = (BTreeMap::new(), 0);
        let mut sent = Vec::new();
        for one @ (_, client, _) in steps {
            let before = shard.tickets;
            let committed = step(&mut shard, one, &ids[client]);
            model.extend(committed.iter().map(|o| (o.partition, o.offset)));
            sent.extend((before + 1..=shard.tickets).map(|ticket| (Ticket(ticket), client)));
            for (ticket, client) in sent.extract_if(.., |(t, _)| shard.answers.contains_key(t)) {
                match &shard.answers[&ticket] {
                    Ok(GroupAnswer::Joined(joined)) => ids[client] = joined.member_id.clone(),
                    Err(GroupError::MemberIdRequired(id)) => ids[client] = id.clone(),
                    Err(GroupError::UnknownMember) => ids[client].clear(),
                    _ => {}
                }
            }
            let now = shard.describe();
            prop_assert!(now.generation >= generation);
            generation = now.generation;
            prop_assert_eq!(now.members.is_empty(), now.phase() == GroupPhase::Empty);
            let stored = shard.follower.group(GROUP).cloned();
            prop_assert_eq!(shard.ask(GroupRequest::Read), Ok(GroupAnswer::Stored(stored.clone())));
            let offsets = stored.iter().flat_map(|g| &g.offsets).map(|o| (o.partition, o.offset));
            prop_assert!(offsets.eq(model.clone()));
            if matches!(now.phase(), GroupPhase::Stable | GroupPhase::CompletingRebalance) {
                prop_assert!(now.members.iter().all(|m| m.metadata(&now.protocol).is_some()));
                prop_assert!(now.members.iter().any(|m| m.id == now.leader));
                prop_assert_eq!(stored.unwrap().membership.generation, generation);
            }
        }
        (0..4).for_each(|_| shard.wait(REBALANCE_MS));
        prop_assert_eq!(shard.describe().members, []);
        prop_assert_eq!(shard.answers.len() as u64, shard.tickets);
        shard.fail_over();
    }
}
