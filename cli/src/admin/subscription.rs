//! Runs the subcommands of `weir subscription`.

mod dead_letters;
mod flags;
mod message;
mod resources;
mod seek;

pub(crate) use self::flags::Subscription;

use self::flags::SubscriptionName;
use self::resources::print_resources;
use self::seek::seek;
use super::apply::apply_files;
use super::common::{Listed, deletion, is_missing};
use super::pause::set_paused;
use super::peek::peek;
use super::purge::purge;
use super::{declare, removal};
use crate::Output;
use serde_json::json;
use weir_admin::change::await_version;
use weir_admin::clients::{Listing, consumers};
use weir_admin::redrive::read_by;
use weir_admin::reports::clients::ConsumerList;
use weir_admin::reports::subscriptions::{SnapshotList, SubscriptionDescription, SubscriptionList};
use weir_admin::survey::take_survey;
use weir_client::Client;
use weir_proto::v1;

/// `client` connects when it is awaited.
pub(crate) async fn subscription(
    client: impl Future<Output = anyhow::Result<Client>>,
    command: Subscription,
    output: Output,
) -> anyhow::Result<()> {
    if let Subscription::Create(create) = &command
        && !create.needs_broker("Subscription", output)?
    {
        return Ok(());
    }
    let client = &client.await?;
    match command {
        Subscription::Create(new) => declare::create_subscription(client, new, output).await?,
        Subscription::Alter(alter) => declare::alter_subscription(client, alter, output).await?,
        Subscription::Pause(of) => set_paused(client, &of.name, true, output).await?,
        Subscription::Resume(of) => set_paused(client, &of.name, false, output).await?,
        Subscription::Peek(extent) => peek(client, extent, output).await?,
        Subscription::Purge { of, dry_run, confirm } => {
            purge(client, &of.name, dry_run, confirm, output).await?;
        }
        Subscription::List(_) if output == Output::Yaml => {
            let cluster = client.cluster();
            let is_temporary =
                |name: &str| cluster.topic(name).is_some_and(|topic| topic.temporary);
            let all = cluster.metadata.subscriptions.iter();
            print_resources(client, all.filter(|s| !s.internal && !is_temporary(&s.name)), output)?;
        }
        Subscription::Describe(of) if output == Output::Yaml => {
            let found = client.subscription(&of.name, v1::Action::Describe).await?;
            print_resources(client, [&found].into_iter(), output)?;
        }
        Subscription::List(Listed { all }) => {
            output.print(&SubscriptionList::new(&take_survey(client).await?, all))?;
        }
        Subscription::Describe(SubscriptionName { name }) => {
            describe(client, &name, output).await?
        }
        Subscription::Apply(apply) => apply_files(client, apply, output).await?,
        Subscription::Delete { of: SubscriptionName { name }, confirm } => {
            if confirm.asks() {
                confirm.require(removal::of_subscription(client, &name).await?, output)?;
                removal::check_unchanged(client, &name, |all| Some(all.subscription(&name)?.id))
                    .await?;
            }
            let request = deletion(&name);
            await_version(client, client.admin().await?.delete_subscription(request).await).await?;
            let json = json!({"name": client.full_name(&name), "deleted": true});
            output.done(format_args!("subscription {name} deleted"), json)?;
        }
        Subscription::Seek { of: SubscriptionName { name }, to, to_snapshot, confirm } => {
            seek(client, &name, to, to_snapshot, confirm, output).await?;
            output.done(
                format_args!("{name} moved"),
                json!({"name": client.full_name(&name), "moved": true}),
            )?;
        }
        Subscription::Snapshot { of: SubscriptionName { name }, snapshot, delete, confirm } => {
            if delete && confirm.asks() {
                let what = "Retention may then remove the records that it keeps.";
                let what = format!("This deletes snapshot {snapshot} of {name}. {what}");
                confirm.require(what, output)?;
            }
            let mut admin = client.admin().await?;
            let request =
                v1::SnapshotRequest { subscription: name.clone(), name: snapshot.clone() };
            let (answer, done) = match delete {
                true => (admin.delete_snapshot(request).await, "deleted"),
                false => (admin.take_snapshot(request).await, "taken"),
            };
            await_version(client, answer).await?;
            let full = client.full_name(&name);
            let json = json!({"subscription": full, "snapshot": snapshot, (done): true});
            output.done(format_args!("snapshot {snapshot} of {name} {done}"), json)?;
        }
        Subscription::Snapshots(SubscriptionName { name }) => {
            list_snapshots(client, &name, output).await?
        }
        Subscription::Message(flags) => message::describe(client, flags, output).await?,
        Subscription::Skip { message, confirm } => {
            message::skip(client, message, confirm, output).await?
        }
        Subscription::DeadLetters(flags) => dead_letters::list(client, flags, output).await?,
        Subscription::Redrive(flags) => dead_letters::redrive(client, flags, output).await?,
        Subscription::SkipDeadLetters(flags) => dead_letters::skip(client, flags, output).await?,
    }
    Ok(())
}

async fn describe(client: &Client, name: &str, output: Output) -> anyhow::Result<()> {
    let subscription = client.subscription(name, v1::Action::Describe).await?;
    let (logs, consumers) =
        tokio::join!(read_by(client, &subscription), consumers(client, &subscription.name));
    let logs = logs?;
    let now_ms = weir_records::now_ms();

    let dead_letter_topic = subscription.spec.as_ref().map_or("", |spec| &spec.dead_letter_topic);
    let lacks_topic = is_missing(client, dead_letter_topic).await;
    let mut report = SubscriptionDescription::new(&subscription, &logs, lacks_topic, now_ms);

    let unknown = |error| Listing {
        rows: Vec::new(),
        omissions: vec![format!("the consumers cannot be listed: {error}")],
    };
    let consumers = consumers.unwrap_or_else(unknown);
    if output != Output::Json {
        consumers.omissions.iter().for_each(|omission| output.note(omission));
    }
    report.consumers = ConsumerList::new(consumers);
    report.oldest_message = message::oldest(client, &subscription.name, &logs).await;
    Ok(output.print(&report)?)
}

async fn list_snapshots(client: &Client, name: &str, output: Output) -> anyhow::Result<()> {
    let cluster = client.cluster();
    let subscription = client.subscription(name, v1::Action::Describe).await?;
    let logs = read_by(client, &subscription).await?;

    let all = cluster.metadata.subscriptions.iter();
    let snapshots = all.filter(|snapshot| snapshot.snapshot_of == subscription.id);
    Ok(output.print(&SnapshotList::new(snapshots, &logs))?)
}
