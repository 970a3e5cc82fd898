//! Carries out a [`Recall`]: pipes a backup of its topic into a restore.

use crate::backup::{self, BackupOptions};
use crate::recall::Recall;
use crate::{Location, Observer, RestoreOptions, SharedObserver, Summary};
use std::sync::Arc;
use weir_client::Client;

impl Recall {
    /// Copies the topic and replaces it, unless `stop` ends first. After an error, it is unchanged.
    pub async fn run(
        self,
        client: &Client,
        observer: SharedObserver,
        stop: impl Future<Output = ()> + Send,
    ) -> anyhow::Result<Summary> {
        let observer: SharedObserver = Arc::new(OnlyProgress(observer));
        let selected = BackupOptions {
            topics: vec![self.topic().to_owned()],
            needs_all_ranges: true,
            ..Default::default()
        };
        let options = RestoreOptions { recall: Some(self), ..Default::default() };

        let origin = Location::Standard;
        let write = async |pipe: crate::Pipe| {
            let unobserved = Arc::new(Unobserved);
            backup::write(client, &origin, &mut pipe.into(), &selected, unobserved).await.map(drop)
        };
        crate::restore_generated(client, &origin, write, &options, observer, stop).await
    }
}

/// The other notes of a restore are about objects that a recall does not touch.
struct OnlyProgress(SharedObserver);

impl Observer for OnlyProgress {
    fn copied(&self, bytes: u64) {
        self.0.copied(bytes);
    }

    fn note(&self, text: String) {
        if text == crate::restore::NOT_ABORTED {
            self.0.note(text);
        }
    }
}

struct Unobserved;

impl Observer for Unobserved {
    fn copied(&self, _: u64) {}

    fn note(&self, _: String) {}
}
