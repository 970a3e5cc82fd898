//! What the commands for topics and subscriptions share.

use serde_json::Value;
use weir_proto::limits::Number;
use weir_proto::v1;

/// Arguments of `list`.
#[derive(clap::Args)]
pub(crate) struct Listed {
    /// Include internal objects of the brokers, such as logs of scheduled messages, snapshots and
    /// redrive positions.
    #[arg(long)]
    pub(super) all: bool,
}

/// Adds the numbers of a spec to a JSON object.
pub(super) fn with_numbers(mut json: Value, numbers: &[Number]) -> Value {
    for (limit, value) in numbers.iter().filter(|(limit, _)| !limit.json.is_empty()) {
        json[limit.json] = (*value).into();
    }
    json
}

/// Consequence of a missing dead-letter topic.
pub(super) const DEAD_MISSING: &str =
    "until it is created, messages that fail too often stay in their topic";

/// Returns true if a dead-letter topic is named, and the caller may see that it does not exist.
pub(super) async fn is_missing(client: &weir_client::Client, topic: &str) -> bool {
    let found = client.topic(topic, v1::Action::Describe);
    !topic.is_empty() && found.await.is_err_and(|error| !error.is_denied())
}

/// Says what applying a spec does to the one that is stored.
pub(crate) fn result<Spec: PartialEq>(stored: Option<&Spec>, wanted: &Spec) -> &'static str {
    match stored {
        None => "created",
        Some(stored) if stored == wanted => "unchanged",
        Some(_) => "changed",
    }
}

/// Returns the end of a result that says whether nothing was changed.
pub(super) fn dry(is_dry_run: bool) -> &'static str {
    if is_dry_run { " (dry run)" } else { "" }
}

pub(crate) fn deletion(name: &str) -> v1::DeleteRequest {
    v1::DeleteRequest { name: name.to_owned(), ..Default::default() }
}
