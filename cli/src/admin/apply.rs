//! Applies files of manifests.

use super::caller::Caller;
use super::common::{
    check_queue_level, dry, found, is_missing, note_manifest, require_level, result,
};
use super::differences::{MORE_PARTITIONS, differences};
use super::queue_policy::apply_queue_policy;
use super::queue_settings::{keep_declaration, with_arguments};
use super::resource::Resource;
use crate::Output;
use futures::StreamExt as _;
use serde_json::json;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use weir_admin::change;
use weir_admin::versions::or_too_old;
use weir_client::{Client, Cluster, Error};
use weir_crds::order::{NO_SAFE_ORDER, Round, Schedule, Setup};
use weir_crds::{Subscription, Topic, ValidatedSubscription, ValidatedTopic, manifest};
use weir_proto::v1::admin_client::AdminClient;
use weir_proto::{levels, v1};
use weir_stderr::outln;

/// Subscriptions that are applied at one time. Each waits some 200 ms for its positions.
const AT_ONCE: usize = 32;

/// Arguments of `apply`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  weir apply -f examples/orders.yaml
  weir topic apply -f examples --dry-run
  cat examples/orders.yaml | weir subscription apply -f -
  weir exchange apply -f examples
The four commands are the same. A setting that a manifest omits returns to its default.
If a file or resource is invalid, the exit code is 1. The others are still applied, except for queue
policies, changes of queues, and queues with a dead-letter exchange.")]
pub(crate) struct Apply {
    /// Manifest files, folders with manifest files, or - for standard input.
    #[arg(short, long, required = true, num_args = 1..)]
    file: Vec<PathBuf>,
    /// Check the resources against the cluster, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Also apply the AccessPolicies of the files, which needs the grant Administer.
    #[arg(long)]
    with_policies: bool,
}

pub(crate) fn topic_request(topic: &ValidatedTopic) -> v1::ApplyTopicRequest {
    v1::ApplyTopicRequest { name: topic.name.clone(), spec: Some(topic.spec), ..Default::default() }
}

pub(crate) fn subscription_request(of: &ValidatedSubscription) -> v1::ApplySubscriptionRequest {
    let ValidatedSubscription { name, spec } = of.clone();
    v1::ApplySubscriptionRequest { name, spec: Some(spec), ..Default::default() }
}

/// Applies or checks objects. Each method returns a version of the metadata with the change.
struct Applier<'a> {
    client: &'a Client,
    caller: Caller<'a>,
    is_dry_run: bool,
}

impl Applier<'_> {
    async fn topic(&self, topic: &ValidatedTopic) -> Result<u64, Error> {
        let call = |channel| async move {
            let mut admin = AdminClient::new(channel);
            if !self.is_dry_run {
                return admin.apply_topic(topic_request(topic)).await;
            }
            let (name, spec) = (topic.name.clone(), Some(topic.spec));
            let check =
                v1::ChangeTopicRequest { name, spec, validate_only: true, ..Default::default() };
            admin.change_topic(check).await
        };
        self.caller.send(call).await
    }

    async fn subscription(&self, of: &ValidatedSubscription) -> Result<u64, Error> {
        if of.spec.paused {
            require_level(self.client, "paused", levels::PAUSE)?;
        }
        check_queue_level(self.client, &of.spec)?;

        let call = |channel| async move {
            let mut admin = AdminClient::new(channel);
            if !self.is_dry_run {
                return admin.apply_subscription(subscription_request(of)).await;
            }
            let (name, spec) = (of.name.clone(), Some(of.spec.clone()));
            let check = v1::ChangeSubscriptionRequest {
                name,
                spec,
                validate_only: true,
                ..Default::default()
            };
            admin.change_subscription(check).await
        };
        self.caller.send(call).await
    }
}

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

/// Gives a topic without a number of replicas as many as a small cluster can hold.
pub(super) fn fit_replicas(cluster: &Cluster, topic: &mut ValidatedTopic, output: Output) {
    let brokers = cluster.metadata.brokers.iter().filter(|b| b.phase == "active").count();
    if !topic.has_explicit_replicas && brokers < topic.spec.replicas as usize {
        topic.spec.replicas = replicas_on(brokers, topic.spec.replicas);
        let v1::TopicSpec { replicas, .. } = topic.spec;
        output.note(format_args!(
            "topic {} gets replicas: {replicas} (active brokers: {brokers})",
            topic.name
        ));
    }
}

pub(super) fn note_start(
    stored: Option<&v1::SubscriptionSpec>,
    new: &ValidatedSubscription,
    output: Output,
) {
    if let Some(note) = start_note(stored, &new.spec, weir_records::now_ms()) {
        output.note(format_args!("subscription {}: {note}", new.name));
    }
}

