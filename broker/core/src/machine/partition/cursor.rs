//! Cursors: which messages of a partition a subscription has acknowledged. A cursor is a position,
//! below which all messages are acknowledged, and a bitmap of acknowledged offsets above it. Only
//! control records of the partition's own log change it.

pub use crate::entry::{CursorUpdate, Failed, Losses, OffsetRange, PublishIntent, Rejected};
use crate::entry::{DeliveredMark, Removal, Removed};
use bytes::Bytes;
use roaring::RoaringTreemap;
use std::collections::BTreeMap;

/// Number of rejected messages whose texts a cursor contains. This bounds its checkpoint: further
/// ones lose their text if the leader changes before they are moved.
pub(crate) const REASONS_MAX: usize = 1_024;

/// First id of the cursors that a restore writes. No subscription has one of them.
pub(crate) const STAGED_IDS: u64 = 1 << 63;

/// Id under which a restore writes the cursor of the subscription with a full name, which may not
/// exist yet. That subscription begins with a copy. The result must be the same in all versions.
pub fn staged_id(subscription: &str) -> u64 {
    STAGED_IDS | subscription.bytes().fold(0, |hash, byte| crate::hash::mix(hash ^ u64::from(byte)))
}

/// Cursor of one subscription in one partition.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Cursor {
    /// Smallest offset that is not acknowledged.
    position: u64,
    /// Acknowledged offsets above the position.
    acked: RoaringTreemap,
    /// Failed delivery attempts, by the offset of the message.
    failed: BTreeMap<u64, u32>,
    /// Texts of rejected messages, by their offset.
    rejected: BTreeMap<u64, String>,
    /// Expired and overflowed messages that wait to become dead letters.
    removed: BTreeMap<u64, Removal>,
    active_consumer: u64,
    delivered: Option<DeliveredMark>,
    losses: Option<Losses>,
    plan: Option<PublishIntent>,
    /// Number of times that the position was set, also at the start.
    seeks: u64,
}

/// A [`Cursor`] in a checkpoint.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CursorRecord {
    /// Id of the subscription.
    #[prost(uint64, tag = "1")]
    pub subscription: u64,
    /// Smallest offset that is not acknowledged.
    #[prost(uint64, tag = "2")]
    pub position: u64,
    /// Acknowledged ranges above it. Earlier versions wrote them instead of the bitmap.
    #[prost(message, repeated, tag = "3")]
    pub acked: Vec<OffsetRange>,
    /// Messages with failed delivery attempts.
    #[prost(message, repeated, tag = "4")]
    pub failed: Vec<Failed>,
    /// Newest plan.
    #[prost(message, optional, tag = "5")]
    pub plan: Option<PublishIntent>,
    /// Number of times that the position was set.
    #[prost(uint64, tag = "6")]
    pub seeks: u64,
    /// Acknowledged offsets above the position, in the 64-bit format of
    /// <https://github.com/RoaringBitmap/RoaringFormatSpec>.
    #[prost(bytes = "bytes", tag = "7")]
    pub bitmap: Bytes,
    /// Rejected messages that are not dead letters yet.
    #[prost(message, repeated, tag = "8")]
    pub rejected: Vec<Rejected>,
    /// Messages that limits have removed.
    #[prost(message, optional, tag = "9")]
    pub losses: Option<Losses>,
    /// Expired and overflowed messages that are not dead letters yet.
    #[prost(message, repeated, tag = "10")]
    pub removed: Vec<Removed>,
    /// What a queue may have delivered.
    #[prost(message, optional, tag = "11")]
    pub delivered: Option<DeliveredMark>,
    /// See [`CursorUpdate::active_consumer`].
    #[prost(fixed64, tag = "12")]
    pub active_consumer: u64,
}

impl Cursor {
    /// Creates a cursor without acknowledged messages above `position`.
    pub fn at(position: u64) -> Self {
        Self { position, ..Self::default() }
    }

