//! Divides the processors among the shards of the core and the workers of the runtime.

use weir_core::shards::SHARDS_MAX;

/// Memory for recent entries that each shard has by default, at least. With less, the followers
/// and readers of a busy partition would be served from the disk.
const TAIL_BYTES_MIN: usize = 8 << 20;
/// Limit of the default. Each shard has three threads, and timers that run while it is idle.
const DEFAULT_SHARDS_MAX: usize = 16;
/// Processors that one shard can keep busy.
const PROCESSORS_PER_SHARD: usize = 4;

/// Parses a number of shards.
pub fn parse_shards(text: &str) -> Result<usize, String> {
    let count = text.parse().ok().filter(|count| (1..=SHARDS_MAX).contains(count));
    count.ok_or_else(|| format!("use a whole number from 1 to {SHARDS_MAX}"))
}

/// Returns the processors that this process may use, within the limit of its cgroup.
pub(crate) fn available() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// `tail_bytes` is the memory for the recent entries of all shards.
pub(crate) fn default_shards(processors: usize, tail_bytes: usize) -> usize {
    let wanted = processors / PROCESSORS_PER_SHARD;
    wanted.min(tail_bytes / TAIL_BYTES_MIN).clamp(1, DEFAULT_SHARDS_MAX)
}

/// On a small machine, half of the processors get a worker: waking another one takes longer than
/// most tasks, and the store has threads of its own. A large one keeps a processor for each shard.
pub(crate) fn workers(processors: usize) -> usize {
    match processors / PROCESSORS_PER_SHARD {
        0 | 1 => (processors / 2).max(1),
        shards => processors - shards,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_and_workers_grow_with_the_machine() {
        let machines = [1, 2, 7, 8, 32, 128];
        assert_eq!(machines.map(|count| default_shards(count, 1 << 30)), [1, 1, 1, 2, 8, 16]);
        assert_eq!(default_shards(128, 32 << 20), 4, "a small container on a large machine");
        assert_eq!(machines.map(workers), [1, 1, 3, 6, 24, 96]);
    }

    #[test]
    fn a_wrong_number_of_shards_is_refused_with_the_range() {
        assert_eq!(["1", "64"].map(parse_shards), [Ok(1), Ok(64)]);
        for wrong in ["0", "65", "-1", "", "auto", "1.5"] {
            assert_eq!(parse_shards(wrong).unwrap_err(), "use a whole number from 1 to 64");
        }
    }
}
