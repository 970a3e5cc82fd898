//! Undecided half messages. Brokers list those that the caller may describe.

use crate::findings::{Finding, Severity, Subject};
use crate::words::{counted, listed};
use std::time::Duration;
use weir_client::{Client, Error};
use weir_proto::{levels, v1};

/// Time for which a search may delay the command that warns of its result.
const SEARCH_WITHIN: Duration = Duration::from_secs(3);

/// Lists the open and the parked ones of all namespaces.
pub async fn undecided(client: &Client) -> Result<Vec<v1::TransactionStatus>, Error> {
    if client.cluster().metadata.feature_level < levels::TRANSACTIONS {
        return Ok(Vec::new());
    }
    let mut all = client.transactions_of_all_namespaces(false).await?;
    all.retain(|found| found.kind == "half" && ["open", "parked"].contains(&found.state.as_str()));
    Ok(all)
}

/// Names a half message with its producer group.
pub fn name(half: &v1::TransactionStatus) -> String {
    format!("{} of {}", half.id, half.name)
}

/// Finds those whose checks have ended. A coordinator that does not answer has its own finding.
pub async fn parked(client: &Client) -> Option<Finding> {
    finding(&tokio::time::timeout(SEARCH_WITHIN, undecided(client)).await.ok()?.ok()?)
}

fn finding(halves: &[v1::TransactionStatus]) -> Option<Finding> {
    let names = Vec::from_iter(halves.iter().filter(|half| half.state == "parked").map(name));
    (!names.is_empty()).then(|| Finding {
        severity: Severity::Note,
        reason: "HalfMessagesParked",
        subject: Subject::Cluster,
        cause: format!(
            "no check has decided {}: {}",
            counted(names.len() as u64, "half message"),
            listed(&names)
        ),
        remedy: "use `weir transaction commit`, `rollback` or `resume`".to_owned(),
    })
}

/// Warns of those with messages for topics that are about to be deleted or replaced.
pub async fn warning(client: &Client, topics: &[String]) -> Option<String> {
    let search = async {
        let mut names = Vec::new();
        for half in undecided(client).await? {
            let participants = client.transaction(&half.name, &half.id).await?.participants;
            if participants.iter().any(|participant| topics.contains(&participant.topic)) {
                names.push(name(&half));
            }
        }
        Ok::<_, Error>(names)
    };

    let topics = listed(topics);
    match tokio::time::timeout(SEARCH_WITHIN, search).await {
        Ok(Ok(names)) if names.is_empty() => None,
        Ok(Ok(names)) => Some(format!(
            "These undecided half messages lose their records for {topics}, even if they commit: {}.",
            listed(&names)
        )),
        _ => Some(format!("Half messages that wait for {topics} could not be listed.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_parked_half_messages_are_a_finding() {
        let halves = [("a", "open"), ("b", "parked")].map(|(id, state)| v1::TransactionStatus {
            name: "n/g".into(),
            id: id.into(),
            state: state.into(),
            ..Default::default()
        });
        assert_eq!(finding(&halves[..1]), None);
        assert_eq!(
            finding(&halves).unwrap().cause,
            "no check has decided 1 half message: b of n/g"
        );
    }
}
