//! The records and positions of an export. It has what a reader would be served, and names the rest.

use super::copies::Copies;
use std::io;
use weir_backup::format::{
    Batch, Catalog, Item, LogId, Mark, POSITION_RANGES_MAX, Position, Writer,
};
use weir_backup::{Observer, Output};
use weir_core::batch::{self, BatchHeader};
use weir_core::entry::{EntryContext, EntryKind};
use weir_core::ids::{RaftGroupId, TopicId};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::state::{Subscription, Topic};
use weir_core::machine::partition::PartitionState;
use weir_core::machine::partition::cursor::Cursor;
use weir_proto::v1;

/// The sources of the logs.
pub(super) struct Logs<'a> {
    pub(super) meta: &'a Metadata,
    pub(super) copies: &'a Copies,
    pub(super) notes: &'a dyn Observer,
}

/// One log of the export.
struct Log<'a> {
    id: LogId,
    /// For scheduled messages, this is their internal topic.
    stored_in: &'a Topic,
    /// For notes.
    name: String,
}

/// Whether readers are served a batch.
#[derive(PartialEq, Eq)]
enum Visibility {
    Served,
    Aborted,
    Undecided,
}

impl Logs<'_> {
    /// Writes all logs of a catalog, and then their positions.
    pub(super) async fn write(
        &self,
        catalog: &Catalog,
        writer: &mut Writer<'_, Output>,
    ) -> io::Result<()> {
        let mut positions = Vec::new();
        for saved in &catalog.topics {
            let topic = &self.meta.topics[&saved.name];
            let schedule = self.meta.schedule_of(topic).unwrap_or(topic);
            if self.meta.legacy_schedule_of(topic).is_some_and(|legacy| legacy.id != schedule.id) {
                let name = &topic.name;
                self.notes.note(format!("{name}: the messages in {name}.scheduled are left out"));
            }

            for id in saved.logs() {
                let (stored_in, what) =
                    if id.is_schedule { (schedule, "scheduled messages of ") } else { (topic, "") };
                let name = format!("{what}{}/{}", topic.name, id.partition);
                positions.extend(self.write_log(&Log { id, stored_in, name }, writer).await?);
            }
        }

        for position in positions {
            writer.item(Item::Position(position), &[]).await?;
        }
        Ok(())
    }

    /// Writes a log, and returns its positions. One that no folder has is empty.
    async fn write_log(
        &self,
        log: &Log<'_>,
        writer: &mut Writer<'_, Output>,
    ) -> io::Result<Vec<Position>> {
        let group = RaftGroupId(log.stored_in.groups[log.id.partition as usize]);
        let machine = self.copies.replay(group, &log.name).map_err(io::Error::other)?;
        let state = machine.as_ref().and_then(|machine| machine.partition());
        let start = state.map_or(0, |state| state.cut.offset);

        writer.item(Item::Start(Mark::at(log.id, start)), &[]).await?;
        let end = if let Some(state) = state {
            self.write_batches(log, group, state, writer).await?
        } else {
            self.notes.note(format!("{}: missing, because no folder has a replica", log.name));
            start
        };
        writer.item(Item::End(Mark::at(log.id, end)), &[]).await?;

        let mut positions = self.positions(log, state);
        positions.iter_mut().for_each(|position| position.clamp(start, end));
        Ok(positions)
    }

    /// Returns the end of the last batch.
    async fn write_batches(
        &self,
        log: &Log<'_>,
        group: RaftGroupId,
        state: &PartitionState,
        writer: &mut Writer<'_, Output>,
    ) -> io::Result<u64> {
        let mut end = state.cut.offset;
        let mut undecided = 0;
        // The first entry since `end` that cannot be read.
        let mut damage = None;

        for entry in self.copies.entries_from_offset(group, end) {
            let Ok(entry) = entry.map_err(|error| _ = damage.get_or_insert(error)) else {
                continue;
            };
            let context = EntryContext::of(&entry).filter(|c| c.kind == EntryKind::Batch);
            let Some(context) = context.filter(|context| context.end_offset() > end) else {
                continue;
            };
            let EntryContext { base_offset, count, append_time_ms, .. } = context;

            if let Some(error) = damage.take() {
                let lost = match base_offset.saturating_sub(end) {
                    0 => {
                        format!(
                            "an acknowledgement, a seek or a step of a transaction at offset {end} is missing"
                        )
                    }
                    _ => format!("the offsets {end} to {} are missing", base_offset - 1),
                };
                self.notes.note(format!("{}: {lost}: {error}", log.name));
            }

            let visibility = visibility(state, &context, &entry.data);
            undecided += if visibility == Visibility::Undecided { u64::from(count) } else { 0 };
            let data =
                if visibility == Visibility::Served { entry.data } else { batch::emptied(count) };
            let item = Batch::of(log.id, base_offset, count, append_time_ms, &data);
            writer.item(Item::Batch(item), &data).await?;
            end = context.end_offset();
        }

        if let Some(error) = damage {
            self.notes
                .note(format!("{}: any offsets from {end} on are missing: {error}", log.name));
        }
        if undecided > 0 {
            let what = "records of transactions that are not decided, and are left out";
            self.notes.note(format!("{}: {what}: {undecided}", log.name));
        }
        Ok(end)
    }

    /// Returns a position for each subscription that reads a log. One without a cursor is at the start.
    fn positions(&self, log: &Log<'_>, state: Option<&PartitionState>) -> Vec<Position> {
        let topic = log.stored_in;
        let readers = self.meta.subscriptions_of(TopicId(topic.id));
        let readers = readers.filter_map(|id| self.meta.subscription_by_id(id)).filter(|of| {
            match log.id.is_schedule {
                true => of.name == topic.name,
                false => !self.meta.is_internal(&of.name),
            }
        });

        let position = |reader: &Subscription| {
            let subscription = if log.id.is_schedule { String::new() } else { reader.name.clone() };
            let cursor = state.and_then(|state| state.cursors.get(reader.id));
            let mut ranges = cursor.into_iter().flat_map(Cursor::acked_ranges);
            let kept = ranges.by_ref().take(POSITION_RANGES_MAX);
            let acked = kept.map(|r| v1::OffsetRange { start: r.start, end: r.end }).collect();
            if ranges.next().is_some() {
                let (log, reader) = (&log.name, &reader.name);
                self.notes.note(format!("{log}: {reader} will repeat acknowledged messages"));
            }

            let offset = cursor.map_or(0, Cursor::position);
            Position { log: log.id, saved: v1::SavedPosition { subscription, offset, acked } }
        };
        readers.map(position).collect()
    }
}

fn visibility(state: &PartitionState, context: &EntryContext, data: &[u8]) -> Visibility {
    if !batch::is_transactional(data) {
        return Visibility::Served;
    }

    let producer = BatchHeader::check_stored(data).ok().and_then(|header| header.producer);
    let open_from = producer.and_then(|stamp| state.transactions.first_open_of(stamp.id));
    if open_from.is_some_and(|first| first <= context.base_offset) {
        Visibility::Undecided
    } else if state.transactions.aborted().hides(context.base_offset, context.end_offset()) {
        Visibility::Aborted
    } else {
        Visibility::Served
    }
}