pub(super) async fn note_dead_letters(
    client: &Client,
    name: &str,
    spec: &v1::SubscriptionSpec,
    output: Output,
) {
    let dead = &spec.dead_letter_topic;
    if is_missing(client, dead).await {
        output.note(format_args!(
            "subscription {name}: {}",
            weir_admin::words::missing_dead_letter_topic(dead)
        ));
    }
}

/// Warns of a change of an object that the operator manages.
fn note_owner(kind: &str, name: &str, owner_uid: Option<&String>, result: &str, output: Output) {
    if result == "changed" && owner_uid.is_some_and(|uid| !uid.is_empty()) {
        output.note(format_args!("a resource declares {kind} {name}, and will undo this change"));
    }
}

fn note_topic_changes(stored: &v1::TopicSpec, new: &ValidatedTopic, output: Output) {
    let name = &new.name;
    let [before, after] = [stored, &new.spec].map(|spec| Resource::of_topic(name, spec));
    for change in differences::<Topic>(&before, &after) {
        output.note(format_args!("topic {name}: {change}"));
    }
    if new.spec.partitions > stored.partitions {
        output.note(format_args!("topic {name}: {MORE_PARTITIONS}"));
    }
}

fn note_subscription_changes(
    found: &v1::Subscription,
    new: &ValidatedSubscription,
    output: Output,
) {
    let name = &new.name;
    let replaced = found.queue.as_ref().filter(|_| new.spec.queue.is_some());
    let stored = with_arguments(found.spec.clone().unwrap_or_default(), replaced);

    let [before, after] = [&stored, &new.spec].map(|spec| Resource::of_subscription(name, spec));
    for change in differences::<Subscription>(&before, &after) {
        output.note(format_args!("subscription {name}: {change}"));
    }
    if stored.paused && !new.spec.paused {
        output.note(format_args!("subscription {name}: the manifest ends its pause"));
    }
}

/// Returns whether an applied subscription was created, changed or unchanged, and prints its notes.
fn subscription_result(
    before: &Cluster,
    new: &ValidatedSubscription,
    output: Output,
) -> &'static str {
    let found = before.subscription(&new.name);
    let stored = found.and_then(|found| found.spec.as_ref());
    let result = result(stored, &new.spec);

    note_start(stored, new, output);
    note_owner("subscription", &new.name, found.map(|found| &found.owner_uid), result, output);
    if let Some(found) = found {
        note_subscription_changes(found, new, output);
    }
    result
}

/// Returns whether the policy is created, changed or unchanged.
pub(crate) async fn apply_policy(
    client: &Client,
    policy: &v1::ApplyPolicyRequest,
    is_dry_run: bool,
    output: Output,
) -> Result<&'static str, Error> {
    if policy.rules.iter().any(|rule| !rule.transactional_id_prefixes.is_empty()) {
        require_level(client, "transactionalIdPrefixes", levels::SAFEGUARDS)?;
    }
    if policy.rules.iter().any(|rule| rule.without_temporary_queues) {
        require_level(client, "withoutTemporaryQueues", levels::SAFEGUARDS)?;
    }

    let mut security = v1::security_client::SecurityClient::new(client.any_broker().await?);
    let stored = found(security.get_policy(v1::GetRequest { name: policy.name.clone() }).await)?;
    if !is_dry_run {
        security.apply_policy(policy.clone()).await?;
    }

    if let Some(stored) = &stored {
        note_manifest("policy", &policy.name, &stored.owner_uid, output);
    }
    Ok(result(stored.as_ref().map(|stored| &stored.rules), &policy.rules))
}

/// Makes the checks of an exchange that depend on the cluster, for a dry run.
fn check_exchange(
    wanted: &v1::ApplyExchangeRequest,
    stored: Option<&v1::ExchangeSpec>,
    has_destination: impl Fn(&v1::Binding) -> bool,
) -> Result<(), tonic::Status> {
    if stored.zip(wanted.spec.as_ref()).is_some_and(|(stored, new)| stored.r#type != new.r#type) {
        return Err(tonic::Status::invalid_argument("its type cannot change; delete it first"));
    }
    match wanted.bindings.iter().find(|binding| !has_destination(binding)) {
        Some(v1::Binding { destination, .. }) => {
            Err(tonic::Status::not_found(format!("its destination {destination} does not exist")))
        }
        None => Ok(()),
    }
}

