//! Writes the settings that brokers read when they start, and changes the log level of running
//! brokers.

use super::ClusterError;
use super::seen::Seen;
use crate::apply;
use crate::brokers::BrokerError;
use crate::context::Context;
use crate::watched::Namespaced as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt as _;
use weir_proto::v1;

/// Applies the ConfigMap. Running brokers receive a new log level first. If one of them refuses it,
/// the ConfigMap keeps the old level, so that the next reconciliation tries again, and the refusal
/// is returned.
pub(super) async fn apply_config(
    context: &Context,
    address: &str,
    seen: &Seen,
    config: &ConfigMap,
) -> Result<Option<String>, ClusterError> {
    let configs = config.api(&context.client);
    let before =
        configs.get_opt(&config.name_any()).await.map_err(super::kube("reading the ConfigMap"))?;
    let level = |c: &ConfigMap| c.data.as_ref().and_then(|d| d.get("log").cloned());
    let mut config = config.clone();
    let mut refusal = None;
    if let (Some(old), Some(new)) = (before.as_ref().and_then(level), level(&config))
        && old != new
    {
        refusal = change_log_level(context, address, seen, &new).await;
        if refusal.is_some() {
            config.data.get_or_insert_default().insert("log".to_owned(), old);
        }
    }
    apply::apply(&context.client, &config).await.map_err(super::kube("applying the ConfigMap"))?;
    Ok(refusal)
}

/// Changes the log level of running brokers. Other brokers read it when they start. Returns the
/// first refusal.
async fn change_log_level(
    context: &Context,
    address: &str,
    seen: &Seen,
    filter: &str,
) -> Option<String> {
    let brokers = seen.snapshot.iter().flat_map(|s| &s.metadata.brokers);
    let calls = brokers.map(|broker| change_log_level_of(context, address, broker, filter));
    futures::future::join_all(calls).await.into_iter().flatten().next()
}

async fn change_log_level_of(
    context: &Context,
    address: &str,
    broker: &v1::Broker,
    filter: &str,
) -> Option<String> {
    let request = v1::SetLogLevelRequest { filter: filter.to_owned() };
    let call = |channel| async move {
        v1::admin_client::AdminClient::new(channel).set_log_level(request).await
    };
    match context.brokers.call_at(address, &broker.admin_address, call).await {
        Ok(_) => None,
        Err(error @ BrokerError::Refused { .. }) => Some(format!("{}: {error}", broker.name)),
        Err(error) => {
            tracing::info!(broker = broker.name, %error, "cannot change the log level");
            None
        }
    }
}
