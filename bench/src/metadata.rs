//! Changes of large metadata.

use std::sync::Arc;
use weir_core::machine::metadata::command::{ApplyTopic, CommandKind, Placement};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::state::{Broker, MetadataState, TopicSpec};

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
    Box::new(move || {
        let mut next = metadata.state().clone();
        Arc::make_mut(&mut next).apply(&command).expect("a valid command");
        drop(metadata.after(next));
    })
}

pub(crate) fn add_topic(topics: usize) -> Box<dyn FnMut()> {
    change(with_topics(topics, 1), topic(topics, 1))
}
