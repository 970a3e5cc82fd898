//! `kubectl weir replace` and `restart`: annotate a broker's pod, and follow what the operator does.

use super::account::{Flags, output_of};
use crate::confirm::Confirm;
use crate::{Output, args};
use anyhow::{Context as _, bail, ensure};
use clap::Args;
use serde_json::Value;
use std::time::Duration;
use weir_crds::cluster::{Member, REPLACE_ANNOTATION, RESTART_ANNOTATION};
use weir_crds::{StreamCluster, StreamClusterStatus};
use weir_stderr::outln;

/// Interval at which the cluster is read.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args)]
pub(super) struct Target {
    /// Name of the broker's pod, or the number at its end.
    #[arg(value_parser = args::part)]
    broker: String,
    /// Return once the request is made. The operator carries it out in any case.
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    confirm: Confirm,
}

/// A cluster and its pods at one time.
struct State {
    cluster: StreamCluster,
    status: StreamClusterStatus,
    pods: Vec<Value>,
}

impl State {
    async fn read(flags: &Flags) -> anyhow::Result<Self> {
        let (namespace, name) = &flags.cluster;
        let get = async |what: &[&str]| {
            output_of(flags.kubectl(&["get"]).args(what).args(["-n", namespace, "-o", "json"]))
                .await
        };
        let selector = format!("app.kubernetes.io/name=weir-broker,weir.dev/cluster={name}");
        let pods: Value = serde_json::from_str(&get(&["pods", "-l", &selector]).await?)?;
        let cluster = get(&["streamclusters.weir.dev", name]).await;
        let remedy = || format!("cannot read the StreamCluster {namespace}/{name}; set --cluster");
        let cluster: StreamCluster = serde_json::from_str(&cluster.with_context(remedy)?)?;
        let status = cluster.status.clone().unwrap_or_default();
        Ok(Self { cluster, status, pods: pods["items"].as_array().cloned().unwrap_or_default() })
    }

    fn member(&self, name: &str) -> Option<&Member> {
        self.status.members.iter().find(|member| member.name == name && member.phase != "lost")
    }

    /// Returns the pod of a broker, or null.
    fn pod(&self, name: &str) -> &Value {
        self.pods.iter().find(|pod| pod["metadata"]["name"] == name).unwrap_or(&Value::Null)
    }

    fn serves(&self, name: &str) -> bool {
        let pod = self.pod(name);
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        conditions.any(|c| c["type"] == "Ready" && c["status"] == "True")
            && pod["metadata"]["deletionTimestamp"].is_null()
    }

    fn asks(&self, name: &str, annotation: &str) -> bool {
        self.pod(name)["metadata"]["annotations"][annotation].is_string()
    }

    /// Returns the reason and the message of `Progressing`.
    fn progress(&self) -> (&str, &str) {
        let found = self.status.conditions.iter().find(|c| c.type_ == "Progressing");
        found.map_or(("", ""), |c| (c.reason.as_str(), c.message.as_str()))
    }

    /// Returns the broker that a user has named, if the operator would act on it now.
    fn check(&self, flags: &Flags, given: &str) -> anyhow::Result<Member> {
        let spec = &self.cluster.spec;
        ensure!(!spec.is_hibernated(), "the cluster is hibernated; set spec.hibernated to false");
        ensure!(!spec.paused, "the cluster is paused; set spec.paused to false");
        let numbered = format!("{}-broker-{given}", flags.cluster.1);
        let Some(member) = self.member(given).or_else(|| self.member(&numbered)) else {
            let all = Vec::from_iter(self.status.members.iter().map(|m| m.name.as_str()));
            bail!("the cluster has no broker {given}; its brokers are: {}", all.join(", "));
        };
        let name = &member.name;
        ensure!(!self.pod(name).is_null(), "{name} has no pod; `kubectl weir status` says why");
        Ok(member.clone())
    }

    fn check_others(&self, name: &str) -> anyhow::Result<()> {
        let joined = self.status.members.iter().filter(|m| m.phase != "expected");
        // The operator knows whether an absent broker shares a partition with this one.
        let awaited = joined.filter(|m| !self.status.absent_brokers.contains(&m.name));
        for other in awaited.map(|m| &m.name).filter(|other| *other != name) {
            ensure!(self.serves(other), "{other} is away; bring it back before you stop {name}");
        }
        Ok(())
    }
}