    /// Smallest offset that is not acknowledged.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Acknowledges a range, and advances the position to the next offset that is not acknowledged.
    pub fn ack(&mut self, range: OffsetRange) {
        let start = range.start.max(self.position);
        let end = range.end;
        if start >= end {
            return;
        }
        if !self.failed.is_empty() {
            let done: Vec<u64> = self.failed.range(start..end).map(|(offset, _)| *offset).collect();
            done.iter().for_each(|offset| {
                self.failed.remove(offset);
            });
        }
        while let Some((&offset, _)) = self.rejected.range(start..end).next() {
            self.rejected.remove(&offset);
        }
        while let Some((&offset, _)) = self.removed.range(start..end).next() {
            self.removed.remove(&offset);
        }
        if start > self.position {
            self.acked.insert_range(start..end);
            return;
        }
        self.position = end;
        self.position = self.next_unacked(end);
        self.acked.remove_range(..self.position);
    }

    /// Takes back the acknowledgements from `start` on.
    pub(super) fn unack_from(&mut self, start: u64) {
        self.position = self.position.min(start);
        self.acked.remove_range(start..);
    }

    /// The first offset from `offset` on that is not acknowledged. The cost grows with the
    /// logarithm of the number of acknowledged offsets in between.
    pub fn next_unacked(&self, offset: u64) -> u64 {
        let mut end = offset.max(self.position);
        let is_run = |end: u64, length: u64| {
            end.checked_add(length).is_some_and(|after| self.acked.contains_range(end..after))
        };
        let mut length = 1;
        while is_run(end, length) {
            end += length;
            length = length.saturating_mul(2);
        }
        while length > 1 {
            length /= 2;
            if is_run(end, length) {
                end += length;
            }
        }
        end
    }

    /// The parts of a range that are not acknowledged, in ascending order.
    pub fn pending(&self, within: OffsetRange) -> impl Iterator<Item = OffsetRange> {
        let mut from = within.start;
        std::iter::from_fn(move || {
            let start = Some(self.next_unacked(from)).filter(|start| *start < within.end)?;
            let next_acked = self.acked.select(self.acked.rank(start));
            from = next_acked.map_or(within.end, |offset| offset.min(within.end));
            Some(OffsetRange { start, end: from })
        })
    }

    /// Returns true if `offset` is acknowledged.
    pub fn is_acked(&self, offset: u64) -> bool {
        offset < self.position || self.acked.contains(offset)
    }

    /// Returns true if all offsets of a range are acknowledged.
    pub fn are_acked(&self, range: OffsetRange) -> bool {
        let start = range.start.max(self.position);
        start >= range.end || self.acked.contains_range(start..range.end)
    }

    /// Records the failed delivery attempts of a message that is not acknowledged.
    pub fn fail(&mut self, failed: Failed) {
        if !self.is_acked(failed.offset) {
            self.failed.insert(failed.offset, failed.deliveries);
        }
    }

    fn reject(&mut self, Rejected { offset, reason }: &Rejected) {
        if !self.is_acked(*offset) {
            let reason = if self.rejected.len() < REASONS_MAX { reason } else { "" };
            self.rejected.insert(*offset, reason.to_owned());
        }
    }

    /// Text with which a message was rejected, until the message is a dead letter.
    pub fn rejection(&self, offset: u64) -> Option<&str> {
        self.rejected.get(&offset).map(String::as_str)
    }

    pub(crate) fn set_removal(&mut self, offset: u64, removal: Removal) {
        if removal == Removal::Revoked {
            self.removed.remove(&offset);
        } else if !self.is_acked(offset) {
            self.removed.insert(offset, removal);
        }
    }

    /// The messages that limits have removed, until they are dead letters.
    pub(crate) fn removed(&self) -> &BTreeMap<u64, Removal> {
        &self.removed
    }

