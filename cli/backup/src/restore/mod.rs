//! Restores a backup and its increments. The records go to staged topics while they are read. These
//! are committed only after the last checksum, and deleted after any error.

mod as_of;
mod expiry;
mod generated;
mod parts;
mod paused;
mod policies;
mod rename;
mod rest;
mod seal;
mod subscriptions;
#[cfg(test)]
mod tests;

pub use generated::restore_generated;

use crate::calls::{self, has_reason, service};
use crate::format::{Catalog, LogId, Reader, Subscription};
use crate::{Recall, SharedObserver, Summary};
use anyhow::{Context as _, anyhow, bail, ensure};
use expiry::Expiry;
use futures::future::BoxFuture;
use parts::{Outcome, Part};
use paused::Paused;
use std::collections::{BTreeSet, HashMap};
use std::io::{PipeReader, Read};
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use weir_backup_file::{Location, on_thread};
use weir_client::{Client, Error};
use weir_filter::expression::Filter;
use weir_proto::{levels, v1};

/// The note after a failure whose staged topics remain.
pub(crate) const NOT_ABORTED: &str =
    "the staged topics were not deleted; run `weir restore --abort`";

/// Limit of the parts of one log in flight. A leader holds each until the earlier ones are written.
const PIPELINED_MAX: usize = 3;
/// Limit of the attempts to commit while topics with restored names are being created.
const COMMITS_MAX: usize = 5;
/// Time for which a part waits for disk space. All topics refuse messages until the restore is aborted.
const DISK_FULL_MAX: Duration = Duration::from_secs(5);

/// What is restored.
#[derive(Clone, Debug, Default)]
pub struct RestoreOptions {
    /// Names or patterns of topics; empty for all.
    pub topics: Vec<String>,
    /// Records that were committed after this time are left out; ms since the epoch.
    pub until_ms: Option<u64>,
    /// As `until_ms`, with the topics and positions of the last backup before this time.
    pub as_of_ms: Option<u64>,
    /// Another name for the only selected topic.
    pub new_name: Option<String>,
    /// Replaces the number of replicas of the topics that the restore creates.
    pub replicas: Option<u32>,
    /// Restores only what follows the commit: memory topics, exchanges and bindings.
    pub only_finishes: bool,
    /// The topic that the backup is being taken of, and that it replaces. Nothing else is created.
    pub recall: Option<Recall>,
}

/// Restores a full backup and its increments, in their order, unless `stop` ends first.
pub async fn restore(
    client: &Client,
    backups: &[Location],
    options: &RestoreOptions,
    observer: SharedObserver,
    stop: impl Future<Output = ()> + Send,
) -> anyhow::Result<Summary> {
    restore_from(client, backups, None, options, observer, pin!(stop)).await
}

