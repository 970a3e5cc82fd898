//! The condition of each shard, which it posts with each tick on a board that all shards read.

use std::sync::{Arc, Mutex, PoisonError};

/// Ticks without a tick of another shard after which that shard has stalled.
pub(super) const STALL_TICKS: u64 = 20;

/// The condition of one shard, or of several together.
#[derive(Clone, Copy, Default)]
pub(super) struct Vitals {
    /// Median duration of the last syncs, ms; the longest of several shards.
    pub(super) sync_ms: Option<u32>,
    pub(super) is_slow: bool,
    pub(super) has_damaged_store: bool,
    /// Number of the shards that read old entries for followers.
    pub(super) catching_up: u64,
    /// Number of the shards that check or repair entries.
    pub(super) repairing: u64,
}

impl Vitals {
    fn merge(self, other: Self) -> Self {
        Self {
            sync_ms: self.sync_ms.max(other.sync_ms),
            is_slow: self.is_slow || other.is_slow,
            has_damaged_store: self.has_damaged_store || other.has_damaged_store,
            catching_up: self.catching_up + other.catching_up,
            repairing: self.repairing + other.repairing,
        }
    }
}

#[derive(Clone, Copy, Default)]
struct Post {
    tick: u64,
    vitals: Vitals,
}

/// The last tick that was seen of a shard, and the reader's tick in which it was new. Counting
/// ticks keeps a pause of the whole process from looking like a stall.
#[derive(Clone, Copy, Default)]
struct Sighting {
    posted_tick: u64,
    own_tick: u64,
}

/// One shard's access to the board. A clone shares the posts.
#[derive(Clone)]
pub(super) struct Board {
    posts: Arc<Mutex<Vec<Post>>>,
    sightings: Vec<Sighting>,
    /// All other shards together.
    pub(super) others: Vitals,
    /// Ticks for which another shard has not ticked; 0 below [`STALL_TICKS`].
    pub(super) stalled_ticks: u64,
}

impl Board {
    pub(super) fn new(shard_count: usize) -> Self {
        Self {
            posts: Arc::new(Mutex::new(vec![Post::default(); shard_count])),
            sightings: vec![Sighting::default(); shard_count],
            others: Vitals::default(),
            stalled_ticks: 0,
        }
    }

    /// Posts the vitals of a shard, and reads those of the others.
    pub(super) fn exchange(&mut self, shard: usize, tick: u64, vitals: Vitals) {
        let mut posts = self.posts.lock().unwrap_or_else(PoisonError::into_inner);
        posts[shard] = Post { tick, vitals };

        let others = posts.iter().enumerate().filter(|(other, _)| *other != shard);
        self.others = others.map(|(_, post)| post.vitals).fold(Vitals::default(), Vitals::merge);

        for (sighting, post) in self.sightings.iter_mut().zip(posts.iter()) {
            if sighting.posted_tick != post.tick {
                *sighting = Sighting { posted_tick: post.tick, own_tick: tick };
            }
        }
        let longest = self.sightings.iter().map(|sighting| tick - sighting.own_tick).max();
        self.stalled_ticks = longest.filter(|ticks| *ticks >= STALL_TICKS).unwrap_or(0);
    }
}
