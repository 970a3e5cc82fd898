//! Starts, replaces and stops this broker's archiver as its settings change.

pub mod bucket;
mod cold;
mod host;
mod succession;

use bucket::Credentials;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use host::EngineHost;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use weir_archive::Archiver;
use weir_archive::archiver::{Promotion, Role, Settings, Standby, State};
use weir_archive::format::PointMark;
use weir_core::archive::ArchiveLimits;
use weir_core::machine::metadata::index::Metadata;
use weir_core::shards::FIRST_SHARD;
use weir_engine::runtime::archive::ArchiveHook;
use weir_engine::runtime::clock;
use weir_engine::{
    ArchivePoint, ArchiveRecovery, ArchiveRole, ArchiveState, ArchiveStatus, Engine,
};
use weir_settings_file::{self as settings, Archive};

/// Tests set this variable, so that seconds and a few MiB produce every kind of object.
const SMALL_VARIABLE: &str = "WEIR_TEST_SMALL_ARCHIVE";
/// Time between two checks whether the state has changed.
const STATE_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which a damaged segment of a removed archive is read again.
const RETIRED_RETRY_MS: u64 = 60_000;

struct Hook {
    archiver: Arc<Archiver>,
    url: String,
}

impl ArchiveHook for Hook {
    fn answer(&self, question: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        self.archiver.answer(question).boxed()
    }

    fn status(&self, time_ms: u64) -> Option<ArchiveStatus> {
        let status = self.archiver.status(time_ms)?;
        let point = |PointMark { number, time_ms }| ArchivePoint { number, time_ms };
        Some(ArchiveStatus {
            url: self.url.clone(),
            state: match status.state {
                State::Current => ArchiveState::Current,
                State::Behind => ArchiveState::Behind,
                State::Inexact => ArchiveState::Inexact,
                State::BucketUnreachable => ArchiveState::BucketUnreachable,
                State::BucketUnsuitable => ArchiveState::BucketUnsuitable,
                State::ArchiveInUse => ArchiveState::ArchiveInUse,
                State::Fenced => ArchiveState::Fenced,
                State::PromotionRefused => ArchiveState::PromotionRefused,
                State::SourceNotFenced => ArchiveState::SourceNotFenced,
            },
            role: match status.role {
                Role::Primary => ArchiveRole::Primary,
                Role::Standby => ArchiveRole::Standby,
                Role::Demoted => ArchiveRole::Demoted,
                Role::Fenced => ArchiveRole::Fenced,
            },
            source_cluster_id: status.source_cluster_id,
            is_final: status.is_final,
            message: status.message,
            newest: status.newest.map(point),
            newest_exact: status.newest_exact.map(point),
            recovery: status.recovery.map(|recovery| ArchiveRecovery {
                point: point(recovery.point),
                partitions: recovery.partitions,
                recovered: recovery.recovered,
                missed_point: status.missed_point.unwrap_or(0),
            }),
            since_ms: status.since_ms,
        })
    }
}

/// Does all that this broker does for archives. Never returns.
pub(crate) async fn supervise(engine: Engine, settings: watch::Receiver<Arc<settings::Settings>>) {
    let succession = succession::determine(&engine, settings.clone());
    tokio::select! {
        () = succession.then(|()| std::future::pending()) => {}
        () = follow_settings(&engine, settings) => {}
        () = weir_engine::cold::find_starts(&engine) => {}
    }
}

async fn follow_settings(engine: &Engine, mut settings: watch::Receiver<Arc<settings::Settings>>) {
    let mut is_archiving = false;
    loop {
        let used = settings.borrow().clone();
        let changed = async {
            let differs = |new: &Arc<settings::Settings>| {
                new.archive != used.archive || new.standby != used.standby
            };
            if settings.wait_for(differs).await.is_err() {
                std::future::pending::<()>().await;
            }
        };

        if let Some(archive) = &used.archive {
            is_archiving = true;
            tokio::select! {
                () = changed => {}
                () = run(engine, archive, used.standby.as_ref()) => return,
            }
        } else {
            if std::mem::take(&mut is_archiving) {
                stop(engine);
            }
            tokio::select! {
                () = changed => {}
                () = guard_cold_records(engine) => return,
            }
        }
    }
}

