//! `weir subscription seek`.

use crate::admin::removal;
use crate::confirm::Confirm;
use crate::{Output, group};
use tonic::Code;
use weir_admin::modes::adopted_group;
use weir_admin::redrive::read_by;
use weir_admin::seek::{LimitWarning, Move, Seek, Target, limit_warning};
use weir_admin::survey::{partition_count, positions_of};
use weir_client::consumer::From;
use weir_client::{Client, Cluster, Error, subscriber};
use weir_proto::v1;

pub(super) async fn seek(
    client: &Client,
    name: &str,
    to: Option<From>,
    snapshot: Option<String>,
    confirm: Confirm,
    output: Output,
) -> anyhow::Result<()> {
    let found = &client.subscription(name, v1::Action::Seek).await?;
    let warning = warning(client, found, to, snapshot.as_deref()).await?;
    if confirm.asks() || warning.as_ref().is_some_and(|warning| warning.loses_backlog) {
        let remark = warning.map(|warning| format!("\n{}", warning.text)).unwrap_or_default();
        confirm.require(removal::of_seek(client, name, to).await? + &remark, output)?;
    } else if let Some(warning) = warning {
        output.note(warning.text);
    }

    match (adopted_group(found), to, snapshot) {
        (None, _, Some(snapshot)) => subscriber::seek_to_snapshot(client, name, &snapshot).await?,
        (None, Some(to), None) => subscriber::seek(client, name, to).await?,
        (Some(adopted), to, snapshot) => {
            anyhow::ensure!(found.access_denied.is_empty(), "{}", found.access_denied);
            let mut topics = Vec::new();
            for topic in &found.topics {
                let to = to.unwrap_or(From::Earliest);
                topics.push(group::positions(client, topic, to, output).await?);
            }
            if let Some(snapshot) = snapshot {
                take_from_snapshot(client, found, &snapshot, &mut topics).await?;
            }
            group::reset(client, &adopted, topics).await?;
        }
        (None, None, None) => unreachable!("clap requires one"),
    }
    Ok(())
}

async fn warning(
    client: &Client,
    of: &v1::Subscription,
    to: Option<From>,
    snapshot: Option<&str>,
) -> anyhow::Result<Option<LimitWarning>> {
    if limit_warning(of, &[]).is_none() || to == Some(From::Latest) {
        return Ok(None);
    }

    // Only a preview finds the offset of a time. It needs a grant on the topics, and all leaders.
    if let Some(to) = to.filter(|to| *to != From::Earliest) {
        let target = Target::Subscription(of.name.clone());
        return match (Seek { target, to, topic: None, partition: None }).preview(client).await {
            Err(error @ Error::Refused { code: Code::OutOfRange, .. }) => Err(error.into()),
            preview => Ok(limit_warning(of, &preview.unwrap_or_default())),
        };
    }

    let cluster = client.cluster();
    let Ok(snapshot) = snapshot.map(|name| snapshot_of(&cluster, of, name)).transpose() else {
        return Ok(limit_warning(of, &[])); // the leaders may know it already
    };
    let moves = reported_moves(client, of, snapshot).await.unwrap_or_default();

    let warning = limit_warning(of, &moves);
    let is_known = moves.len() >= partition_count(&cluster, of)
        || warning.as_ref().is_some_and(|warning| warning.loses_backlog);
    Ok(if is_known { warning } else { limit_warning(of, &[]) })
}

/// Returns the moves to a snapshot, or else to the start, in the partitions whose leaders report.
async fn reported_moves(
    client: &Client,
    of: &v1::Subscription,
    snapshot: Option<&v1::Subscription>,
) -> Option<Vec<Move>> {
    let stored_logs = match snapshot {
        Some(snapshot) => read_by(client, snapshot).await.ok()?,
        None => Vec::new(),
    };
    let stored = positions_of(snapshot.map_or("", |snapshot| &snapshot.name), &stored_logs);

    let logs = read_by(client, of).await.ok()?;
    let reported = |(log, own): (&v1::PartitionStatus, _)| {
        let same = stored.iter().find(|(other, _)| other.group == log.group);
        let is_known = snapshot.is_none() || same.is_some();
        is_known.then(|| Move::reported(log, own, same.map(|(_, status)| *status)))
    };
    Some(positions_of(&of.name, &logs).into_iter().filter_map(reported).collect())
}

fn snapshot_of<'a>(
    cluster: &'a Cluster,
    of: &v1::Subscription,
    name: &str,
) -> anyhow::Result<&'a v1::Subscription> {
    let mut all = cluster.metadata.subscriptions.iter();
    all.find(|s| s.snapshot_of == of.id && s.snapshot == name).ok_or_else(|| {
        anyhow::anyhow!("{} has no snapshot {name}; see `weir subscription snapshots`", of.name)
    })
}

/// Replaces the offset of each partition by the position of a snapshot.
async fn take_from_snapshot(
    client: &Client,
    of: &v1::Subscription,
    name: &str,
    topics: &mut [v1::GroupTopic],
) -> anyhow::Result<()> {
    let cluster = client.cluster();
    let snapshot = snapshot_of(&cluster, of, name)?;

    let logs = read_by(client, snapshot).await?;
    let stored = positions_of(&snapshot.name, &logs);
    for v1::GroupTopic { name: topic, offsets } in topics {
        for at in offsets {
            let own = stored.iter().find(|(p, _)| p.topic == *topic && p.partition == at.partition);
            let Some((_, status)) = own else {
                anyhow::bail!("partition {} of {topic} has no leader; retry", at.partition);
            };
            at.offset = status.position as i64;
        }
    }
    Ok(())
}
