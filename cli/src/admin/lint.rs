//! `weir lint`: checks manifests without a broker.

use super::apply::read;
use super::resource::check_conditions;
use crate::{Exit, Output, counted};
use serde_json::json;
use std::path::PathBuf;
use weir_crds::manifest::NEEDS_OPERATOR;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  weir lint examples/orders.yaml
  helm template shop ./chart | weir lint -
Each error names its file and line, and makes the exit code 1.")]
pub(crate) struct Lint {
    /// Manifest files, folders with manifest files, or - for standard input.
    #[arg(required = true)]
    file: Vec<PathBuf>,
}

fn check_patterns(spec: &weir_proto::v1::SubscriptionSpec) -> Result<(), String> {
    let topic = spec
        .topic
        .split_once('/')
        .map(|(_, name)| name)
        .filter(|name| weir_pattern::is_pattern(name));
    let keys = spec.routing_keys.iter().map(|key| ("spec.routingKeys", key.as_str()));
    for (field, pattern) in topic.map(|name| ("spec.topic", name)).into_iter().chain(keys) {
        if !weir_pattern::is_well_formed(pattern) {
            return Err(format!(
                "{field}: '{pattern}' is not a pattern: * and # replace whole words between dots"
            ));
        }
    }
    Ok(())
}

pub(crate) fn lint(args: &Lint, output: Output) -> anyhow::Result<()> {
    let (declared, wrong) = read(&args.file);
    // such a resource is valid in Kubernetes
    let (for_operator, mut wrong): (Vec<_>, Vec<_>) =
        wrong.into_iter().partition(|error| error.ends_with(NEEDS_OPERATOR));
    let mut valid = declared.origins.len() + for_operator.len();
    for subscription in &declared.subscriptions {
        if let Err(why) =
            check_conditions(&subscription.spec).and(check_patterns(&subscription.spec))
        {
            let (file, line) = &declared.origins[&format!("subscription {}", subscription.name)];
            wrong.push(format!("{}:{line}: {why}", file.display()));
            valid -= 1;
        }
    }
    for cluster in &declared.clusters {
        match cluster {
            Ok(()) => valid += 1,
            Err(error) => wrong.push(error.to_string()),
        }
    }

    let notes =
        declared.notes.iter().filter(|note| !note.message.starts_with("StreamCluster of weir"));
    notes.for_each(|note| output.note(note));
    anyhow::ensure!(valid + wrong.len() > 0, "the files contain no resource that can be checked");
    let summary = format!(
        "{}, {}",
        counted(valid as u64, "valid resource"),
        counted(wrong.len() as u64, "error")
    );
    let lines: Vec<&str> = wrong.iter().chain([&summary]).map(String::as_str).collect();
    output.done(lines.join("\n"), json!({"valid": valid, "wrong": wrong}))?;
    if wrong.is_empty() { Ok(()) } else { Err(Exit(1).into()) }
}
