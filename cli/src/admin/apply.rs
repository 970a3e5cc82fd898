//! Applies files of manifests.

use super::common::{DEAD_MISSING, is_missing, result};
use crate::Output;
use serde_json::json;
use std::path::{Path, PathBuf};
use weir_client::{Client, Error};
use weir_crds::{ValidatedSubscription, ValidatedTopic, manifest};
use weir_proto::v1;
use weir_stderr::outln;

/// Arguments of `apply`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  weir topic apply -f examples/orders.yaml
  weir topic apply -f examples
  cat examples/orders.yaml | weir topic apply -f -
If a file or resource is invalid, the others are still applied, and the exit code is 1.")]
pub(crate) struct Apply {
    /// Manifest files, folders with manifest files, or - for standard input.
    #[arg(short, long, required = true)]
    pub(super) file: Vec<PathBuf>,
}

pub(crate) fn topic_request(topic: &ValidatedTopic) -> v1::ApplyTopicRequest {
    v1::ApplyTopicRequest { name: topic.name.clone(), spec: Some(topic.spec), ..Default::default() }
}

pub(crate) fn subscription_request(of: &ValidatedSubscription) -> v1::ApplySubscriptionRequest {
    let ValidatedSubscription { name, spec } = of.clone();
    v1::ApplySubscriptionRequest { name, spec: Some(spec), ..Default::default() }
}

/// Applies a validated topic, and returns the version of the metadata that contains it.
async fn apply_topic(client: &Client, topic: &ValidatedTopic) -> Result<u64, Error> {
    Ok(client.admin().await?.apply_topic(topic_request(topic)).await?.into_inner().version)
}

async fn apply_subscription(client: &Client, of: &ValidatedSubscription) -> Result<(), Error> {
    Ok(client.admin().await?.apply_subscription(subscription_request(of)).await.map(drop)?)
}

/// Time within which a change reaches all brokers that follow the metadata.
const KNOWN_WITHIN: std::time::Duration = std::time::Duration::from_secs(10);

/// Returns the declarations of manifests, and the errors that were found in them.
pub(crate) fn read(files: &[PathBuf]) -> (manifest::Declared, Vec<String>) {
    let mut declared = manifest::Declared::default();
    let mut errors = Vec::new();
    let mut wrong = Vec::new();
    for file in files {
        if file == Path::new("-") {
            let name = Path::new("standard input");
            let input = std::io::stdin();
            manifest::read_from(name, input, &mut declared, &mut errors);
        } else if !file.is_dir() {
            manifest::read_file(file, &mut declared, &mut errors);
        } else if let Err(error) = manifest::read_folder(file, &mut declared, &mut errors) {
            wrong.push(format!("{}: {error}", file.display()));
        }
    }
    wrong.extend(errors.iter().map(ToString::to_string));
    (declared, wrong)
}

/// Returns the number of replicas for a topic that should have `wanted` of them: as many, or with
/// fewer brokers the largest odd number. An even number would not tolerate more failures.
pub(crate) fn replicas_on(brokers: usize, wanted: u32) -> u32 {
    match u32::try_from(brokers).unwrap_or(u32::MAX).max(1) {
        enough if enough >= wanted => wanted,
        few if few.is_multiple_of(2) => few - 1,
        few => few,
    }
}

/// Returns a warning if `start` and `startTime` do not set the position that they name.
fn start_note(
    stored: Option<&v1::SubscriptionSpec>,
    wanted: &v1::SubscriptionSpec,
    now_ms: u64,
) -> Option<&'static str> {
    let start = |spec: &v1::SubscriptionSpec| spec.start_ms.ok_or(spec.from_earliest);
    match stored {
        Some(stored) => (start(stored) != start(wanted)).then_some(
            "start and startTime do not move an existing subscription; use `weir subscription seek`",
        ),
        None => (wanted.start_ms > Some(now_ms))
            .then_some("startTime is in the future, so it starts with the next message instead"),
    }
}

