//! An adopted group that holds retention, in random schedules of publishes, commits in both
//! directions, pauses and power losses. A model knows where each cursor and each log may begin.

use super::*;
use crate::groups::{GroupName, Groups};
use crate::publish::forward::{self, Limit};
use crate::testing::{self, Dice};
use std::sync::Arc;
use tokio::time::{sleep, timeout};
use weir_core::hash::mix;
use weir_core::machine::metadata::command::{ApplyTopic, CommandKind};
use weir_core::machine::metadata::state::{AdoptedGroup, Start, SubscriptionSpec, TopicSpec};
use weir_records::{Compression, Record};
use weir_security::Session;
use weir_store::mem::MemStore;

const PARTITIONS: u32 = 2;
/// Simulated time within which the cursors follow a commit, also after a start.
const FOLLOWED_WITHIN: Duration = Duration::from_secs(6);

/// The model of one partition.
#[derive(Clone, Debug)]
struct Expected {
    end: u64,
    /// The last acknowledged commit, and later ones whose outcome is unknown.
    commits: Vec<u64>,
    /// Retention has released nothing from this offset on.
    start_max: u64,
}

struct World {
    dice: Dice,
    partitions: Vec<Expected>,
    /// Number of times at which retention had removed records, and the group held others.
    held: u64,
}

/// Creates a topic whose records expire after a second, and adopts the group `g`.
async fn declare(engine: &Engine) {
    engine.create_topic(PARTITIONS).await;
    let spec = engine.view.metadata().topics["default/t"].spec.clone();
    let spec = TopicSpec { retention_ms: 1_000, ..spec };
    let change = ApplyTopic { name: "default/t".into(), spec, ..Default::default() };
    engine.propose(CommandKind::ApplyTopic(change)).await.unwrap();
    let group = Some(AdoptedGroup { id: "g".into(), holds_retention: true });
    let start = Start::Earliest.into();
    engine.subscribe(SubscriptionSpec { group, start, ..Default::default() }).await;
}

impl World {
    /// Takes random steps, and returns at a random moment of the last one.
    async fn live(&mut self, engine: &Engine) {
        self.check(engine).await;
        for _ in 0..self.dice.roll(12) {
            let at = self.dice.roll(PARTITIONS.into()) as u32;
            match self.dice.roll(4) {
                0 => self.publish(engine, at).await,
                1 => self.commit(engine, at).await,
                2 => sleep(Duration::from_millis(self.dice.roll(1_000))).await,
                _ => self.check(engine).await,
            }
        }
        let _ = timeout(Duration::from_millis(self.dice.roll(12)), self.commit(engine, 0)).await;
    }

    async fn publish(&mut self, engine: &Engine, at: u32) {
        for _ in 0..=self.dice.roll(8) {
            let batch = weir_records::encode(&[Record::default()], Compression::None, None);
            forward::append(engine, "default/t", at, batch.unwrap(), Limit::Topic).await.unwrap();
            self.partitions[at as usize].end += 1;
        }
    }

    /// Commits any offset, which may be before the start of the log or after its end.
    async fn commit(&mut self, engine: &Engine, at: u32) {
        let expected = &mut self.partitions[at as usize];
        let offset = self.dice.roll(expected.end + 3);
        expected.commits.push(offset);
        expected.start_max = expected.start_max.max(offset);
        let (groups, name) = (Groups::new(engine.clone()), GroupName::new("default", "g").unwrap());
        let offsets = [("default/t".to_owned(), vec![(at, offset as i64)])];
        if groups.reset(&Session::default(), &name, &offsets).await.is_ok() {
            expected.commits = vec![offset];
        }
    }

    async fn check(&mut self, engine: &Engine) {
        sleep(FOLLOWED_WITHIN).await;
        let meta = engine.view.metadata();
        let subscription = SubscriptionId(meta.subscriptions["default/s"].id);
        for (id, expected) in meta.topics["default/t"].groups.iter().zip(&mut self.partitions) {
            let key = (RaftGroupId(*id), subscription);
            let cursor =
                engine.driver.inspect_group(key.0, move |node| read_cursor(node, key)).await;
            let (_, position, end) = cursor.unwrap().unwrap();
            let start = engine.view.partition(key.0).unwrap().tail.start_offset();
            let is_committed = expected.commits.iter().any(|offset| end.min(*offset) == position);
            assert!(is_committed && end == expected.end, "at {position} of {end}: {expected:?}");
            assert!(start <= expected.start_max, "the log starts at {start}: {expected:?}");
            expected.start_max = expected.commits.iter().copied().fold(start, u64::max);
            self.held += u64::from(0 < start && start < end);
        }
    }
}

#[test]
fn cursors_follow_any_commits_and_retention_never_passes_them() {
    let mut held = 0;
    for seed in 0..8 {
        println!("seed {seed}");
        let expected = Expected { end: 0, commits: vec![0], start_max: 0 };
        let partitions = vec![expected; PARTITIONS as usize];
        let mut world = World { dice: Dice(mix(seed)), partitions, held: 0 };
        let (store, mut log_ms) = (Arc::new(MemStore::default()), 1_800_000_000_000);
        for life in 0..5 {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            // The runtime ends with all its tasks, like a process that is killed.
            log_ms = runtime.enable_time().start_paused(true).build().unwrap().block_on(async {
                let engine = testing::simulate(store.clone(), false, log_ms, world.dice).await;
                if life == 0 {
                    declare(&engine).await;
                }
                tokio::spawn(engine.clone().follow_adopted_groups());
                world.live(&engine).await;
                engine.view.now().log_ms
            });
            store.crash(world.dice.roll(3) as usize);
        }
        held += world.held;
    }
    assert!(held > 0, "retention has never removed a record");
}
