//! An upgrade between two images of different feature levels: old → new → old → new, finalization,
//! and an attempt to return after it. Clients publish, consume and schedule messages meanwhile.

use crate::load::{Load, under_load};
use crate::{Kubernetes, LONG, container, faults, invalid};
use anyhow::{Context as _, bail, ensure};
use futures::TryStreamExt as _;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt as _;
use kube::runtime::watcher::watch_object;
use serde_json::json;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use weir_crds::{StreamCluster, StreamClusterStatus, Subscription};

/// Jobs that share the subscription.
const CONSUMERS: [&str; 2] = ["upgrade-consumer-0", "upgrade-consumer-1"];
/// Beginning of the names of the Jobs that schedule a message, and of these messages.
const SCHEDULED: &str = "scheduled-";
/// Interval at which a pod of the operator is killed.
const KILL_EVERY: Duration = Duration::from_secs(5);
/// Pause between two Jobs that schedule a message. Starting pods is the costliest part of the test.
const SCHEDULE_PAUSE: Duration = Duration::from_secs(10);
/// Exit code of a broker that is too old.
const TOO_OLD: i32 = 76;

/// An image, and the highest feature level that its broker supports.
#[derive(Clone, Copy)]
struct Version<'a> {
    image: &'a str,
    level: u32,
}

/// Broker to kill during a roll.
#[derive(Clone, Copy)]
enum Kill {
    /// The one that is replaced last, while it has the previous image.
    Outdated,
    /// The one that was replaced first.
    Replaced,
}

/// Runs the test. Without a second image, it only replaces the brokers once.
pub async fn run(k: &Kubernetes) -> anyhow::Result<()> {
    let Some(image) = &k.lower_level_image else { return roll_resources(k).await };
    let level = status(k).await?.feature_level.context("a feature level")?;
    let (old, new) = (Version { image, level }, Version { image: &k.image, level: level + 1 });
    let load = start_clients(k).await?;
    let mut scheduled = 0;
    under_load(k, "upgrade", async || {
        let is_rolled = Cell::new(false);
        let rolls = async {
            tokio::select! {
                rolled = back_and_forth(k, old, new) => rolled.map(|()| is_rolled.set(true)),
                violated = stays_reversible(k, old.level) => violated,
            }
        };
        ((), scheduled) = tokio::try_join!(rolls, schedule(k, &is_rolled))?;
        finalize(k, new).await?;
        return_is_refused(k, old, new).await
    })
    .await?;
    let published = load.verify(k, "upgrade, topic of the consumers").await?;
    all_are_consumed(k, published as usize, scheduled).await
}

async fn roll_resources(k: &Kubernetes) -> anyhow::Result<()> {
    under_load(k, "a roll without an upgrade, since there is no second image", async || {
        let _killed = k.kill_operators(KILL_EVERY);
        k.roll().await
    })
    .await
}

async fn back_and_forth(k: &Kubernetes, old: Version<'_>, new: Version<'_>) -> anyhow::Result<()> {
    // without a delay, only `manual` keeps the operator from finalizing
    k.change_cluster(json!({"finalizeUpgrade": "manual", "finalizeAfter": "0s"})).await?;
    roll(k, new, &[Kill::Outdated]).await?;
    reaches(k, "UpgradeFinalized", "False", "FinalizeManually").await?;
    roll(k, old, &[Kill::Outdated]).await?;
    let _killed = k.kill_operators(KILL_EVERY);
    roll(k, new, &[Kill::Outdated, Kill::Replaced]).await?;
    reaches(k, "UpgradeFinalized", "False", "FinalizeManually").await.map(drop)
}

/// Changes the image, and kills the next of `kills` whenever a broker has been replaced. The
/// operator stops another broker at the same moment, so a majority may be missing for a while.
async fn roll(k: &Kubernetes, to: Version<'_>, kills: &[Kill]) -> anyhow::Result<()> {
    let (begun, before) = (Instant::now(), k.brokers().await?);
    k.change_cluster(json!({"image": to.image})).await?;
    // processes can only be killed in the local cluster
    let mut kills = kills.iter().filter(|_| k.home.is_some());
    for pod in before.iter().rev() {
        runs(k, &pod.name_any(), to).await?;
        let victim = match kills.next() {
            Some(Kill::Outdated) => before[0].uid(),
            Some(Kill::Replaced) => k.api::<Pod>().get(&before[2].name_any()).await?.uid(),
            None => continue,
        };
        faults::kill_in_pod(&victim.context("a uid")?, "weir-broker")?;
    }
    let is_reported = async || (status(k).await.ok()?.feature_level_max? == to.level).then_some(());
    k.until(&format!("the brokers support level {}", to.level), LONG, is_reported).await?;
    k.settled(3, LONG).await?;
    ensure!(status(k).await?.downgrade_possible == Some(true), "no downgrade from {}", to.image);
    println!("rolled to {} in {:.0} s", to.image, begun.elapsed().as_secs_f64());
    Ok(())
}