    /// Number of the messages that wait to become dead letters. `deliveries_max` is 0 for no limit.
    pub(crate) fn dead_letters(&self, deliveries_max: u32) -> u64 {
        let is_exhausted = |(offset, deliveries): &(&u64, &u32)| {
            **deliveries >= deliveries_max && !self.rejected.contains_key(offset)
        };
        let exhausted =
            if deliveries_max == 0 { 0 } else { self.failed.iter().filter(is_exhausted).count() };
        (self.rejected.len() + self.removed.len() + exhausted) as u64
    }

    /// What consumers may have received; `None` if that can be any message.
    pub fn delivered(&self) -> Option<&DeliveredMark> {
        self.delivered.as_ref()
    }

    /// See [`CursorUpdate::active_consumer`].
    pub fn active_consumer(&self) -> u64 {
        self.active_consumer
    }

    /// Messages that limits have removed since the subscription was created.
    pub fn losses(&self) -> Losses {
        self.losses.unwrap_or_default()
    }

    /// The offsets of a set that are not acknowledged.
    pub(crate) fn unacked_of(&self, offsets: &RoaringTreemap) -> RoaringTreemap {
        let mut unacked = offsets - &self.acked;
        unacked.remove_range(..self.position);
        unacked
    }

    /// Number of the offsets of a range that are not acknowledged.
    pub fn unacked_in(&self, range: OffsetRange) -> u64 {
        let start = range.start.max(self.position);
        let end = range.end.max(start);
        let acked_before = |at: u64| at.checked_sub(1).map_or(0, |last| self.acked.rank(last));
        end - start - (acked_before(end) - acked_before(start))
    }

    /// Number of failed delivery attempts of a message.
    pub fn deliveries(&self, offset: u64) -> u32 {
        self.failed.get(&offset).copied().unwrap_or(0)
    }

    /// Number of times that the position was set, by a seek or at the start.
    pub fn seeks(&self) -> u64 {
        self.seeks
    }

    /// The newest plan to publish messages elsewhere. It is complete once all of them are
    /// acknowledged.
    pub fn plan(&self) -> Option<&PublishIntent> {
        self.plan.as_ref()
    }

    /// Number of acknowledged messages above the position.
    pub fn acked_above(&self) -> u64 {
        self.acked.len()
    }

    /// The acknowledged ranges above the position, in order.
    pub fn acked_ranges(&self) -> impl Iterator<Item = OffsetRange> {
        let mut offsets = self.acked.iter();
        std::iter::from_fn(move || {
            let start = offsets.next()?;
            let end = self.next_unacked(start);
            offsets.advance_to(end);
            Some(OffsetRange { start, end })
        })
    }

    /// The position in a log that starts at `start`, and the number of acknowledged messages from
    /// there on. Messages that retention has removed count as acknowledged.
    pub fn within(&self, start: u64) -> (u64, u64) {
        match start.checked_sub(1) {
            Some(last_removed) if start > self.position => {
                (start, self.acked.len() - self.acked.rank(last_removed))
            }
            _ => (self.position, self.acked.len()),
        }
    }
}

/// All cursors of one partition.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Cursors(BTreeMap<u64, Cursor>);

impl Cursors {
    /// Applies a change.
    pub fn apply(&mut self, update: &CursorUpdate) {
        if update.delete {
            self.0.remove(&update.subscription);
            return;
        }
        let seeks = self.0.get(&update.subscription).map(|c| c.seeks);
        let copied = if seeks.is_none() && update.snapshot_of != 0 {
            update.snapshot_of
        } else {
            update.return_to
        };
        // No subscription has the id 0.
        let moved = update.seek.map(Cursor::at).or_else(|| self.0.get(&copied).cloned());
        if let Some(mut moved) = moved {
            moved.active_consumer =
                self.0.get(&update.subscription).map_or(0, |c| c.active_consumer);
            moved.delivered = self.0.get(&update.subscription).and_then(|c| c.delivered.clone());
            let seeks = seeks.unwrap_or(0) + 1;
            let losses = self.0.get(&update.subscription).and_then(|c| c.losses);
            self.0.insert(update.subscription, Cursor { seeks, losses, plan: None, ..moved });
        }
        if let Some(cursor) = self.0.get_mut(&update.subscription) {
            update.acked.iter().for_each(|range| cursor.ack(*range));
            update.failed.iter().for_each(|failed| cursor.fail(*failed));
            update.rejected.iter().for_each(|rejected| cursor.reject(rejected));
            for removed in &update.removed {
                cursor.set_removal(removed.offset, removed.removal());
            }
            cursor.losses = update.losses.or(cursor.losses);
            cursor.active_consumer = update.active_consumer.unwrap_or(cursor.active_consumer);
            if update.delivered.is_some() {
                cursor.delivered.clone_from(&update.delivered);
            }
            if update.plan.is_some() {
                cursor.plan.clone_from(&update.plan);
            }
        }
    }

