//! Which records leave a disk that fills up: the oldest archived ones of all partitions, and then the
//! oldest others.

use super::segments::Segment;
use crate::ids::RaftGroupId;
use std::collections::BTreeMap;
use std::ops::Range;

/// Share of a disk from which archived records leave it, percent.
const USED_PERCENT_MAX: u64 = 70;
/// Space that stays free on a small disk. A broker whose disk was full needs up to 208 MiB before it
/// accepts publishes again.
const FREE_BYTES_MIN: u64 = 256 << 20;
/// A full disk causes no smaller upload, which would cost a request and free next to nothing.
pub(crate) const UPLOAD_BYTES_MIN: u64 = 256 << 10;

/// Records of a partition, with the listed segments that have them.
#[derive(Clone, Debug)]
pub struct Listed {
    /// The partition.
    pub group: RaftGroupId,
    /// Offsets of the records.
    pub offsets: Range<u64>,
    /// The segments, which may be indexes.
    pub segments: Vec<Segment>,
}

/// The records of a replica between two checkpoints, or after the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stretch {
    /// Whether some of them are in no segment yet.
    pub needs_upload: bool,
    /// Append time of the last one.
    pub time_ms: u64,
    /// The group.
    pub group: RaftGroupId,
    /// One past the last offset.
    pub end: u64,
    /// Their size.
    pub bytes: u64,
}

/// Decides in rounds of a few seconds.
#[derive(Default)]
pub struct Evictor {
    /// Bytes that have left lately. The store frees their space with a delay.
    recent_bytes: u64,
    /// Use of the disk in the last round.
    used_bytes: u64,
}

impl Evictor {
    /// Begins a round, and returns the bytes that should leave.
    pub fn excess(&mut self, capacity_bytes: u64, used_bytes: u64) -> u64 {
        let freed = std::mem::replace(&mut self.used_bytes, used_bytes).saturating_sub(used_bytes);
        self.recent_bytes -= self.recent_bytes.div_ceil(8).max(freed).min(self.recent_bytes);

        let share = capacity_bytes / 100 * USED_PERCENT_MAX;
        let allowed = capacity_bytes.checked_sub(FREE_BYTES_MIN).unwrap_or(share).min(share);
        used_bytes.saturating_sub(allowed + self.recent_bytes)
    }

    /// Returns the offset before which the records of each chosen group should leave.
    pub fn choose(
        &mut self,
        mut stretches: Vec<Stretch>,
        excess: u64,
    ) -> BTreeMap<RaftGroupId, u64> {
        stretches.sort_unstable();

        let mut chosen = BTreeMap::new();
        let mut bytes = 0;
        for stretch in stretches {
            if bytes >= excess {
                break;
            }
            chosen.insert(stretch.group, stretch.end);
            bytes += stretch.bytes;
        }
        self.recent_bytes += bytes;
        chosen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_records_leave_and_their_space_is_awaited() {
        let stretch = |time_ms, group, end| Stretch {
            needs_upload: false,
            time_ms,
            group: RaftGroupId(group),
            end,
            bytes: 40,
        };
        let mut all =
            vec![stretch(5, 1, 20), stretch(1, 1, 10), stretch(2, 2, 7), stretch(3, 2, 9)];
        all.push(Stretch { needs_upload: true, ..stretch(0, 3, 5) });
        let mut evictor = Evictor::default();
        assert_eq!(evictor.excess(1_000, 700), 0);

        let excess = evictor.excess(1_000, 800);
        assert_eq!(evictor.choose(all, excess), [(RaftGroupId(1), 10), (RaftGroupId(2), 9)].into());
        assert_eq!(evictor.excess(1_000, 800), 0);

        let later = (0..40).map(|_| evictor.excess(1_000, 800)).max();
        assert_eq!(later, Some(100), "the space has not come");

        evictor.choose(vec![stretch(5, 1, 20)], 40);
        assert_eq!(evictor.excess(1_000, 760), 60, "the space has come");
    }
}