/// Returns the result for each exchange. A dry run would have created `planned_topics`.
async fn apply_exchanges(
    client: &Client,
    wanted: Vec<v1::ApplyExchangeRequest>,
    planned_topics: &[String],
    is_dry_run: bool,
    output: Output,
) -> Result<Vec<(String, Result<&'static str, Error>)>, Error> {
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let stored = client.exchanges().await.map_err(or_too_old)?;
    let find = |name: &str| stored.iter().find(|found| found.name == name);
    let names = Vec::from_iter(wanted.iter().map(|one| one.name.clone()));
    let visible = Vec::from_iter(names.iter().filter(|name| find(name).is_some()).cloned());
    let mut lists = HashMap::<String, Vec<v1::Binding>>::new();
    for found in client.bindings(&visible).await?.into_iter().filter(|found| found.listed) {
        let binding = found.binding.unwrap_or_default();
        lists.entry(binding.source.clone()).or_default().push(binding);
    }
    let mut admin = client.exchange_admin().await?;
    // A destination must exist before the binding to it. The second call reports a refusal.
    for one in &wanted {
        let is_to_it = |b: &v1::Binding| b.to_exchange && b.destination == one.name;
        let is_destination = wanted.iter().any(|other| other.bindings.iter().any(is_to_it));
        if is_destination && !is_dry_run && find(&one.name).is_none() {
            let unbound = v1::ApplyExchangeRequest { bindings: Vec::new(), ..one.clone() };
            let _ = admin.apply_exchange(unbound).await;
        }
    }
    let has_destination = |v1::Binding { destination, to_exchange, .. }: &v1::Binding| {
        if *to_exchange {
            // The list has the predefined exchanges of only some namespaces.
            find(destination).is_some()
                || names.contains(destination)
                || destination.contains("/amq.")
        } else {
            client.cluster().topic(destination).is_some() || planned_topics.contains(destination)
        }
    };
    let mut results = Vec::new();
    for one in wanted {
        let name = one.name.clone();
        let found = find(&name);
        let list = lists.remove(&name).unwrap_or_default();
        let before = found.map(|found| (found.applied, &found.spec, &list));
        let result = result(before.as_ref(), &(true, &one.spec, &one.bindings));
        let sent = if is_dry_run {
            check_exchange(&one, found.and_then(|found| found.spec.as_ref()), has_destination)
        } else {
            admin.apply_exchange(one).await.map(drop)
        };
        if sent.is_ok() {
            note_owner("exchange", &name, found.map(|found| &found.owner_uid), result, output);
        }
        results.push((name, sent.map(|()| result).map_err(Error::from)));
    }
    Ok(results)
}

