//! A broker allocates memory for each batch, never for each record, and for each change of the
//! metadata, never for each partition.

use weir_bench::metadata::{change, topic, with_topics};
use weir_bench::{grants, publish};
use weir_core::machine::metadata::command::{
    ApplySubscription, CommandKind, Delete, Reassign, SetIncarnation, Settled,
};
use weir_core::machine::metadata::state::SubscriptionSpec;

/// Allocations of one step, once all buffers have reached their final size.
fn of(step: &mut dyn FnMut()) -> u64 {
    (0..50).for_each(|_| step());
    allocation_counter::measure(|| (0..100).for_each(|_| step())).count_total
}

#[test]
fn a_thousand_records_cost_a_broker_no_more_allocations_than_ten() {
    for brokers in [1, 3] {
        let (few, many) = (of(&mut publish(brokers, 10)), of(&mut publish(brokers, 1_000)));
        println!(
            "{brokers} brokers: {few} allocations for a hundred batches of ten records, \
             {many} of a thousand"
        );
        // checkpoints depend on the bytes written, so larger batches cause more of them
        assert!(many <= few + few / 20, "{many} instead of {few}");
    }
}

#[test]
fn a_granted_call_or_batch_is_decided_without_an_allocation() {
    assert_eq!((of(&mut grants::decide_call(1_000)), of(&mut grants::decide_batch())), (0, 0));
}

#[test]
fn ten_thousand_policies_need_less_than_64_mib_while_their_index_is_replaced() {
    let counted = allocation_counter::measure(|| {
        let policies = grants::policies(10_000);
        drop([(); 2].map(|()| weir_engine::auth::grants::compile(policies.iter())));
    });
    println!("policies and two indexes: {} MiB", counted.bytes_max >> 20);
    assert!(counted.bytes_max < 64 << 20);
}

#[test]
fn a_metadata_command_costs_no_more_allocations_with_ten_thousand_partitions() {
    let of = |topics| {
        let metadata = with_topics(topics, 10);
        let group = *metadata.groups.keys().nth(metadata.groups.len() / 2).unwrap();
        let move_it = Reassign { group, brokers: vec![2], ..Default::default() };
        let name = "default/t-5".to_owned();
        let spec = SubscriptionSpec { topic: name.clone(), ..Default::default() };
        let subscription = ApplySubscription { name: name.clone(), spec, ..Default::default() };
        let commands = [
            topic(topics, 10),
            CommandKind::ApplySubscription(subscription),
            CommandKind::DeleteTopic(Delete { name, ..Default::default() }),
            CommandKind::AllocateProducers(1),
            CommandKind::SetIncarnation(SetIncarnation { broker: 1, incarnation: 5 }),
            CommandKind::Reassign(move_it),
            CommandKind::Settled(Settled { group, epoch: 0 }),
        ];
        commands.map(|command| {
            allocation_counter::measure(change(with_topics(topics, 10), command)).count_total
        })
    };
    let (few, many) = (of(10), of(1_000));
    println!("allocations of commands: {few:?} with 100 partitions, {many:?} with 10,000");
    // Larger maps are deeper, and a change copies one node of each level.
    assert!(
        few.iter().zip(many).all(|(few, many)| many <= few + 150),
        "{many:?} instead of {few:?}"
    );
}
