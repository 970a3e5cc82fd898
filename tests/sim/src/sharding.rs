//! The number of a broker's shards, the hand-offs between them, and faults of single shards and
//! streams.

use crate::World;
use crate::shard::Shard;
use crate::state::{ShardCount, Stream};
use weir_core::hash::mix;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::shards::{Handoff, SHARDS_MAX, Shards};
use weir_core::storage::WriteOp;

const DRAWN_SHARDS_MAX: u64 = 4;
/// Longest time that a hand-off takes without faults, ms.
const HANDOFF_MS_MAX: u64 = 5;
/// The same while hand-offs are slow.
const SLOW_HANDOFF_MS_MAX: u64 = 500;

impl ShardCount {
    /// The number in the variable `SHARDS`, if that is set.
    pub fn from_environment() -> Option<Self> {
        let value = std::env::var("SHARDS").ok().filter(|value| !value.is_empty())?;
        match value.parse() {
            Ok(count @ 1..=SHARDS_MAX) => Some(Self::Fixed(count)),
            _ => panic!("SHARDS is {value:?}; set a number from 1 to {SHARDS_MAX}"),
        }
    }

    /// The shards of the process with this seed.
    pub(crate) fn for_start(self, seed: u64) -> Shards {
        match self {
            Self::Fixed(count) => Shards::new(count),
            Self::Drawn => Shards::new(1 + (mix(seed) % DRAWN_SHARDS_MAX) as usize),
        }
    }
}

impl World {
    /// Changes the number of shards for all later starts.
    pub fn set_shards(&mut self, count: ShardCount) {
        self.shard_count = count;
    }

    /// The shard of a group at a running broker has no turn for `ms`, or until [`World::heal`].
    pub fn stall_shard(&mut self, at: BrokerId, group: RaftGroupId, ms: u64) {
        self.shard_of(at, group).stalled_until = self.now.saturating_add(ms);
    }

    /// The same shard writes nothing for `ms`, or until [`World::heal`].
    pub fn stall_disk_of_shard(&mut self, at: BrokerId, group: RaftGroupId, ms: u64) {
        self.shard_of(at, group).disk_stalled_until = self.now.saturating_add(ms);
    }

    fn shard_of(&mut self, at: BrokerId, group: RaftGroupId) -> &mut Shard {
        let host = self.hosts.get_mut(&at).expect("a host");
        let shard = host.owner(group).expect("it runs").shard();
        &mut host.shards[shard]
    }

    pub(crate) fn break_shard_or_stream(&mut self) {
        let roll = self.dice.roll(3_000);
        if roll >= 60 {
            return;
        }

        let victim = self.any();
        let until = self.now + self.dice.roll(2_500);
        let host = self.hosts.get_mut(&victim).expect("a host");
        let count = host.shards.len() as u64;
        let shard = self.dice.roll(count.max(1)) as usize;
        match roll {
            0 | 1 => {
                let stream = if roll == 0 { Stream::Control } else { Stream::Data(shard) };
                host.held_stream = Some((stream, until));
                self.count("held stream");
            }
            _ if count < 2 => {}
            2 | 3 => {
                host.shards[shard].stalled_until = until;
                self.count("stalled shard");
            }
            4 | 5 => {
                host.shards[shard].disk_stalled_until = until;
                self.count("stalled disk of a shard");
            }
            6 | 7 => {
                host.slow_handoffs_until = until;
                self.count("slow hand-offs");
            }
            // Other crashes rarely meet this moment.
            _ if host.shards.iter().any(Shard::has_unwritten_round)
                && host.shards.iter().any(Shard::has_written_round) =>
            {
                self.count("crash between the writes of shards");
                self.crash(victim);
            }
            _ => {}
        }
    }

    /// Hand-offs are never lost, and those between two shards keep their order.
    pub(crate) fn hand_off(&mut self, at: BrokerId, from: usize, to: usize, handoff: Handoff) {
        let host = self.hosts.get_mut(&at).expect("a host");
        let delay_ms = if host.slow_handoffs_until > self.now {
            self.dice.roll(SLOW_HANDOFF_MS_MAX)
        } else if self.dice.chance(30) {
            1 + self.dice.roll(HANDOFF_MS_MAX)
        } else {
            0
        };
        host.shards[to].handoffs[from].push_back((self.now + delay_ms, handoff));
    }

    /// Checks that a shard writes only its own groups. Nothing orders the writes of two shards.
    pub(crate) fn check_ownership(&self, at: BrokerId, shard: usize, ops: &[WriteOp]) {
        let node = &self.hosts[&at].shards[shard].node;
        for group in ops.iter().filter_map(WriteOp::group) {
            assert_eq!(node.shards().of(group), shard, "the shard of {at} that writes {group}");
        }
    }
}
