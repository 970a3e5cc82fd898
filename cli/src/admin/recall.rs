//! `weir topic recall`: brings records back from the archive to the disks.

use crate::backup::Progress;
use crate::confirm::Confirm;
use crate::consume::Stop;
use crate::{Output, args, counted};
use serde_json::json;
use weir_admin::words::size;
use weir_backup::Recall;
use weir_client::Client;

#[derive(clap::Args)]
#[command(after_help = "Example: weir topic recall orders
Stop its publishers and consumers first. Offsets, settings, acknowledgements and scheduled messages remain.")]
pub(crate) struct RecallArgs {
    /// Name of the topic.
    #[arg(value_parser = args::name)]
    name: String,
    #[command(flatten)]
    confirm: Confirm,
}

pub(super) async fn recall(
    client: &Client,
    args: RecallArgs,
    output: Output,
) -> anyhow::Result<()> {
    let name = client.full_name(&args.name);
    let Some(recall) = Recall::plan(client, &name).await? else {
        let json = json!({"name": name, "records": 0, "bytes": 0});
        return Ok(output.done(format!("all records of {name} are on the disks"), json)?);
    };

    let what = format!(
        "This copies about {} of topic {name}, which refuses publishes meanwhile. \
         It gets a new id, so its clients must be started again.",
        size(recall.bytes())
    );
    args.confirm.require(what, output)?;

    let mut stop = Stop::new()?;
    let progress = Progress::new(output);
    let copied = recall.run(client, progress.clone(), stop.requested()).await;
    progress.finish();

    let weir_backup::Summary { records, bytes, .. } = copied?;
    let text =
        format!("the disks have all of {name}: {} ({})", counted(records, "record"), size(bytes));
    Ok(output.done(text, json!({"name": name, "records": records, "bytes": bytes}))?)
}