/// Checks every status that the operator writes: the feature level does not change, and a downgrade
/// that was possible remains so. Returns only with an error.
async fn stays_reversible(k: &Kubernetes, level: u32) -> anyhow::Result<()> {
    let mut changes = std::pin::pin!(watch_object(k.api::<StreamCluster>(), "default"));
    let mut was_possible = false;
    while let Some(cluster) = changes.try_next().await? {
        let status = cluster.and_then(|c| c.status).context("a status")?;
        ensure!(status.feature_level == Some(level), "the feature level has changed: {status:?}");
        let is_possible = status.downgrade_possible == Some(true);
        let has_begun = was_possible || condition(&status, "UpgradeFinalized", "False").is_some();
        ensure!(is_possible || !has_begun, "a downgrade is not possible: {status:?}");
        was_possible = is_possible;
    }
    bail!("the watch of the cluster has ended")
}

async fn finalize(k: &Kubernetes, new: Version<'_>) -> anyhow::Result<()> {
    k.change_cluster(json!({"finalizeUpgrade": "auto"})).await?;
    let status = reaches(k, "UpgradeFinalized", "True", "UpgradeFinalized").await?;
    assert_eq!((status.feature_level, status.downgrade_possible), (Some(new.level), Some(false)));
    Ok(())
}

/// The first broker with the old image explains why it cannot start. The other two continue to
/// serve, and the new image repairs the cluster.
async fn return_is_refused(
    k: &Kubernetes,
    old: Version<'_>,
    new: Version<'_>,
) -> anyhow::Result<()> {
    let before = k.brokers().await?;
    let name = before[2].name_any();
    k.change_cluster(json!({"image": old.image})).await?;
    let refused = reaches(k, "Degraded", "True", "VersionTooOld").await?;
    crate::plugin::names(k, "default", "VersionTooOld", &name).await?;
    let message = &condition(&refused, "Degraded", "True").context("a condition")?.message;
    println!("the old image is refused: {message}");
    let explanation = message.strip_prefix(&format!("{name}: ")).context("the name of the pod")?;
    let numbers: Vec<&str> = explanation.split(|c: char| !c.is_ascii_digit()).collect();
    ensure!([old, new].iter().all(|v| numbers.contains(&&*v.level.to_string())), "{message}");
    k.until("the pod has the exit code and the explanation after a restart", LONG, async || {
        let pod = k.api::<Pod>().get(&name).await.ok()?;
        let ended = container(&pod)?.last_state.clone()?.terminated?;
        (ended.exit_code == TOO_OLD && ended.message?.contains(explanation)).then_some(())
    })
    .await?;
    // the running load could also wait for the repair, so a new client must succeed before it
    reaches(k, "Ready", "True", "Serving").await?;
    k.start("degraded", &["bench", "produce", "--topic=weir/load", "--records=1000"]).await?;
    let (published, log) = k.finish("degraded", LONG).await?;
    ensure!(published, "{log}");

    let begun = Instant::now();
    k.change_cluster(json!({"image": new.image})).await?;
    runs(k, &name, new).await?;
    k.settled(3, LONG).await?;
    println!("the new image repaired the cluster in {:.0} s", begun.elapsed().as_secs_f64());
    let id = |pod: &Pod| container(pod).and_then(|c| c.container_id.clone());
    let others = |pods: &[Pod]| pods.iter().take(2).map(id).collect::<Vec<_>>();
    assert_eq!(others(&k.brokers().await?), others(&before), "no other broker was stopped");
    let repaired = status(k).await?;
    let ids = |s: &StreamClusterStatus| s.members.iter().map(|m| m.id).collect::<Vec<_>>();
    assert_eq!(ids(&repaired), ids(&refused), "the broker has kept its data");
    assert_eq!(
        (repaired.feature_level, repaired.downgrade_possible),
        (Some(new.level), Some(false))
    );
    Ok(())
}

