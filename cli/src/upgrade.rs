//! `weir cluster finalize-upgrade`.

use crate::Output;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;
use weir_client::{Client, Error};
use weir_proto::v1::{FinalizeUpgradeRequest, GetMetadataResponse};
use weir_proto::{common_feature_level, running};

/// A restarted broker is ready a moment before the metadata has its new version.
const REPORTED_WITHIN: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) async fn finalize(client: &Client, output: Output) -> anyhow::Result<()> {
    let deadline = Instant::now() + REPORTED_WITHIN;
    let mut cluster = client.cluster();
    while may_lack_versions(&cluster.metadata) && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
        cluster = client.connect(REPORTED_WITHIN).await?;
    }

    let before = cluster.metadata.feature_level;
    let answer = client.admin().await?.finalize_upgrade(FinalizeUpgradeRequest {}).await;
    let level = answer.map_err(Error::from)?.into_inner().feature_level;

    let highest = highest_level(&cluster.metadata);
    if level < highest {
        let older = running(&cluster.metadata).filter(|broker| broker.feature_level_max < highest);
        let names = Vec::from_iter(older.map(|broker| broker.name.as_str())).join(", ");
        output.note(format_args!(
            "the upgrade to feature level {highest} is not finished; upgrade {names}, and run \
             this command again"
        ));
    }

    let text = if level > before {
        format!("feature level raised from {before} to {level}")
    } else {
        format!("nothing to do: the feature level is already {level}")
    };
    output.done(text, json!({"featureLevel": level, "raised": level > before}))?;
    Ok(())
}

/// Returns the highest feature level that any running broker supports.
fn highest_level(metadata: &GetMetadataResponse) -> u32 {
    running(metadata).map(|broker| broker.feature_level_max).max().unwrap_or(0)
}

/// Returns true if an upgraded broker may not have reported its version yet.
fn may_lack_versions(metadata: &GetMetadataResponse) -> bool {
    let common = common_feature_level(metadata);
    let is_mixed = common < highest_level(metadata);

    // After a restart of all brokers at once, only this program's version hints at an upgrade.
    let differs = running(metadata).any(|broker| broker.version != env!("CARGO_PKG_VERSION"));
    is_mixed || (common == metadata.feature_level && differs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_proto::v1::Broker;

    const OLD: (&str, u32) = ("0.2.0", 10);
    const NEW: (&str, u32) = (env!("CARGO_PKG_VERSION"), 11);

    fn waits(feature_level: u32, brokers: [(&str, u32); 2]) -> bool {
        let brokers = brokers.map(|(version, feature_level_max)| Broker {
            phase: "active".into(),
            version: version.into(),
            feature_level_max,
            ..Default::default()
        });
        let brokers = brokers.into();
        may_lack_versions(&GetMetadataResponse { feature_level, brokers, ..Default::default() })
    }

    #[test]
    fn finalizing_waits_while_some_or_all_brokers_are_known_by_an_old_version() {
        assert!(waits(10, [NEW, OLD]));
        assert!(waits(6, [NEW, OLD]));
        assert!(waits(10, [OLD, OLD]));
    }

    #[test]
    fn finalizing_does_not_wait_for_brokers_that_agree_on_an_upgrade_or_are_current() {
        assert!(!waits(10, [NEW, NEW]));
        assert!(!waits(6, [OLD, OLD]));
        assert!(!waits(11, [NEW, NEW]));
    }
}
