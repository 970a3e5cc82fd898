//! Writes events. kube's recorder counts an event as a repetition whatever its note says, and keeps
//! the first note. So each note has its own recorder.

use k8s_openapi::api::core::v1::ObjectReference;
use kube::Client;
use kube::runtime::events::{self, Event, Reporter};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Time after which kube's recorder begins a new series.
const SERIES_ENDS_AFTER: Duration = Duration::from_secs(6 * 60);

/// Writes events, and counts the repetitions of each.
pub struct Recorder {
    client: Client,
    reporter: Reporter,
    /// with the time of the last use
    by_note: Mutex<HashMap<Option<String>, (events::Recorder, Instant)>>,
}

impl Recorder {
    /// Creates a recorder whose events name this reporter.
    pub fn new(client: Client, reporter: Reporter) -> Self {
        Self { client, reporter, by_note: Mutex::default() }
    }

    /// Writes an event about an object.
    pub async fn publish(&self, event: &Event, about: &ObjectReference) -> kube::Result<()> {
        self.of_note(event.note.clone()).publish(event, about).await
    }

    fn of_note(&self, note: Option<String>) -> events::Recorder {
        let now = Instant::now();
        let mut by_note = self.by_note.lock();
        by_note.retain(|_, (_, used)| now - *used < SERIES_ENDS_AFTER);

        let create = || (events::Recorder::new(self.client.clone(), self.reporter.clone()), now);
        let (recorder, used) = by_note.entry(note).or_insert_with(create);
        *used = now;
        recorder.clone()
    }
}
