//! Reads from the status of a pod why it is not ready. The operator and `kubectl weir status`
//! share this diagnosis. The functions are pure.

use crate::reason::{Blocked, Reason};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodStatus};
use k8s_openapi::jiff::Timestamp;

/// Longest quotation. The note of an event has at most 1,024 bytes.
const QUOTE_BYTES_MAX: usize = 600;
/// A container that has ended at most this long before its pod became unready is the cause of that.
const NOTICED_SECONDS_MAX: i64 = 30;
/// Reasons with which kubelet waits for an image.
pub const PULL_ERRORS: [&str; 4] =
    ["ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName"];

/// Returns foreign text as one line of limited length.
pub fn quote(text: &str) -> String {
    let mut line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    line.truncate(line.floor_char_boundary(QUOTE_BYTES_MAX));
    line
}

/// Why a pod is not ready. The texts are the messages of Kubernetes.
#[derive(Debug)]
pub enum PodFault {
    Unschedulable(String),
    ImagePullFailed(String),
    NotStarted(String),
    Crashed(Crash),
}

/// How a container has ended.
#[derive(Debug)]
pub struct Crash {
    pub container: String,
    pub exit_code: i32,
    /// The reason that kubelet gives, such as `OOMKilled`.
    pub reason: Option<String>,
    /// The last messages of the log, newest first. Other messages may follow the error.
    pub log: Vec<String>,
    /// The container is running again.
    pub has_restarted: bool,
}

impl PodFault {
    pub fn reason(&self) -> Reason {
        match self {
            Self::Unschedulable(_) => Reason::Unschedulable,
            Self::ImagePullFailed(_) => Reason::ImagePullFailed,
            Self::NotStarted(_) => Reason::PodNotStarted,
            Self::Crashed(_) => Reason::Crashed,
        }
    }

    /// Describes the fault in a sentence. Foreign text passes through `cite`, such as [`quote`].
    pub fn message(&self, pod: &str, cite: fn(&str) -> String) -> String {
        match self {
            Self::Unschedulable(why) => format!("pod {pod} is not scheduled: {}", cite(why)),
            Self::ImagePullFailed(why) => format!("pod {pod} has no image: {}", cite(why)),
            Self::NotStarted(why) => format!("pod {pod} does not start: {}", cite(why)),
            Self::Crashed(Crash { container, exit_code, reason, log, .. }) => {
                let error = log.iter().find_map(|line| {
                    line.strip_prefix("weir-broker: ").or(line.strip_prefix("error: "))
                });
                let line = error.or(log.first().map(String::as_str));
                let line = line.map(|line| format!(": {}", cite(line))).unwrap_or_default();

                let reason = reason.as_deref().unwrap_or("Error");
                format!(
                    "container {container} of pod {pod} ended with code {exit_code} ({reason}){line}"
                )
            }
        }
    }
}

/// Returns the first fault of a pod that is not ready, in the form of a condition.
pub fn of_pod(pod: &Pod, unready_since: Option<Timestamp>) -> Option<Blocked> {
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let fault = faults(pod.status.as_ref()?, unready_since).into_iter().next()?;
    Some(Blocked { reason: fault.reason(), message: fault.message(name, quote) })
}

/// Returns the faults of a pod, those of its init containers first. A crash long before
/// `unready_since` is left out.
pub fn faults(status: &PodStatus, unready_since: Option<Timestamp>) -> Vec<PodFault> {
    let mut conditions = status.conditions.iter().flatten();
    if let Some(condition) = conditions.find(|c| c.type_ == "PodScheduled" && c.status == "False") {
        return vec![PodFault::Unschedulable(condition.message.clone().unwrap_or_default())];
    }

    let containers = [&status.init_container_statuses, &status.container_statuses];
    let unready = containers.into_iter().flatten().flatten().filter(|c| !c.ready);
    unready.filter_map(|container| of_container(container, unready_since)).collect()
}

fn of_container(container: &ContainerStatus, unready_since: Option<Timestamp>) -> Option<PodFault> {
    let state = container.state.clone().unwrap_or_default();
    let waiting = state.waiting.unwrap_or_default();
    let waits_for = waiting.reason.unwrap_or_default();
    let why = waiting.message.unwrap_or_default();
    if PULL_ERRORS.contains(&waits_for.as_str()) {
        return Some(PodFault::ImagePullFailed(why));
    }
    if waits_for.ends_with("Error") {
        return Some(PodFault::NotStarted(why));
    }

    let ended = state.terminated.or_else(|| container.last_state.clone()?.terminated)?;
    let is_past = ended.finished_at.zip(unready_since).is_some_and(|(ended, unready)| {
        unready.as_second() - ended.0.as_second() > NOTICED_SECONDS_MAX
    });
    if is_past || ended.exit_code == 0 && waits_for != "CrashLoopBackOff" {
        return None;
    }

    let log = ended.message.unwrap_or_default();
    Some(PodFault::Crashed(Crash {
        container: container.name.clone(),
        exit_code: ended.exit_code,
        reason: ended.reason,
        log: log.trim_end().lines().rev().map(message_of).collect(),
        has_restarted: state.running.is_some(),
    }))
}

/// Returns the message of a line of a log in JSON, and any other line as it is.
fn message_of(line: &str) -> String {
    let entry: serde_json::Value = serde_json::from_str(line).unwrap_or_default();
    entry["message"].as_str().unwrap_or(line).to_owned()
}