pub(super) async fn apply_files(
    client: &Client,
    files: &[PathBuf],
    output: Output,
) -> anyhow::Result<()> {
    let (declared, mut wrong) = read(files);
    let manifest::Declared { topics, subscriptions, policies, users, origins, notes } = declared;
    notes.iter().for_each(|note| output.note(note));
    if !policies.is_empty() || !users.is_empty() {
        output.note("policies and users are skipped; use `weir policy` and `weir user`");
    }
    if wrong.is_empty() && topics.is_empty() && subscriptions.is_empty() {
        anyhow::bail!("the files of -f contain no Topic and no Subscription");
    }
    let mut applied = Vec::new();
    let mut version = 0;
    let mut took = |kind: &str, name: &str, done: Result<&'static str, Error>| match done {
        Ok(result) => {
            applied.push(json!({"kind": kind, "name": name, "result": result}));
            if output == Output::Json { Ok(()) } else { outln!("{kind} {name} {result}") }
        }
        Err(error) => {
            let what = format!("{kind} {name}");
            let at = origins
                .get(&what)
                .map_or(String::new(), |(file, line)| format!("{}:{line}: ", file.display()));
            wrong.push(format!("{at}{what}: {:#}", anyhow::Error::from(error)));
            Ok(())
        }
    };
    let before = client.cluster();
    let brokers = before.metadata.brokers.iter().filter(|b| b.phase == "active").count();
    for mut topic in topics {
        if !topic.has_explicit_replicas && brokers < topic.spec.replicas as usize {
            topic.spec.replicas = replicas_on(brokers, topic.spec.replicas);
            let v1::TopicSpec { replicas, .. } = topic.spec;
            output.note(format_args!(
                "topic {} gets replicas: {replicas} (active brokers: {brokers})",
                topic.name
            ));
        }
        let done = apply_topic(client, &topic).await.map(|applied| version = version.max(applied));
        let stored = before.topic(&topic.name).and_then(|stored| stored.spec.as_ref());
        took("topic", &topic.name, done.map(|()| result(stored, &topic.spec)))?;
    }
    for subscription in &subscriptions {
        let ValidatedSubscription { name, spec } = subscription;
        let done = apply_subscription(client, subscription).await;
        let stored = before.subscription(name).and_then(|stored| stored.spec.as_ref());
        if let (Ok(()), Some(note)) = (&done, start_note(stored, spec, weir_records::now_ms())) {
            output.note(format_args!("subscription {name}: {note}"));
        }
        took("subscription", name, done.map(|()| result(stored, spec)))?;
    }
    if output == Output::Json {
        outln!("{}", json!({"applied": applied, "wrong": wrong}))?;
    }
    let _ = client.refresh_to(version, KNOWN_WITHIN).await;
    for ValidatedSubscription { name, spec } in &subscriptions {
        let dead = &spec.dead_letter_topic;
        if is_missing(client, dead).await {
            output.note(format_args!(
                "subscription {name}: dead-letter topic {dead} does not exist; {DEAD_MISSING}"
            ));
        }
    }
    match wrong.as_slice() {
        [] => Ok(()),
        [one] => anyhow::bail!("{one}"),
        many => anyhow::bail!("{} errors:\n{}", many.len(), many.join("\n")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_subscription_has_a_note_if_its_start_is_in_the_future() {
        let spec = v1::SubscriptionSpec { start_ms: Some(5), ..Default::default() };
        assert!(start_note(None, &spec, 4).is_some());
        assert_eq!(start_note(None, &spec, 5), None);
    }

    #[test]
    fn a_small_cluster_gets_as_many_replicas_as_tolerate_failures() {
        for (brokers, wanted, replicas) in
            [(0, 3, 1), (1, 3, 1), (2, 3, 1), (3, 3, 3), (4, 5, 3), (9, 3, 3), (2, 2, 2)]
        {
            assert_eq!(replicas_on(brokers, wanted), replicas, "{wanted} on {brokers}");
        }
    }
}