async fn run(engine: &Engine, archive: &Archive, standby: Option<&settings::Standby>) {
    let url = archive.url.clone();
    let history_ms = archive.history_ms().expect("the settings are checked");
    // A journal is deleted one history after the last group in it has got a new base.
    let limits = limits();
    let limits = ArchiveLimits { rebase_ms: limits.rebase_ms.min(history_ms), ..limits };
    let settings = Settings {
        url: url.clone(),
        interval_ms: archive.interval_ms().expect("the settings are checked"),
        history_ms,
        limits,
        points: Default::default(),
    };
    tracing::info!(url, interval_ms = settings.interval_ms, "archiving");
    engine.metrics.archive.set_interval(Some(settings.interval_ms));

    let standby = standby.map(|standby| standby_of(engine, archive, standby));
    let metrics = engine.metrics.clone();
    let open = move |url: &str| bucket::open_lazily(url, Credentials::Own, metrics.clone());
    let archiver = Archiver::new(Arc::new(EngineHost(engine.clone())), open(&url), settings);
    let archiver = archiver.with_role(standby, archive.demoted).with_opener(Box::new(open));
    let archiver = Arc::new(archiver);
    let hook: Arc<dyn ArchiveHook> = Arc::new(Hook { archiver: archiver.clone(), url });
    engine.archive.set(&hook);

    tokio::join!(archiver.run(), log_states(engine));
}

/// A cluster that has had an archive may still need it for old records, and may be fenced or demoted.
async fn guard_cold_records(engine: &Engine) {
    let mut metadata = engine.view.metadata.subscribe();
    let url_in = |meta: watch::Ref<'_, Arc<Metadata>>| Some(meta.archive()?.url.clone());
    let claimed = metadata.wait_for(|meta| meta.archive().is_some()).await.ok().and_then(url_in);
    let Some(url) = claimed else { return std::future::pending().await };

    let archive = bucket::open_lazily(&url, Credentials::Own, engine.metrics.clone());
    let settings = Settings {
        url: url.clone(),
        interval_ms: RETIRED_RETRY_MS,
        history_ms: 0,
        limits: limits(),
        points: Default::default(),
    };
    let host = Arc::new(EngineHost(engine.clone()));
    let archiver = Arc::new(Archiver::new(host, archive, settings).retired());
    let hook: Arc<dyn ArchiveHook> = Arc::new(Hook { archiver: archiver.clone(), url });
    engine.archive.set(&hook);
    archiver.run().await;
}

fn standby_of(engine: &Engine, own: &Archive, standby: &settings::Standby) -> Standby {
    let source = standby.source.as_ref().filter(|_| !standby.follows_own(own));
    let source = source.map(|source| source.url.as_str());
    let open = |url| bucket::open_lazily(url, Credentials::OfSource, engine.metrics.clone());

    let promotion = standby.promote.map(|promotion| match promotion {
        settings::Promotion::Final => Promotion::Final,
        settings::Promotion::Exact => Promotion::Exact,
        settings::Promotion::Latest => Promotion::Latest,
        settings::Promotion::Point(number) => Promotion::Point(number),
    });
    Standby { source: source.map(open), promotion, replaces: standby.replaces.clone() }
}

/// Lets the engine read cold records, and keeps the first client from creating a topic in a standby.
pub(crate) fn prepare(engine: &Engine) {
    cold::connect(engine);

    let is_standby = engine.settings.borrow().is_standby;
    drop(engine.driver.update_shard(FIRST_SHARD, move |node| node.set_standby(is_standby)));
}

fn stop(engine: &Engine) {
    for shard in 0..engine.driver.shards().count() {
        drop(engine.driver.update_shard(shard, |node| {
            node.set_archiving(None);
            node.set_standby(false);
        }));
    }
    engine.metrics.archive.set_interval(None);
    tracing::info!("stopped archiving");
}

fn limits() -> ArchiveLimits {
    if std::env::var_os(SMALL_VARIABLE).is_none() {
        return ArchiveLimits::default();
    }
    ArchiveLimits {
        object_bytes: 256 << 10,
        block_bytes: 32 << 10,
        segment_ms: 2_000,
        merge_bytes: 16 << 10,
        index_segments: 4,
        rebase_ms: 5_000,
        ..Default::default()
    }
}

/// Logs each change of the state, while this broker is the controller.
async fn log_states(engine: &Engine) {
    let mut known = None;
    loop {
        clock::pause(STATE_INTERVAL).await;
        let Some(ArchiveStatus { state, message: cause, .. }) = engine.own_archive_status() else {
            known = None;
            continue;
        };

        let before = known.replace(state);
        if before == Some(state)
            || !engine.metrics.log_limiter.admit_burst("archive state", None, &format!("{state:?}"))
        {
            continue;
        }
        match (before, state) {
            (_, ArchiveState::Current) => tracing::info!("the archive is current"),
            // Every controller begins so.
            (None, ArchiveState::Behind) => tracing::info!(cause, "the archive is behind"),
            _ => tracing::warn!(?state, cause, "the archive is not current"),
        }
    }
}