pub(crate) async fn apply_files(
    client: &Client,
    args: Apply,
    output: Output,
) -> anyhow::Result<()> {
    let Apply { file, dry_run, with_policies } = args;
    let (declared, mut wrong) = read(&file);
    let manifest::Declared {
        topics,
        mut subscriptions,
        mut exchanges,
        queue_policies,
        mut policies,
        users,
        origins,
        notes,
        ..
    } = declared;
    notes.iter().for_each(|note| output.note(note));
    if !with_policies && !policies.is_empty() {
        output.note("policies are skipped; add --with-policies, or use `weir policy apply`");
        policies.clear();
    }
    if !users.is_empty() {
        output.note("users are skipped, because they need a password; use `weir user apply`");
    }
    let objects = topics.len() + subscriptions.len() + exchanges.len() + queue_policies.len();
    if wrong.len() + policies.len() + objects == 0 {
        anyhow::bail!(
            "the files of -f contain no Topic and no Subscription, Exchange or QueuePolicy"
        );
    }
    let mut applied = Vec::new();
    let mut version = 0;
    // Reported last, so that a closed pipe neither stops the work nor hides its errors.
    let mut printed = Ok(());
    let is_faultless = AtomicBool::new(wrong.is_empty());
    // A manifest that cannot be read may be that of an exchange.
    let mut holds_queues = !wrong.is_empty();
    let mut took = |kind: &str, name: &str, done: Result<&'static str, Error>| match done {
        Ok(result) => {
            applied.push(json!({"kind": kind, "name": name, "result": result}));
            let dry = dry(dry_run);
            if output != Output::Json && printed.is_ok() {
                printed = outln!("{kind} {name} {result}{dry}");
            }
        }
        Err(error) => {
            is_faultless.store(false, Ordering::Relaxed);
            let what = format!("{kind} {name}");
            let at = origins
                .get(&what)
                .map_or(String::new(), |(file, line)| format!("{}:{line}: ", file.display()));
            wrong.push(format!("{at}{what}: {:#}", anyhow::Error::from(error)));
        }
    };
    // first, because a subscription may need their grants
    for policy in &policies {
        took("policy", &policy.name, apply_policy(client, policy, dry_run, output).await);
    }
    // A failed object does not stop the others, so the time of their retries would add up.
    let caller = Caller::new(client, Duration::ZERO).await?;
    let applier = &Applier { client, caller, is_dry_run: dry_run };
    let before = client.cluster();
    let has_policies = before.metadata.feature_level >= levels::SAFEGUARDS;
    let stored_policies = if has_policies { client.queue_policies().await? } else { Vec::new() };
    // the topics that a dry run would have created
    let mut planned = Vec::new();
    for mut topic in topics {
        fit_replicas(&before, &mut topic, output);
        let stored = before.topic(&topic.name);
        if before.subscription(&topic.name).is_some_and(|found| found.queue.is_some()) {
            // otherwise the queue would keep all its messages
            let spec = stored.and_then(|stored| stored.spec).unwrap_or_default();
            topic.spec.until_acknowledged |= spec.until_acknowledged;
        }
        let done = applier.topic(&topic).await;
        let result = result(stored.and_then(|stored| stored.spec.as_ref()), &topic.spec);
        if let Ok(applied) = done {
            version = version.max(applied);
            note_owner("topic", &topic.name, stored.map(|t| &t.owner_uid), result, output);
            if let Some(stored) = stored.and_then(|stored| stored.spec.as_ref()) {
                note_topic_changes(stored, &topic, output);
            }
            planned.extend((dry_run && stored.is_none()).then(|| topic.name.clone()));
        }
        took("topic", &topic.name, done.map(|_| result));
    }

    for new in &mut subscriptions {
        if let Some(found) = before.subscription(&new.name) {
            keep_declaration(found, &mut new.spec);
        }
    }
    let setup = Setup::new(&stored_policies, &before.metadata.subscriptions);
    let setup = setup.with_topics(&before.metadata.topics);
    let Schedule { early, rounds, stuck } = setup.schedule(subscriptions.clone(), queue_policies);

    let skip = |kind: &str, name: &str| {
        output.note(format_args!("{kind} {name} is skipped until the errors are fixed"));
    };
    let first = Round { subscriptions: early, policies: Vec::new() };
    for (number, round) in std::iter::once(first).chain(rounds).enumerate() {
        let Round { mut subscriptions, policies } = round;
        if number > 0 && holds_queues {
            subscriptions.drain(..).for_each(|queue| skip("subscription", &queue.name));
        }

        let calls =
            subscriptions.iter().map(|one| async move { (one, applier.subscription(one).await) });
        let mut outcomes = futures::stream::iter(Vec::from_iter(calls)).buffered(AT_ONCE);
        while let Some((subscription, done)) = outcomes.next().await {
            let done = match done {
                Err(Error::Refused { code: tonic::Code::NotFound, .. })
                    if planned.contains(&subscription.spec.topic) =>
                {
                    Ok(0)
                }
                done => done,
            };
            version = version.max(*done.as_ref().unwrap_or(&0));
            let result = done.map(|_| subscription_result(&before, subscription, output));
            took("subscription", &subscription.name, result);
        }

        let exchanges = std::mem::take(&mut exchanges);
        for (name, done) in apply_exchanges(client, exchanges, &planned, dry_run, output).await? {
            holds_queues |= done.is_err();
            took("exchange", &name, done);
        }

        for policy in &policies {
            if is_faultless.load(Ordering::Relaxed) {
                let done = apply_queue_policy(client, policy, dry_run, output).await;
                took("queue policy", &policy.name, done);
            } else {
                skip("queue policy", &policy.name);
            }
            holds_queues |= !is_faultless.load(Ordering::Relaxed);
        }
    }

    let stuck_queues = stuck.subscriptions.iter().map(|queue| ("subscription", &queue.name));
    let stuck_policies = stuck.policies.iter().map(|policy| ("queue policy", &policy.name));
    for (kind, name) in stuck_queues.chain(stuck_policies) {
        took(kind, name, Err(tonic::Status::failed_precondition(NO_SAFE_ORDER).into()));
    }

    if output == Output::Json {
        printed = outln!("{}", json!({"applied": applied, "wrong": wrong, "dryRun": dry_run}));
    }
    change::spread(client, version).await;
    for ValidatedSubscription { name, spec } in &subscriptions {
        if !planned.contains(&spec.dead_letter_topic) {
            note_dead_letters(client, name, spec, output).await;
        }
    }
    match wrong.as_slice() {
        [] => Ok(printed?),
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