/// `piped` replaces the contents of the last backup.
fn restore_from<'a>(
    client: &'a Client,
    backups: &'a [Location],
    piped: Option<PipeReader>,
    options: &'a RestoreOptions,
    observer: SharedObserver,
    mut stop: Pin<&'a mut (dyn Future<Output = ()> + Send)>,
) -> BoxFuture<'a, anyhow::Result<Summary>> {
    Box::pin(async move {
        let interrupted = || anyhow!("interrupted; nothing was restored");
        let last = backups.last().context("name a backup")?.clone();
        let open = async {
            if let Some(time_ms) = options.as_of_ms {
                let (catalog, base) = as_of::catalog(backups, time_ms, &observer).await?;
                return Ok((catalog, None, Some(base)));
            }
            let opened = on_thread(move |runtime| match piped {
                Some(pipe) => Ok(Reader::open(Box::new(pipe) as Box<dyn Read + Send>)?),
                None => last.open(runtime),
            });
            let (catalog, input) = opened.await?;
            anyhow::Ok((catalog, Some(input), None))
        };
        let (mut catalog, input, base) = tokio::select! {
            opened = open => opened?,
            () = &mut stop => return Err(interrupted()),
        };
        let wanted: Vec<String> =
            options.topics.iter().map(|name| client.full_name(name)).collect();
        let unmatched = |idle| anyhow!("the backup has no topic {idle}; see `weir backup inspect`");
        let mut paused = Paused::of(&catalog);
        catalog.select(&wanted).map_err(unmatched)?;
        if let Some(name) = &options.new_name {
            for text in rename::rename(&mut catalog, client.full_name(name))? {
                observer.note(text);
            }
        }
        ensure!(
            !catalog.needs_queues() || client.cluster().metadata.feature_level >= levels::QUEUES,
            "the backup has queues, exchanges or memory topics, which need feature level {}; \
         upgrade all brokers, and finalize the upgrade",
            levels::QUEUES
        );
        check_features(&catalog, client.cluster().metadata.feature_level)?;
        let rest = rest::split_off(&mut catalog);
        let rest = if options.recall.is_some() { Catalog::default() } else { rest };
        paused.apply(&mut catalog);
        if options.only_finishes {
            return finish(client, (rest, paused), Summary::default(), &observer, stop).await;
        }
        paused.spare_existing(&client.cluster());
        if backups.len() == 1 {
            parts::check_chain(0, &catalog.header)?;
        }
        rest::existing(client, &rest).await?;
        for topic in &catalog.topics {
            let stored = client.cluster().topic(&topic.name).and_then(|found| found.spec);
            ensure!(
                stored.is_none_or(|spec| !spec.memory),
                "topic {} is a memory topic, and in the backup it is not; delete it first",
                topic.name
            );
        }
        let begin = |channel| async move {
            service(channel).begin_restore(v1::BeginRestoreRequest {}).await
        };
        let id = match calls::anywhere(client, begin).await {
            Err(error) if calls::is_unknown_call(&error) => {
                bail!(
                    "brokers of version 0.1.0 cannot restore; upgrade them, and finalize the upgrade"
                )
            }
            begun => begun?.restore,
        };
        let plan = parts::Plan {
            backups: backups.to_vec(),
            last: input.map(|input| (catalog.header.clone(), input)),
            topics: catalog.topics.clone(),
            subscriptions: catalog.subscriptions.iter().map(|found| found.name.clone()).collect(),
            until_ms: options.as_of_ms.or(options.until_ms),
            base,
        };
        let mut restore = Restore {
            client,
            id,
            catalog,
            staged: HashMap::new(),
            staged_ids: HashMap::new(),
            sealed: BTreeSet::new(),
            recall: options.recall.as_ref(),
        };
        let written = tokio::select! {
            written = restore.write(plan, options, &observer) => written,
            () = &mut stop => Err(interrupted()),
        };
        let committed = match written {
            Ok(outcome) => restore.commit(&outcome, &observer).await,
            Err(error) => Err(error),
        };
        if committed.is_err() && abort_restore(client, id).await.is_err() {
            observer.note(NOT_ABORTED.to_owned());
        }
        finish(client, (rest, paused), committed?, &observer, stop).await
    })
}

async fn finish(
    client: &Client,
    (rest, paused): (Catalog, Paused),
    committed: Summary,
    observer: &SharedObserver,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<Summary> {
    let finished = async {
        let summary = rest::create(client, rest, committed, observer).await?;
        let resumed = paused.resume(client, observer).await;
        resumed
            .context("some queues are paused; repeat the command with --finish")
            .map(|()| summary)
    };
    tokio::select! {
        biased;
        finished = finished => finished,
        () = stop => bail!("interrupted after the records; repeat the command with --finish"),
    }
}

/// Deletes what a restore that was killed has staged. Returns false if there is none.
pub async fn abort(client: &Client) -> Result<bool, Error> {
    abort_restore(client, 0).await
}

async fn abort_restore(client: &Client, restore: u64) -> Result<bool, Error> {
    let request = v1::AbortRestoreRequest { restore };
    let abort = |channel| async move { service(channel).abort_restore(request).await };
    Ok(calls::anywhere(client, abort).await?.restore != 0)
}

/// The staged topics of one topic of the backup.
struct Staged {
    number: u32,
    topic: String,
    schedule: String,
}

struct Restore<'a> {
    client: &'a Client,
    id: u64,
    catalog: Catalog,
    /// by the id of the topic in the backup
    staged: HashMap<u64, Staged>,
    /// their ids in the cluster, by their names
    staged_ids: HashMap<String, u64>,
    /// Raft groups of the topics that are replaced
    sealed: BTreeSet<u64>,
    recall: Option<&'a Recall>,
}

