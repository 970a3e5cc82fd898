//! Remembers work for a short time, so that thousands of resources do not each repeat it.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Time after which a key is forgotten.
const AGE_MAX: Duration = Duration::from_secs(20);

/// Hashes of recent keys.
#[derive(Default)]
pub struct Recent(Mutex<HashMap<u64, Instant>>);

impl Recent {
    /// Records a key. Returns false if it was recorded within the last 20 seconds.
    pub fn insert(&self, key: &impl Hash) -> bool {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (hash, now) = (all.hasher().hash_one(key), Instant::now());
        all.retain(|_, at| now - *at < AGE_MAX);
        !all.contains_key(&hash) && all.insert(hash, now).is_none()
    }
}