    /// Cursor of a subscription.
    pub fn get(&self, subscription: u64) -> Option<&Cursor> {
        self.0.get(&subscription)
    }

    /// All cursors, by the id of the subscription.
    pub fn iter(&self) -> impl Iterator<Item = (u64, &Cursor)> {
        self.0.iter().map(|(id, cursor)| (*id, cursor))
    }

    /// Converts the cursors to records of a checkpoint.
    pub fn to_records(&self) -> Vec<CursorRecord> {
        self.iter().map(|(subscription, cursor)| cursor.to_record(subscription)).collect()
    }

    /// Restores the cursors from records of a checkpoint.
    pub fn from_records(records: &[CursorRecord]) -> Self {
        Self(records.iter().map(|r| (r.subscription, Cursor::from_record(r))).collect())
    }
}

impl Cursor {
    pub(super) fn to_record(&self, subscription: u64) -> CursorRecord {
        let failed = |(&offset, &deliveries)| Failed { offset, deliveries };
        let rejected =
            |(&offset, reason): (_, &String)| Rejected { offset, reason: reason.clone() };
        CursorRecord {
            subscription,
            position: self.position,
            acked: Vec::new(),
            bitmap: bitmap(&self.acked),
            failed: self.failed.iter().map(failed).collect(),
            plan: self.plan.clone(),
            seeks: self.seeks,
            rejected: self.rejected.iter().map(rejected).collect(),
            losses: self.losses,
            active_consumer: self.active_consumer,
            delivered: self.delivered.clone(),
            removed: self
                .removed
                .iter()
                .map(|(&offset, &removal)| Removed { offset, removal: removal.into() })
                .collect(),
        }
    }

    pub(super) fn from_record(r: &CursorRecord) -> Self {
        let mut cursor = Self::at(r.position);
        r.acked.iter().for_each(|range| cursor.ack(*range));
        // The checkpoint's checksum is valid, so an unreadable bitmap was never written.
        cursor.acked |= RoaringTreemap::deserialize_from(&r.bitmap[..]).unwrap_or_default();
        r.failed.iter().for_each(|failed| cursor.fail(*failed));
        cursor.plan.clone_from(&r.plan);
        cursor.seeks = r.seeks;
        cursor.rejected = r.rejected.iter().map(|r| (r.offset, r.reason.clone())).collect();
        cursor.losses = r.losses;
        cursor.active_consumer = r.active_consumer;
        cursor.delivered.clone_from(&r.delivered);
        cursor.removed = r.removed.iter().map(|one| (one.offset, one.removal())).collect();
        cursor
    }
}

