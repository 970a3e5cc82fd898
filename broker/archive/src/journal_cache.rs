//! A journal has a small piece of each of many groups. Whoever reads all groups would make a request
//! for each piece, so this reads journals in large parts, and keeps these.

use crate::Objects;
use crate::format::JournalName;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// Size of the parts.
const PART_BYTES: u64 = 1 << 20;

type Read = Result<Option<Bytes>, String>;
type Part = Shared<BoxFuture<'static, Read>>;

/// A bucket whose journals are cached. It also keeps failures, so it serves one attempt.
pub(crate) struct JournalCache {
    objects: Arc<dyn Objects>,
    /// By journal and position.
    parts: Mutex<BTreeMap<(JournalName, u64), Part>>,
    /// Once that is used up, pieces are read alone. Dropping parts would read them again for each group.
    free_bytes: Arc<Mutex<u64>>,
}

impl JournalCache {
    pub(crate) fn new(objects: Arc<dyn Objects>, bytes_max: u64) -> Self {
        Self { objects, parts: Mutex::default(), free_bytes: Arc::new(Mutex::new(bytes_max)) }
    }

    fn part(&self, journal: JournalName, start: u64) -> Option<Part> {
        let mut parts = self.parts.lock();
        if let Some(part) = parts.get(&(journal, start)) {
            return Some(part.clone());
        }

        let mut free_bytes = self.free_bytes.lock();
        *free_bytes = free_bytes.checked_sub(PART_BYTES)?;
        let (objects, free_bytes) = (self.objects.clone(), self.free_bytes.clone());
        let read = async move {
            let read = objects.get(&journal.key(), Some(start..start + PART_BYTES)).await;
            let bytes = read.iter().flatten().map(|part| part.len() as u64).sum::<u64>();
            *free_bytes.lock() += PART_BYTES.saturating_sub(bytes);
            read
        };
        Some(parts.entry((journal, start)).or_insert(read.boxed().shared()).clone())
    }

    async fn read(&self, key: &str, range: Option<Range<u64>>) -> Read {
        if let Some((journal, Range { start, end })) = JournalName::of(key).zip(range.clone())
            && let first = start / PART_BYTES * PART_BYTES
            && end - first <= PART_BYTES
            && let Some(part) = self.part(journal, first)
        {
            let within = |part: &Bytes, at: u64| part.len().min((at - first) as usize);
            return Ok(part
                .await?
                .map(|part| part.slice(within(&part, start)..within(&part, end))));
        }
        self.objects.get(key, range).await
    }
}

impl Objects for JournalCache {
    fn create<'a>(
        &'a self,
        key: &'a str,
        parts: Vec<Bytes>,
    ) -> BoxFuture<'a, Result<bool, String>> {
        self.objects.create(key, parts)
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> BoxFuture<'a, Read> {
        self.read(key, range).boxed()
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>, String>> {
        self.objects.list(folder)
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), String>> {
        self.objects.delete(key)
    }
}