/// Starts consumers of a subscription, and load on its topic. The records are few and small,
/// because the consumers print them and Kubernetes keeps only 10 MiB of a log.
async fn start_clients(k: &Kubernetes) -> anyhow::Result<Load> {
    k.apply(&invalid::topic("upgrade", "partitions: 3, replicas: 3")).await?;
    k.topic_ready("upgrade").await?;
    let spec = "topic: upgrade, mode: shared, start: earliest";
    k.apply(&invalid::subscription("upgrade", spec)).await?;
    k.ready::<Subscription>("upgrade").await?;
    let consume = |job| k.start(job, &["consume", "--subscription=weir/upgrade", "-o", "raw"]);
    let consumers = futures::future::try_join_all(CONSUMERS.map(consume));
    let load = Load::start(k, &["--topic=weir/upgrade", "--rate=25", "--size=1"]);
    Ok(tokio::try_join!(load, consumers)?.0)
}

/// Schedules one message after the other, and returns their number. Each is the name of its pod.
/// Replacing a pod takes about as long as the delay, so that one version often accepts a message
/// and the other publishes it.
async fn schedule(k: &Kubernetes, is_rolled: &Cell<bool>) -> anyhow::Result<usize> {
    let mut count = 0;
    for number in (0_u32..).take_while(|_| !is_rolled.get()) {
        let job = format!("{SCHEDULED}{number}");
        k.start(&job, &["publish", "weir/upgrade", "--file=/etc/hostname", "--delay=30s"]).await?;
        let (accepted, log) = k.finish(&job, LONG).await?;
        // While a majority is missing, the Service has no ready broker, and the Job sends nothing.
        ensure!(accepted || log.contains("no broker was reached"), "{job}: {log}");
        count += usize::from(accepted);
        tokio::time::sleep(SCHEDULE_PAUSE).await;
    }
    ensure!(count > 0, "no message was scheduled");
    Ok(count)
}

/// Waits until the consumers have received every message at least once, and stops them.
async fn all_are_consumed(
    k: &Kubernetes,
    published: usize,
    scheduled: usize,
) -> anyhow::Result<()> {
    let is_record = |line: &&str| Load::is_record(line);
    let count = |output: &str| {
        let records: BTreeSet<&str> = output.lines().filter(is_record).collect();
        let due: BTreeSet<&str> = output.lines().filter(|l| l.starts_with(SCHEDULED)).collect();
        (records.len(), due.len())
    };
    let has_all = async || {
        let outputs =
            futures::future::try_join_all(CONSUMERS.map(|job| k.output(job))).await.ok()?;
        (count(&outputs.concat()) == (published, scheduled)).then_some(())
    };
    let waited = k.until("all messages are consumed", LONG, has_all).await;
    let output = futures::future::try_join_all(CONSUMERS.map(|job| k.stop(job))).await?.concat();
    let (records, due) = count(&output);
    println!(
        "upgrade: {records} of {published} records and {due} of {scheduled} scheduled messages \
         consumed, {} redeliveries",
        output.lines().filter(is_record).count() - records
    );
    waited.map(drop)
}

/// Waits until a pod is ready with an image.
async fn runs(k: &Kubernetes, name: &str, version: Version<'_>) -> anyhow::Result<()> {
    let is_ready = async || {
        let pod = k.api::<Pod>().get(name).await.ok()?;
        let image = pod.spec.as_ref()?.containers.first()?.image.as_deref()?;
        (image == version.image && container(&pod)?.ready).then_some(())
    };
    k.until(&format!("{name} runs {}", version.image), LONG, is_ready).await.map(drop)
}

/// Waits until a condition of the cluster has this value and reason, and returns that status.
async fn reaches(
    k: &Kubernetes,
    kind: &str,
    value: &str,
    reason: &str,
) -> anyhow::Result<StreamClusterStatus> {
    let found = Cell::default();
    k.until(&format!("{kind} is {value} with the reason {reason}"), LONG, async || {
        let status = status(k).await.ok()?;
        (condition(&status, kind, value)?.reason == reason).then(|| found.set(status))
    })
    .await?;
    Ok(found.take())
}

async fn status(k: &Kubernetes) -> anyhow::Result<StreamClusterStatus> {
    k.cluster().await?.status.context("a status")
}

fn condition<'a>(
    status: &'a StreamClusterStatus,
    kind: &str,
    value: &str,
) -> Option<&'a Condition> {
    status.conditions.iter().find(|c| c.type_ == kind && c.status == value)
}