/// Annotates the pod that the user has confirmed, and no later one of its name.
async fn request(
    flags: &Flags,
    before: &State,
    member: &Member,
    annotation: &str,
) -> anyhow::Result<()> {
    let uid = &before.pod(&member.name)["metadata"]["uid"];
    let metadata =
        serde_json::json!({"uid": uid, "annotations": {annotation: member.id.to_string()}});
    let patch = serde_json::json!({"metadata": metadata}).to_string();
    let mut kubectl = flags.kubectl(&["patch", "pod", &member.name, "-n", &flags.cluster.0]);
    output_of(kubectl.args(["--type=merge", "-p", &patch])).await.map(drop)
}

/// Prints each new message of the operator, until `is_done` returns true or fails.
async fn follow(
    flags: &Flags,
    is_done: impl Fn(&State) -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    Output::Text.note("waiting for the operator, which continues if you interrupt this command");
    let mut shown = String::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let state = State::read(flags).await?;
        if is_done(&state)? {
            return Ok(());
        }
        let (_, message) = state.progress();
        if message != shown && !message.is_empty() {
            Output::Text.note(message);
            shown = message.to_owned();
        }
    }
}

pub(super) async fn restart(flags: &Flags, target: Target) -> anyhow::Result<()> {
    let before = State::read(flags).await?;
    let member = before.check(flags, &target.broker)?;
    let Member { name, id, leads, .. } = &member;
    before.check_others(name)?;
    let what = format!(
        "This restarts {name} (id {id}), which leads {leads} partitions. It keeps its volume. \
         Partitions without another replica are unavailable meanwhile."
    );
    target.confirm.require(what, Output::Text)?;
    request(flags, &before, &member, RESTART_ANNOTATION).await?;
    if target.no_wait {
        return Ok(outln!("the restart of {name} is requested")?);
    }
    follow(flags, |now| {
        let is_same = now.pod(name)["metadata"]["uid"] == before.pod(name)["metadata"]["uid"];
        ensure!(!is_same || now.asks(name, RESTART_ANNOTATION), "the request was withdrawn");
        Ok(!is_same && now.serves(name))
    })
    .await?;
    Ok(outln!("{name} has restarted")?)
}

pub(super) async fn replace(flags: &Flags, target: Target) -> anyhow::Result<()> {
    let before = State::read(flags).await?;
    let member = before.check(flags, &target.broker)?;
    let Member { name, id, replicas, phase, .. } = &member;
    // For one that is down, the operator checks each partition instead.
    if before.serves(name) {
        before.check_others(name)?;
    }
    let is_requested = before.asks(name, REPLACE_ANNOTATION);
    ensure!(is_requested || phase == "active", "{name} is {phase}; replace only an active broker");
    let ordinal: Option<i32> = name.rsplit('-').next().and_then(|digits| digits.parse().ok());
    let is_wanted = ordinal.is_some_and(|ordinal| ordinal < before.cluster.spec.brokers);
    ensure!(is_wanted, "{name} is beyond spec.brokers, so it leaves without a replacement");
    let what = format!(
        "This moves the {replicas} replicas of {name} (id {id}) to other brokers, with a spare \
         broker if one is needed. It then deletes its pod and its volume data-{name}, and {name} \
         joins with a new volume and a new id."
    );
    target.confirm.require(what, Output::Text)?;
    request(flags, &before, &member, REPLACE_ANNOTATION).await?;
    if target.no_wait {
        return Ok(outln!("the replacement of {name} is requested")?);
    }
    follow(flags, |now| {
        let Some(found) = now.member(name).filter(|m| m.phase == "active") else {
            return Ok(false);
        };
        if found.id != *id {
            let has_spare = now.status.members.len() as i32 > now.cluster.spec.brokers;
            return Ok(now.serves(name) && !has_spare);
        }
        let (reason, message) = now.progress();
        let is_pending = now.asks(name, REPLACE_ANNOTATION) || reason == "Replacing";
        ensure!(is_pending, "the request was withdrawn, or has ended with its pod; repeat it");
        ensure!(reason != "DataDoesNotFit", "{message}. The request stays in force");
        Ok(false)
    })
    .await?;
    Ok(outln!("{name} is replaced")?)
}