impl Restore<'_> {
    async fn write(
        &mut self,
        plan: parts::Plan,
        options: &RestoreOptions,
        observer: &SharedObserver,
    ) -> anyhow::Result<Outcome> {
        self.seal().await?;
        self.check_readers().await?;
        let policies = policies::missing(self.client, &self.catalog, observer).await?;
        if let Some(warning) = seal::half_messages(self.client, &self.catalog).await {
            observer.note(warning);
        }
        self.stage(options.replicas).await?;
        if let Some(recall) = self.recall {
            for staged in self.staged.values() {
                recall.check_room(self.client, &staged.topic).await?;
            }
        }
        let (sender, parts) = mpsc::channel(1);
        let read = on_thread(move |runtime| parts::read(plan, runtime, sender));
        let (outcome, expiry) = tokio::try_join!(read, self.send(parts, observer))?;
        outcome.notes.iter().for_each(|text| observer.note(text.clone()));
        if self.recall.is_none() {
            let mut kept = outcome.offsets.clone();
            kept.retain(|log, _| !outcome.deleted.contains(&log.topic));
            expiry.warnings(&kept).into_iter().for_each(|text| observer.note(text));
        }
        for topic in self.catalog.topics.iter().filter(|t| outcome.deleted.contains(&t.id)) {
            observer.note(format!(
                "topic {} was deleted during the backup, and is left out",
                topic.name
            ));
        }
        self.catalog.retain(|topic| !outcome.deleted.contains(&topic.id));
        if options.until_ms.is_some() && outcome.records == outcome.scheduled {
            observer.note("no record of the backup was appended before --until".to_owned());
        }
        if let Some(recall) = self.recall {
            self.check_readers().await?;
            recall.check_groups(self.client, &self.catalog.groups).await?;
        }
        self.write_groups(&outcome).await?;
        policies::create(self.client, &policies).await?;
        if let Some(recall) = self.recall {
            for (log, kept) in recall.check_copy(self.client, &outcome.offsets).await? {
                let part = v1::RestorePartRequest {
                    restore: self.id,
                    to: Some(self.staged_log(log)),
                    offset: kept.end,
                    start_offset: kept.start,
                    ..Default::default()
                };
                send_part(self.client, &self.staged_log(log), &part).await?;
            }
            // They exist, unless a person has deleted one meanwhile.
            self.catalog.subscriptions.clear();
        }
        Ok(outcome)
    }

    async fn seal(&mut self) -> anyhow::Result<()> {
        seal::seal(self.client, self.id, &self.catalog, self.recall, &mut self.sealed).await
    }

    /// Refuses subscriptions and groups at once that would otherwise fail the restore at its end.
    async fn check_readers(&self) -> anyhow::Result<()> {
        let cluster = self.client.cluster();
        for Subscription { name, spec, .. } in &self.catalog.subscriptions {
            let existing = cluster.subscription(name).and_then(|s| s.spec.as_ref());
            let topic = existing.map_or("", |spec| &spec.topic);
            ensure!(
                topic.is_empty() || topic == spec.topic,
                "subscription {name} reads {topic}, and in the backup {}; delete it first",
                spec.topic
            );
        }
        for namespace in calls::namespaces(self.catalog.groups.iter().map(|group| &group.name)) {
            for group in calls::groups(self.client, &namespace, &[]).await? {
                ensure!(
                    !self.is_in_use(&group).await?,
                    "group {} has members, so its offsets cannot be restored; stop them first",
                    group.name
                );
            }
        }
        Ok(())
    }

    /// Returns true if members of a group could overwrite its restored offsets.
    async fn is_in_use(&self, group: &v1::Group) -> Result<bool, Error> {
        let saved = self.catalog.groups.iter().find(|saved| saved.name == group.name);
        let Some(saved) = saved.filter(|_| group.members > 0) else { return Ok(false) };
        if self.client.cluster().metadata.feature_level < levels::SAFEGUARDS {
            return Ok(true);
        }
        let Some(found) = weir_admin::groups::find(self.client, &group.name).await? else {
            return Ok(false);
        };

        // During a rebalance, the assignments do not show what the members read.
        let is_stable = found.group.is_some_and(|group| group.state == "Stable");
        let namespace = weir_proto::names::namespace(&group.name);
        let assigned = found.members.iter().flat_map(|member| &member.assignment);
        let assigned = BTreeSet::from_iter(assigned.map(|a| format!("{namespace}/{}", a.topic)));
        Ok(!is_stable || saved.topics.iter().any(|topic| assigned.contains(&topic.name)))
    }

    async fn stage(&mut self, replicas: Option<u32>) -> anyhow::Result<()> {
        let cluster = self.client.cluster();
        let mut version = 0;
        for (number, topic) in (0..).zip(&self.catalog.topics) {
            let name = &topic.name;
            let own =
                v1::TopicSpec { replicas: replicas.unwrap_or(topic.spec.replicas), ..topic.spec };
            let spec = cluster.topic(name).and_then(|empty| empty.spec).unwrap_or(own);
            ensure!(
                spec.partitions >= topic.spec.partitions,
                "topic {name} has {} partitions, and in the backup {}; give it as many, or delete it",
                spec.partitions,
                topic.spec.partitions
            );
            let request = v1::StageTopicRequest {
                restore: self.id,
                number,
                name: name.clone(),
                spec: Some(spec),
                schedule_partitions: topic.schedule_partitions,
            };
            let staged = calls::anywhere(self.client, |channel| {
                let request = request.clone();
                async move { service(channel).stage_topic(request).await }
            });
            let staged =
                staged.await.map_err(|error| match has_reason(&error, "TOO_FEW_BROKERS") {
                    true => anyhow::Error::from(error)
                        .context(format!("cannot place {name} without a smaller --replicas")),
                    false => anyhow::Error::from(error).context(format!("cannot restore {name}")),
                })?;
            version = version.max(staged.version);
            self.staged.insert(
                topic.id,
                Staged { number, topic: staged.topic, schedule: staged.schedule },
            );
        }
        let cluster = self.client.refresh_to(version, calls::WITHIN).await?;
        let own: BTreeSet<&String> =
            self.staged.values().flat_map(|s| [&s.topic, &s.schedule]).collect();
        let own = cluster.metadata.topics.iter().filter(|topic| own.contains(&topic.name));
        self.staged_ids = own.map(|topic| (topic.name.clone(), topic.id)).collect();
        Ok(())
    }

    fn staged_log(&self, log: LogId) -> v1::BackupPartition {
        let staged = &self.staged[&log.topic];
        let topic = if log.is_schedule { &staged.schedule } else { &staged.topic };
        let topic_id = self.staged_ids.get(topic).copied().unwrap_or(0);
        v1::BackupPartition { topic: topic.clone(), topic_id, partition: log.partition }
    }

    /// Sends parts in their order, until the reader has no more and all are committed.
    async fn send(
        &self,
        mut parts: mpsc::Receiver<Part>,
        observer: &SharedObserver,
    ) -> anyhow::Result<Expiry> {
        let mut expiry = Expiry::new(&self.catalog, &self.client.cluster(), weir_proto::now_ms());
        let mut windows = HashMap::<LogId, Arc<Semaphore>>::new();
        let mut sending = JoinSet::<anyhow::Result<()>>::new();
        loop {
            let part = tokio::select! {
                biased;
                Some(sent) = sending.join_next() => {
                    sent??;
                    continue;
                }
                part = parts.recv() => part,
            };
            let Some(Part { log, mut request, memory }) = part else { break };
            expiry.add(log, &request);
            let window =
                windows.entry(log).or_insert_with(|| Arc::new(Semaphore::new(PIPELINED_MAX)));
            let place = window.clone().acquire_owned().await?;
            let to = self.staged_log(log);
            request.restore = self.id;
            request.to = Some(to.clone());
            let client = self.client.clone();
            let observer = observer.clone();
            sending.spawn(async move {
                let _held = (memory, place);
                send_part(&client, &to, &request).await?;
                observer.copied(request.batches.iter().map(|b| b.batch.len() as u64).sum());
                Ok(())
            });
        }
        while let Some(sent) = sending.join_next().await {
            sent??;
        }
        Ok(expiry)
    }

    /// Sets the offsets of groups before the commit. They refer to the id of a topic, which stays.
    async fn write_groups(&self, outcome: &Outcome) -> anyhow::Result<()> {
        let ids: HashMap<&str, u64> =
            self.catalog.topics.iter().map(|t| (&*t.name, t.id)).collect();
        let clamped = |of: &v1::GroupTopic| {
            let topic = ids[&*of.name];
            let clamp = |&v1::GroupOffset { partition, offset }: &v1::GroupOffset| {
                let log = outcome.offsets.get(&LogId { topic, is_schedule: false, partition })?;
                // A negative offset means none.
                let lowest = if offset < 0 { offset } else { log.start as i64 };
                Some(v1::GroupOffset { partition, offset: offset.max(lowest).min(log.end as i64) })
            };
            let offsets = of.offsets.iter().filter_map(clamp).collect();
            v1::GroupTopic { name: self.staged[&topic].topic.clone(), offsets }
        };
        for group in &self.catalog.groups {
            let topics = group.topics.iter().map(clamped).collect();
            let request = v1::ResetGroupRequest { name: group.name.clone(), topics };
            let written = weir_admin::groups::at_any_coordinator(self.client, |channel| {
                let request = request.clone();
                async move { service(channel).restore_group(request).await }
            });
            written.await.with_context(|| format!("cannot restore group {}", group.name))?;
        }
        Ok(())
    }

    async fn commit(
        &mut self,
        outcome: &Outcome,
        observer: &SharedObserver,
    ) -> anyhow::Result<Summary> {
        let mut request = v1::CommitRestoreRequest {
            restore: self.id,
            topics: self.catalog.topics.iter().map(|topic| self.staged[&topic.id].number).collect(),
            subscriptions: self
                .catalog
                .subscriptions
                .iter()
                .map(|s| subscriptions::declared(self.client, s, observer))
                .collect(),
            sealed: Vec::new(),
            queues: self
                .catalog
                .subscriptions
                .iter()
                .filter_map(|s| Some((s.name.clone(), s.queue.clone()?)))
                .collect(),
        };
        let mut attempts = 0;
        let version = loop {
            self.seal().await?;
            request.sealed = self.sealed.iter().copied().collect();
            attempts += 1;
            let committed = calls::anywhere(self.client, |channel| {
                let request = request.clone();
                async move { service(channel).commit_restore(request).await }
            });
            match committed.await {
                Ok(applied) => break applied.version,
                Err(error @ Error::Deadline { .. }) => {
                    // The commit may have taken effect, and then its topics must not be sealed.
                    if self.is_committed().await? {
                        break 0;
                    }
                    if attempts == COMMITS_MAX {
                        let unknown = "the restore is complete or absent; see `weir topic list`";
                        return Err(anyhow::Error::from(error).context(unknown));
                    }
                }
                Err(error) => return Err(error.into()),
            }
        };
        weir_admin::change::spread(self.client, version).await;
        Ok(Summary {
            topics: self.catalog.topics.len() as u64,
            subscriptions: self.catalog.subscriptions.len() as u64,
            groups: self.catalog.groups.len() as u64,
            queue_policies: self.catalog.queue_policies.len() as u64,
            records: outcome.records,
            bytes: outcome.bytes,
            ..Default::default()
        })
    }

    /// Returns true if a topic of the backup has an id that was allocated for this restore.
    async fn is_committed(&self) -> Result<bool, Error> {
        let cluster = self.client.connect(calls::WITHIN).await?;
        let ids: BTreeSet<u64> = self.staged_ids.values().copied().collect();
        Ok(cluster.metadata.topics.iter().any(|t| !t.internal && ids.contains(&t.id)))
    }
}