fn bitmap(acked: &RoaringTreemap) -> Bytes {
    if acked.is_empty() {
        return Bytes::new();
    }
    // Run-length encoding: otherwise, a container with a single gap would take 8 KiB.
    let mut acked = acked.clone();
    acked.optimize();
    let mut out = Vec::with_capacity(acked.serialized_size());
    acked.serialize_into(&mut out).expect("memory takes it");
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_pending_ranges_have_exactly_the_offsets_that_are_not_acknowledged(
            acks in prop::collection::vec((0..60u64, 1..5u64), 0..20),
            (start, end) in (0..70u64, 0..70u64),
        ) {
            let mut cursor = Cursor::at(3);
            for (start, count) in acks {
                cursor.ack(OffsetRange { start, end: start + count });
            }
            let ranges: Vec<_> = cursor.pending(OffsetRange { start, end }).collect();
            let expected = (start..end).filter(|offset| !cursor.is_acked(*offset));
            prop_assert!(ranges.iter().flat_map(|range| range.start..range.end).eq(expected));
            prop_assert!(ranges.windows(2).all(|pair| pair[0].end < pair[1].start));
        }
    }

    #[test]
    fn long_acknowledged_runs_take_little_space_and_are_skipped_at_once() {
        let mut cursor = Cursor::at(0);
        (0..100).for_each(|gap| {
            let start = gap << 16;
            cursor.ack(OffsetRange { start: start + 1, end: start + (1 << 16) });
        });
        assert_eq!(cursor.next_unacked(1), 1 << 16);
        assert_eq!(cursor.next_unacked(1 << 16), 1 << 16);
        assert_eq!(cursor.next_unacked((99 << 16) + 5), 100 << 16);
        let cursors = Cursors(BTreeMap::from([(1, cursor)]));
        let records = cursors.to_records();
        assert!(prost::Message::encoded_len(&records[0]) < 4_000);
        assert_eq!(Cursors::from_records(&records), cursors);
    }

    #[test]
    fn half_of_a_million_acknowledged_offsets_take_an_eighth_of_a_byte_each() {
        let mut cursors = Cursors::default();
        let mut cursor = Cursor::at(7);
        (0..500_000).map(|at| 8 + 2 * at).for_each(|o| cursor.ack(OffsetRange::one(o)));
        assert_eq!((cursor.position(), cursor.acked_above()), (7, 500_000));
        cursors.0.insert(1, cursor);
        let records = cursors.to_records();
        let bytes = prost::Message::encoded_len(&records[0]);
        assert!(bytes < 140_000, "{bytes} bytes");
        assert_eq!(Cursors::from_records(&records), cursors);
    }

    #[test]
    fn losses_survive_other_updates_a_seek_and_a_checkpoint() {
        let (mut cursors, losses) = (Cursors::default(), Losses { expired: 3, overflowed: 4 });
        for (seek, losses) in [(Some(0), Some(losses)), (None, None), (Some(9), None)] {
            cursors.apply(&CursorUpdate { subscription: 1, seek, losses, ..Default::default() });
        }
        assert_eq!(Cursors::from_records(&cursors.to_records()).get(1).unwrap().losses(), losses);
    }

    proptest! {
        #[test]
        fn the_last_active_consumer_survives_seeks_and_checkpoints(updates: Vec<Option<u64>>) {
            let mut cursors = Cursors::default();
            let mut model = 0;
            for active_consumer in updates {
                let seek = Some(0);
                let update = CursorUpdate { subscription: 1, seek, active_consumer, ..Default::default() };
                cursors.apply(&update);
                cursors = Cursors::from_records(&cursors.to_records());
                model = active_consumer.unwrap_or(model);
                prop_assert_eq!(cursors.get(1).unwrap().active_consumer(), model);

                let control = crate::entry::Control { cursors: vec![update], ..Default::default() };
                let is_new = control.required_level() == crate::features::LEVEL_SAFEGUARDS;
                prop_assert_eq!(is_new, active_consumer.is_some());
            }
        }
    }

    #[test]
    fn a_seek_removes_the_plan() {
        let mut cursors = Cursors::default();
        let plan = Some(PublishIntent::default());
        cursors.apply(&CursorUpdate {
            subscription: 1,
            seek: Some(10),
            plan,
            ..Default::default()
        });
        assert!(cursors.get(1).unwrap().plan().is_some());
        cursors.apply(&CursorUpdate { subscription: 1, seek: Some(10), ..Default::default() });
        assert!(cursors.get(1).unwrap().plan().is_none());
    }

    #[test]
    fn checkpoints_without_bitmaps_are_read() {
        let acked = vec![OffsetRange { start: 5, end: 7 }, OffsetRange { start: 9, end: 10 }];
        let old = CursorRecord { subscription: 1, position: 3, acked, ..Default::default() };
        let cursors = Cursors::from_records(&[old]);
        let cursor = cursors.get(1).unwrap();
        assert_eq!((cursor.position(), cursor.acked_above()), (3, 3));
        assert!(cursor.is_acked(6) && cursor.is_acked(9) && !cursor.is_acked(7));
    }

    #[test]
    fn messages_that_retention_has_removed_are_not_counted() {
        let mut cursor = Cursor::at(3);
        cursor.ack(OffsetRange { start: 5, end: 7 });
        cursor.ack(OffsetRange { start: 9, end: 10 });
        let backlog = |start| {
            let (position, acked) = cursor.within(start);
            assert!(position >= start.max(3));
            12 - position - acked
        };
        // The log has the offsets up to 11, and those below 3 are acknowledged.
        let wanted = |start| (start..12).filter(|o| !cursor.is_acked(*o)).count() as u64;
        for start in 0..=12 {
            assert_eq!(backlog(start), wanted(start), "a log from {start} on");
        }
        assert_eq!(
            (cursor.within(0), cursor.within(3), cursor.within(6)),
            ((3, 3), (3, 3), (6, 2))
        );
    }

    #[test]
    fn a_snapshot_is_taken_once_and_may_be_restored_repeatedly() {
        let mut cursors = Cursors::default();
        let ack = |start, end| CursorUpdate {
            subscription: 1,
            acked: vec![OffsetRange { start, end }],
            ..Default::default()
        };
        cursors.apply(&CursorUpdate { subscription: 1, seek: Some(10), ..Default::default() });
        cursors.apply(&ack(12, 14));
        let take = CursorUpdate { subscription: 2, snapshot_of: 1, ..Default::default() };
        cursors.apply(&take);
        cursors.apply(&ack(10, 20));
        cursors.apply(&take);
        assert_eq!(cursors.get(2).unwrap().position(), 10, "taken once");
        for round in 2..4 {
            cursors.apply(&CursorUpdate { subscription: 1, return_to: 2, ..Default::default() });
            let back = cursors.get(1).unwrap();
            assert_eq!((back.position(), back.acked_above(), back.seeks()), (10, 2, round));
            cursors.apply(&ack(10, 20));
        }
        let nowhere = CursorUpdate { subscription: 1, return_to: 9, ..Default::default() };
        cursors.apply(&nowhere);
        assert_eq!(cursors.get(1).unwrap().position(), 20);
    }

    proptest! {
        #[test]
        fn acks_in_any_order_equal_a_set_of_offsets(
            acks in proptest::collection::vec((0u64..200, 1u64..20), 0..60)
        ) {
            let mut cursor = Cursor::at(10);
            let mut model: std::collections::BTreeSet<u64> = (0..10).collect();
            for (start, len) in acks {
                let failed = (start..start + len + 3).find(|o| !model.contains(o));
                failed.iter().for_each(|o| cursor.fail(Failed { offset: *o, deliveries: 2 }));
                cursor.ack(OffsetRange { start, end: start + len });
                let wanted = |o: u64| if o < start + len { 0 } else { 2 };
                prop_assert_eq!(failed.map(|o| cursor.deliveries(o)), failed.map(wanted));
                model.extend(start..start + len);
                let first_gap = (0..).find(|o| !model.contains(o)).unwrap();
                prop_assert_eq!(cursor.position(), first_gap);
                for offset in 0..250 {
                    prop_assert_eq!(cursor.is_acked(offset), model.contains(&offset));
                }
                let above = model.iter().filter(|o| **o > first_gap).count();
                prop_assert_eq!(cursor.acked_above(), above as u64);
            }
            let mut cursors = Cursors::default();
            cursors.0.insert(4, cursor);
            prop_assert_eq!(Cursors::from_records(&cursors.to_records()), cursors);
        }
    }
}
