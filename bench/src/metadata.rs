//! Changes of large metadata.

use std::sync::Arc;
use weir_core::features::LEVEL_MAX;
use weir_core::machine::metadata::command::{
    ApplyTopic, Command, CommandKind, DeclareQueue, DeleteQueue, Placement,
};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::state::{
    Broker, MetadataState, Start, SubscriptionSpec, TopicSpec,
};

/// Returns the command that creates a topic.
pub fn topic(number: usize, partitions: u32) -> CommandKind {
    CommandKind::ApplyTopic(ApplyTopic {
        name: format!("default/t-{number}"),
        spec: TopicSpec { partitions, replicas: 1, ..Default::default() },
        placements: vec![Placement { brokers: vec![1] }; partitions as usize],
        ..Default::default()
    })
}

/// Returns metadata of two brokers, as they share it among their threads.
pub fn with_topics(topics: usize, partitions: u32) -> Metadata {
    let broker = |id| Broker { id, name: format!("b-{id}"), ..Default::default() };
    let mut state = MetadataState::form("c", &[broker(1), broker(2)]);
    for number in 0..topics {
        state.apply(&topic(number, partitions).into()).expect("a valid topic");
    }
    state.into()
}

/// Returns a step that applies a valid command to a copy of the metadata, and indexes the result.
pub fn change(metadata: Metadata, command: CommandKind) -> Box<dyn FnMut()> {
    let command = command.into();
    Box::new(move || apply_to_copy(&metadata, &command))
}

fn apply_to_copy(metadata: &Metadata, command: &Command) {
    let mut next = metadata.state().clone();
    Arc::make_mut(&mut next).apply(command).expect("a valid command");
    drop(metadata.after(next));
}

fn declaration(name: String) -> CommandKind {
    let start = Start::Earliest.into();
    CommandKind::DeclareQueue(Box::new(DeclareQueue {
        topic: TopicSpec { partitions: 1, replicas: 2, ..Default::default() },
        subscription: SubscriptionSpec { topic: name.clone(), start, ..Default::default() },
        brokers: vec![1, 2],
        name,
        ..Default::default()
    }))
}

/// Returns a step that makes a change among `count` queues, each time at another place in the
/// order of their names.
pub fn change_among_queues(change: &str, count: u32) -> anyhow::Result<Box<dyn FnMut()>> {
    let command: fn(String, u64) -> CommandKind = match change {
        "declare-queue" => |name, _| declaration(name + "-new"),
        "delete-queue" => |name, id| CommandKind::DeleteQueue(DeleteQueue { name, id }),
        _ => anyhow::bail!("no change is called {change}; there are declare-queue, delete-queue"),
    };

    let mut state = MetadataState::clone(&with_topics(0, 1));
    state.feature_level = LEVEL_MAX.stored();
    for number in 0..count {
        state.apply(&declaration(format!("default/q-{number}")).into())?;
    }

    let places = state.subscriptions.values().step_by(count as usize / 100 + 1);
    let commands = Vec::from_iter(places.map(|queue| command(queue.name.clone(), queue.id)));
    let mut commands = commands.into_iter().map(Command::from).cycle();
    let metadata = Metadata::from(state);
    Ok(Box::new(move || apply_to_copy(&metadata, &commands.next().expect("a queue exists"))))
}

pub(crate) fn add_topic(topics: usize) -> Box<dyn FnMut()> {
    change(with_topics(topics, 1), topic(topics, 1))
}