async fn send_part(
    client: &Client,
    to: &v1::BackupPartition,
    request: &v1::RestorePartRequest,
) -> anyhow::Result<()> {
    // With an archive, uploads free the disks.
    let has_archive = client.cluster().metadata.archive.is_some();
    let full_since = &OnceLock::new();
    let attempt = |channel| async move {
        let status = match service(channel).restore_part(request.clone()).await {
            Err(status) if has_reason(&status.clone().into(), "DISK_FULL") => status,
            answer => return answer,
        };
        if has_archive || full_since.get_or_init(Instant::now).elapsed() < DISK_FULL_MAX {
            return Err(status);
        }
        Err(tonic::Status::failed_precondition(
            "the records do not fit on the brokers' disks; enlarge the volumes, or add brokers",
        ))
    };

    match calls::at_leader(client, to, attempt).await {
        Err(error) if has_reason(&error, "NO_TOPIC") => {
            bail!("the restore was aborted, or a later one has replaced it")
        }
        sent => Ok(sent.map(drop)?),
    }
}

/// Refuses what the brokers would refuse only after all messages have been copied.
fn check_features(catalog: &Catalog, feature_level: u32) -> anyhow::Result<()> {
    if let Some(topic) = catalog.topic_with_local_limit() {
        ensure!(
            feature_level >= levels::ARCHIVE,
            "topic {} has a local retention, which needs feature level {}; upgrade all brokers, \
             and finalize the upgrade",
            topic.name,
            levels::ARCHIVE
        );
    }

    if feature_level >= levels::SAFEGUARDS {
        return Ok(());
    }

    ensure!(
        !catalog.has_queue_settings(),
        "the backup has queue policies or the field spec.queue, which need feature level {}; \
         upgrade all brokers, and finalize the upgrade",
        levels::SAFEGUARDS
    );

    for exchange in &catalog.exchanges {
        ensure!(
            exchange.spec.r#type() != v1::ExchangeType::ConsistentHash,
            "exchange {} has the type consistentHash, which needs feature level {}; upgrade all \
             brokers, and finalize the upgrade",
            exchange.name,
            levels::SAFEGUARDS
        );
    }

    for subscription in &catalog.subscriptions {
        let filter = Filter::compile(&subscription.spec.filter).ok().flatten();
        ensure!(
            !filter.is_some_and(|filter| filter.reads_value()),
            "the filter of subscription {} reads `value`, which needs feature level {}; upgrade \
             all brokers, and finalize the upgrade",
            subscription.name,
            levels::SAFEGUARDS
        );
    }
    Ok(())
}
