//! Applies a folder of manifests to the cluster, and applies them again whenever they change.

use crate::admin::{apply_subscription, apply_topic, replicas_on};
use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
use std::time::Duration;
use weir_broker::output::note;
use weir_client::Client;
use weir_crds::manifest::{self, Declared, ManifestError};

/// Interval at which the folder is read.
const INTERVAL: Duration = Duration::from_secs(1);

/// Applies the manifests of a folder until the process ends.
pub(super) async fn follow(server: String, folder: Option<PathBuf>, brokers: u16) {
    let Some(folder) = folder else { return };
    let (applied, reported) = (HashMap::new(), BTreeSet::new());
    let mut manifests = Manifests { folder, brokers, applied, reported };
    loop {
        manifests.apply_changes(&server).await;
        tokio::time::sleep(INTERVAL).await;
    }
}

/// State of a folder of manifests.
struct Manifests {
    folder: PathBuf,
    brokers: u16,
    /// Last applied version of each resource, by kind and name.
    applied: HashMap<String, String>,
    /// Errors of the last iteration, which have been reported.
    reported: BTreeSet<Fault>,
}

/// File and line of an error, by which errors are sorted, and its text.
type Fault = (PathBuf, usize, String);

impl Manifests {
    /// Applies the resources that have changed. An invalid resource does not affect the others, and
    /// each error is reported once.
    async fn apply_changes(&mut self, server: &str) {
        let (mut declared, mut errors) = Default::default();
        let found = match manifest::read_folder(&self.folder, &mut declared, &mut errors) {
            Ok(()) => {
                let fault = |e: ManifestError| (e.file.clone(), e.line, e.to_string());
                let mut found: BTreeSet<Fault> = errors.into_iter().map(fault).collect();
                match Client::new(server) {
                    Ok(client) => self.apply(&client, declared, &mut found).await,
                    Err(error) => drop(found.insert((PathBuf::new(), 0, error.to_string()))),
                }
                found
            }
            Err(error) => {
                let text = format!("{}: {error}", self.folder.display());
                BTreeSet::from([(self.folder.clone(), 0, text)])
            }
        };
        let new = found.difference(&self.reported);
        new.for_each(|(_, _, text)| note(format_args!("weir: {text}")));
        self.reported = found;
    }

    async fn apply(&mut self, client: &Client, declared: Declared, found: &mut BTreeSet<Fault>) {
        let Declared { topics, subscriptions, origins, .. } = declared;
        let mut refused = |what: &str, error: anyhow::Error| {
            // Brokers that have just started have no leader for a moment. The next iteration tries
            // again.
            if !is_temporary(&error) {
                let (file, line) = origins.get(what).cloned().unwrap_or_default();
                let text = format!("{}:{line}: {what}: {error:#}", file.display());
                found.insert((file, line, text));
            }
        };
        for mut topic in topics {
            // With fewer brokers than replicas, the topic gets fewer replicas, even if the manifest
            // specifies them, so that manifests for a cluster also work on a laptop.
            topic.spec.replicas = replicas_on(self.brokers.into(), topic.spec.replicas);
            let (what, text) = (format!("topic {}", topic.name), format!("{topic:?}"));
            if self.applied.get(&what) != Some(&text) {
                match apply_topic(client, &topic).await {
                    Ok(_) => drop(self.applied.insert(what, text)),
                    Err(error) => refused(&what, error),
                }
            }
        }
        for subscription in subscriptions {
            let (what, text) =
                (format!("subscription {}", subscription.name), format!("{subscription:?}"));
            if self.applied.get(&what) != Some(&text) {
                match apply_subscription(client, &subscription).await {
                    Ok(()) => drop(self.applied.insert(what, text)),
                    Err(error) => refused(&what, error),
                }
            }
        }
    }
}

fn is_temporary(error: &anyhow::Error) -> bool {
    error.downcast_ref::<weir_client::Error>().is_some_and(weir_client::Error::is_unavailable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn errors_are_reported_in_the_order_of_their_lines() {
        let data = tempfile::tempdir().unwrap();
        std::fs::write(data.path().join("a.yaml"), "kind: Topic\n---\n".repeat(12)).unwrap();
        let (folder, applied, reported) = (data.path().to_owned(), HashMap::new(), BTreeSet::new());
        let mut manifests = Manifests { folder, brokers: 1, applied, reported };
        manifests.apply_changes("127.0.0.1:1").await;
        let lines: Vec<usize> = manifests.reported.iter().map(|(_, line, _)| *line).collect();
        assert_eq!(lines, (0..12).map(|document| 2 * document + 1).collect::<Vec<_>>());
    }
}
