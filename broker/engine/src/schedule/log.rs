//! The internal topic that stores the scheduled messages of a topic.

use crate::engine::{BATCH_BYTES_DEFAULT, Engine, placements};
use crate::error::{Error, ErrorKind};
use weir_core::machine::metadata::command::{ApplyTopic, CommandKind};
use weir_core::machine::metadata::names;
use weir_core::machine::metadata::state::{Topic, TopicSpec};

/// Additional size of a scheduled message for headers and batch, in bytes.
pub const OVERHEAD_BYTES: u32 = 1_024;

/// Spec of the internal topic that stores the scheduled messages of a topic.
fn schedule_spec(topic: &Topic, schedule: Option<&Topic>) -> TopicSpec {
    let had = schedule.map_or(0, |t| t.groups.len() as u32);
    let TopicSpec { partitions, replicas, quorum_memory, message_bytes_max, .. } = topic.spec;
    let largest = if message_bytes_max == 0 { BATCH_BYTES_DEFAULT } else { message_bytes_max };
    TopicSpec {
        partitions: partitions.max(had),
        replicas,
        quorum_memory,
        message_bytes_max: largest.saturating_add(OVERHEAD_BYTES),
        schedule_for: topic.name.clone(),
        ..Default::default() // without retention: messages must stay until they are published
    }
}

/// Returns true if a topic with a legacy name, which no command can change, still has the
/// partitions, the replicas and the durability of its topic.
fn fits(legacy: &Topic, topic: &Topic) -> bool {
    let layout = |spec: &TopicSpec| (spec.partitions, spec.replicas, spec.quorum_memory);
    layout(&legacy.spec) == layout(&topic.spec)
}

fn missing_topic(topic: &str) -> Error {
    Error::new(ErrorKind::UnknownTopic, format!("topic {topic} does not exist"))
}

/// Creates or updates the internal topic for the scheduled messages of `topic`; returns its
/// name.
pub(crate) async fn prepare(engine: &Engine, topic: &str, topic_id: u64) -> Result<String, Error> {
    let name = names::scheduled(topic_id);
    let meta = engine.view.metadata();
    let target = meta.topics.get(topic).ok_or_else(|| missing_topic(topic))?;
    let there = meta.topics.get(&name);
    if there.is_some_and(|t| t.spec == schedule_spec(target, there)) {
        return Ok(name);
    }
    // with a second log, an offset would no longer identify a message
    let legacy = meta.legacy_schedule_of(target).filter(|legacy| fits(legacy, target));
    if let (None, Some(legacy)) = (there, legacy) {
        return Ok(legacy.name.clone());
    }
    engine
        .propose_with_retry(|meta| {
            let target = meta
                .topics
                .get(topic)
                .filter(|t| t.id == topic_id)
                .ok_or_else(|| missing_topic(topic))?;
            let there = meta.topics.get(&name);
            let spec = schedule_spec(target, there);
            let placements = placements(meta, &engine.view.outages(), &name, &spec)?;
            Ok(CommandKind::ApplyTopic(ApplyTopic {
                name: name.clone(),
                spec,
                placements,
                ..Default::default()
            })
            .into())
        })
        .await?;
    Ok(name)
}
