//! Reads from the status of a pod why it is not ready. The functions are pure.

use crate::reason::{Blocked, Reason};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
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

fn cause(reason: Reason, message: String) -> Option<Blocked> {
    Some(Blocked { reason, message })
}

/// Returns what the status of a pod that is not ready says about the cause.
pub fn of_pod(pod: &Pod, unready_since: Option<Timestamp>) -> Option<Blocked> {
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let status = pod.status.as_ref()?;
    let mut conditions = status.conditions.iter().flatten();
    if let Some(c) = conditions.find(|c| c.type_ == "PodScheduled" && c.status == "False") {
        let why = quote(c.message.as_deref().unwrap_or_default());
        return cause(Reason::Unschedulable, format!("pod {name} is not scheduled: {why}"));
    }
    let containers = [&status.init_container_statuses, &status.container_statuses];
    let mut unready = containers.into_iter().flatten().flatten().filter(|c| !c.ready);
    unready.find_map(|container| of_container(name, container, unready_since))
}

fn of_container(
    pod: &str,
    container: &ContainerStatus,
    unready_since: Option<Timestamp>,
) -> Option<Blocked> {
    let state = container.state.clone().unwrap_or_default();
    let waiting = state.waiting.unwrap_or_default();
    let waits_for = waiting.reason.unwrap_or_default();
    let why = quote(&waiting.message.unwrap_or_default());
    if PULL_ERRORS.contains(&waits_for.as_str()) {
        return cause(Reason::ImagePullFailed, format!("pod {pod} has no image: {why}"));
    }
    if waits_for.ends_with("Error") {
        return cause(Reason::PodNotStarted, format!("pod {pod} does not start: {why}"));
    }
    let ended = state.terminated.or_else(|| container.last_state.clone()?.terminated)?;
    let is_past = ended.finished_at.zip(unready_since).is_some_and(|(ended, unready)| {
        unready.as_second() - ended.0.as_second() > NOTICED_SECONDS_MAX
    });
    if is_past || ended.exit_code == 0 && waits_for != "CrashLoopBackOff" {
        return None;
    }
    let mut text = format!(
        "container {} of pod {pod} ended with code {} ({})",
        container.name,
        ended.exit_code,
        ended.reason.as_deref().unwrap_or("Error")
    );
    // the message has the end of the log, in which other lines may follow the error
    let log = ended.message.unwrap_or_default();
    let lines = Vec::from_iter(log.trim_end().lines().rev().map(message_of));
    let error =
        lines.iter().find_map(|l| l.strip_prefix("weir-broker: ").or(l.strip_prefix("error: ")));
    if let Some(line) = error.or(lines.first().map(String::as_str)) {
        text = format!("{text}: {}", quote(line));
    }
    cause(Reason::Crashed, text)
}

/// Returns the message of a line of a log in JSON, and any other line as it is.
fn message_of(line: &str) -> String {
    let entry: serde_json::Value = serde_json::from_str(line).unwrap_or_default();
    entry["message"].as_str().unwrap_or(line).to_owned()
}
