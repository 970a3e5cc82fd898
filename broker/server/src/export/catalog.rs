//! The objects of an export, from the metadata and the coordinators.

use super::copies::Copies;
use std::collections::{BTreeMap, HashMap};
use weir_backup::Observer;
use weir_backup::format::{Binding, Catalog, Exchange, Header, Subscription, Topic};
use weir_core::machine::coordinator::records::Group;
use weir_core::machine::coordinator::transactions::requests::TransactionCounts;
use weir_core::machine::metadata::state::{self, BoundBy, MetadataState};
use weir_proto::v1;
use weir_rpc::declare::{self, queues};

/// Returns what `weir backup` would write of a cluster with this metadata.
pub(super) fn of(
    meta: &MetadataState,
    copies: &Copies,
    notes: &dyn Observer,
) -> anyhow::Result<Catalog> {
    let header = Header::of_full_backup(&meta.cluster_id);
    let topic = |topic: &state::Topic| Topic {
        id: topic.id,
        name: topic.name.clone(),
        spec: declare::topic_declared(&topic.spec),
        schedule_partitions: meta.schedule_of(topic).map_or(0, |own| own.groups.len() as u32),
        first_backup: header.id,
    };
    let topics = meta.topics.values().filter(|topic| !topic.is_internal() && !topic.is_temporary);
    let topics = Vec::from_iter(topics.map(topic));

    let subscriptions = meta.subscriptions.values().filter(|of| !meta.is_internal(&of.name));
    let subscriptions = subscriptions.map(|of| {
        let queue = of.declared_queue().map(queues::queue_declared);
        Subscription::without_secrets(
            of.name.clone(),
            declare::subscription_declared(of.declared_spec()),
            queue,
        )
    });

    // A backup has no predefined exchanges. Their manifests list the bindings again.
    let is_saved = |exchange: &str| state::predefined(exchange).is_none();
    let exchanges = meta.routes.exchanges().values().filter(|exchange| is_saved(&exchange.name));
    let exchanges = exchanges.map(|exchange| {
        let v1::Exchange { name, spec, applied, .. } = queues::exchange_declared(exchange.clone());
        Exchange { name, spec: spec.unwrap_or_default(), is_applied: applied }
    });
    let bindings = meta.routes.bindings().iter().map(|(binding, by)| Binding {
        binding: queues::binding_declared(state::Binding::clone(binding)),
        is_listed: *by == BoundBy::List && is_saved(&binding.source),
    });

    let mut catalog = Catalog {
        groups: groups(meta, copies, &topics, notes)?,
        header,
        topics,
        subscriptions: subscriptions.collect(),
        exchanges: exchanges.collect(),
        bindings: bindings.collect(),
        queue_policies: Vec::new(),
    };
    catalog.add_policies(meta.queue_policies.all().map(queues::policy_declared));
    catalog.retain(|_| true);
    Ok(catalog)
}

/// Returns the consumer groups, and notes what the coordinators lack or hold back.
fn groups(
    meta: &MetadataState,
    copies: &Copies,
    topics: &[Topic],
    notes: &dyn Observer,
) -> anyhow::Result<Vec<v1::Group>> {
    let names = HashMap::from_iter(topics.iter().map(|topic| (topic.id, &*topic.name)));
    let mut groups = Vec::new();
    let mut transactions = TransactionCounts::default();
    let mut absent = 0;

    for id in meta.coordinators() {
        let machine = copies.replay(id, "a coordinator of groups and transactions")?;
        match machine.as_ref().and_then(|machine| machine.coordinator()) {
            Some(coordinator) => {
                groups.extend(coordinator.groups().map(|group| with_offsets(group, &names)));
                coordinator.transactions.count(&mut transactions);
            }
            None => absent += 1,
        }
    }

    if absent > 0 {
        let all = meta.coordinators().count();
        notes.note(format!(
            "no folder has {absent} of the {all} coordinators; the offsets of their groups are missing"
        ));
    }
    let undecided = transactions.pending + transactions.parked;
    if undecided > 0 {
        notes.note(format!("half messages that are not decided, and are left out: {undecided}"));
    }
    if transactions.unconfirmed_ms.is_some() {
        notes.note("a transaction was under way, and may be exported only in part".to_owned());
    }
    Ok(groups)
}

fn with_offsets(group: &Group, names: &HashMap<u64, &str>) -> v1::Group {
    let mut topics = BTreeMap::<&str, Vec<v1::GroupOffset>>::new();
    for stored in group.offsets.iter().filter(|offset| offset.is_position()) {
        if let Some(name) = names.get(&stored.topic) {
            let offset = v1::GroupOffset { partition: stored.partition, offset: stored.offset };
            topics.entry(name).or_default().push(offset);
        }
    }

    let topics =
        topics.into_iter().map(|(name, offsets)| v1::GroupTopic { name: name.into(), offsets });
    v1::Group { name: group.name.clone(), topics: topics.collect(), ..Default::default() }
}
