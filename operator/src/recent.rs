//! Remembers work for a short time, so that thousands of resources do not each repeat it.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash};
use std::time::{Duration, Instant};

/// Time after which a key is forgotten.
const AGE_MAX: Duration = Duration::from_secs(20);

/// Hashes of recent keys.
#[derive(Default)]
pub struct Recent(Mutex<HashMap<u64, Instant>>);

impl Recent {
    /// Records a key. Returns false if it was recorded within the last 20 seconds.
    pub fn insert(&self, key: &impl Hash) -> bool {
        let mut all = self.0.lock();
        let hash = all.hasher().hash_one(key);
        let now = Instant::now();
        all.retain(|_, at| now - *at < AGE_MAX);
        !all.contains_key(&hash) && all.insert(hash, now).is_none()
    }
}
