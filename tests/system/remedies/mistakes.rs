//! The generator of mistakes, for what needs real files. A person makes one or two mistakes, a broker
//! is killed, and the person undoes what can be undone. Weir must report the truth meanwhile, return
//! to health, and have every record.

use super::site::Site;
use crate::cluster::archives::{
    Bucket, SMALL_OBJECTS, alter_topic, files, points_continue, publish_numbers, read_numbers,
};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use weir_client::Record;
use weir_client::producer::Producer;
use weir_harness::{eventually, is_ready};

const BROKERS: usize = 3;
/// Longer than the timers of elections, of silent brokers, and of small archives.
const UNNOTICED: Duration = Duration::from_secs(12);
/// Takes a folder and a command, which alone sees that folder as read-only.
const IN_READ_ONLY: &str =
    r#"unshare --map-root-user --mount sh -c 'mount --bind -o ro "$0" "$0" && exec "$@"'"#;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mistake {
    EmptyVolume,
    SwappedVolumes,
    OldVolume,
    ReadOnlyVolume,
    MissingFile,
    ShortFile,
    ShortLocalRetention,
    EmptiedBucket,
    OlderBucket,
    UnreachableBucket,
}

const MISTAKES: [Mistake; 10] = [
    Mistake::EmptyVolume,
    Mistake::SwappedVolumes,
    Mistake::OldVolume,
    Mistake::ReadOnlyVolume,
    Mistake::MissingFile,
    Mistake::ShortFile,
    Mistake::ShortLocalRetention,
    Mistake::EmptiedBucket,
    Mistake::OlderBucket,
    Mistake::UnreachableBucket,
];

enum Undo {
    Nothing,
    Volume(usize),
    Swap(usize, usize),
    Mount(usize),
    File { broker: usize, path: PathBuf, content: Vec<u8>, left: Option<u64> },
    Objects(PathBuf),
    Connection,
}

struct Person {
    site: Site,
    bucket: Bucket,
    dice: fastrand::Rng,
    /// Brokers whose volumes are still untouched.
    untouched: Vec<usize>,
    read_only: Option<usize>,
    may_have_cold_records: bool,
}

/// Copies the files that `to` lacks. Files may vanish meanwhile, as in any copy of a running bucket.
fn copy_missing(from: &Path, to: &Path) {
    for file in files(from) {
        let target = to.join(file.strip_prefix(from).unwrap());
        if let Some(content) = fs::read(&file).ok().filter(|_| !target.exists()) {
            fs::create_dir_all(target.parent().unwrap()).unwrap();
            fs::write(target, content).unwrap();
        }
    }
}

impl Person {
    async fn arrive(seed: u64) -> Self {
        let bucket = Bucket::create();
        let site = Site::stopped(BROKERS);
        site.configure(&format!("\narchive: {{url: '{}', interval: 1s}}\n", bucket.url()));

        let mut dice = fastrand::Rng::with_seed(seed);
        let mut untouched = Vec::from_iter(0..BROKERS);
        dice.shuffle(&mut untouched);
        let mut person =
            Self { site, bucket, dice, untouched, read_only: None, may_have_cold_records: false };
        (0..BROKERS).for_each(|at| person.start(at));
        person.await_health().await;
        person
    }

    fn start(&mut self, at: usize) {
        let mut setup = format!("export {SMALL_OBJECTS}=1");
        if self.read_only == Some(at) {
            setup +=
                &format!("\nset -- {IN_READ_ONLY} '{}' \"$@\"", self.site.volume(at).display());
        }
        self.site.spawn(at, &setup);
    }

    /// Kills brokers, changes files, and starts them again.
    fn restart(&mut self, brokers: &[usize], change: impl FnOnce(&Site)) {
        brokers.iter().for_each(|at| self.site.kill(*at));
        change(&self.site);
        brokers.iter().for_each(|at| self.start(*at));
    }

    fn swap(&mut self, one: usize, other: usize) {
        self.restart(&[one, other], |site| {
            let paths = [site.volume(one), site.file("swapped"), site.volume(other)];
            for (from, to) in [(0, 1), (2, 0), (1, 2)] {
                fs::rename(&paths[from], &paths[to]).unwrap();
            }
        });
    }

    async fn make(&mut self, mistake: Mistake) -> Undo {
        let broker = *self.untouched.last().unwrap();
        match mistake {
            Mistake::EmptyVolume => {
                self.untouched.pop();
                let aside = self.site.file(&format!("unmounted-{broker}"));
                self.restart(&[broker], |site| fs::rename(site.volume(broker), aside).unwrap());
                Undo::Volume(broker)
            }
            Mistake::SwappedVolumes => {
                let [one, other] = [(); 2].map(|()| self.untouched.pop().unwrap());
                self.swap(one, other);
                Undo::Swap(one, other)
            }
            Mistake::OldVolume => {
                self.untouched.pop();
                self.mount_old_volume(broker).await
            }
            Mistake::ReadOnlyVolume => {
                self.read_only = self.untouched.pop();
                self.restart(&[broker], |_| {});
                Undo::Mount(broker)
            }
            Mistake::MissingFile | Mistake::ShortFile => {
                self.untouched.pop();
                self.damage_file(broker, mistake == Mistake::MissingFile)
            }
            Mistake::ShortLocalRetention => {
                let change = alter_topic(&self.site.client, "t", |spec| {
                    spec.local_retention_ms = Some(1_000);
                });
                // The other mistake may have stopped the cluster.
                let _ = tokio::time::timeout(UNNOTICED / 2, change).await;
                self.may_have_cold_records = true;
                Undo::Nothing
            }
            Mistake::EmptiedBucket => self.replace_objects(&self.site.file("nothing")),
            Mistake::OlderBucket => self.replace_objects(&self.site.file("older")),
            Mistake::UnreachableBucket => {
                self.bucket.disconnect();
                Undo::Connection
            }
        }
    }

    async fn mount_old_volume(&mut self, broker: usize) -> Undo {
        let old = self.site.file("old-volume");
        self.restart(&[broker], |site| copy_missing(&site.volume(broker), &old));
        tokio::time::sleep(UNNOTICED / 2).await;

        self.restart(&[broker], |site| {
            fs::rename(site.volume(broker), site.file(&format!("unmounted-{broker}"))).unwrap();
            fs::rename(old, site.volume(broker)).unwrap();
        });
        Undo::Volume(broker)
    }

    fn damage_file(&mut self, broker: usize, is_missing: bool) -> Undo {
        self.site.kill(broker);
        let mut all = files(&self.site.volume(broker));
        all.retain(|path| !path.ends_with("reserve"));
        let path = self.dice.choice(all).unwrap();
        let content = fs::read(&path).unwrap();

        let left = (!is_missing).then(|| self.dice.usize(0..2) * content.len() / 2);
        println!("{} keeps {left:?} of {} bytes", path.display(), content.len());
        match left {
            Some(bytes) => fs::write(&path, &content[..bytes]).unwrap(),
            None => fs::remove_file(&path).unwrap(),
        }
        self.start(broker);
        Undo::File { broker, path, content, left: left.map(|bytes| bytes as u64) }
    }

    /// Nobody puts objects back whose records were all on the disks.
    fn replace_objects(&mut self, source: &Path) -> Undo {
        let next = self.site.file("next-objects");
        fs::create_dir(&next).unwrap();
        copy_missing(source, &next);

        let aside = self.site.file(&format!("objects-{}", self.dice.u64(..)));
        fs::rename(self.bucket.objects(), &aside).unwrap();
        fs::rename(next, self.bucket.objects()).unwrap();
        if self.may_have_cold_records { Undo::Objects(aside) } else { Undo::Nothing }
    }

    async fn is_ready(&self, broker: usize) -> bool {
        is_ready(self.site.machines[broker].at.metrics).await
    }

    /// A broker that serves again has been repaired or rebuilt, and keeps what it has.
    async fn undo(&mut self, undo: Undo) {
        match undo {
            Undo::Volume(broker) | Undo::File { broker, .. } if self.is_ready(broker).await => {}
            Undo::Volume(broker) => self.restart(&[broker], |site| {
                fs::remove_dir_all(site.volume(broker)).unwrap();
                fs::rename(site.file(&format!("unmounted-{broker}")), site.volume(broker)).unwrap();
            }),
            Undo::File { broker, path, content, left } => self.restart(&[broker], |_| {
                if path.metadata().ok().map(|file| file.len()) == left {
                    fs::write(path, content).unwrap();
                }
            }),
            Undo::Swap(one, other) => self.swap(one, other),
            Undo::Mount(broker) => {
                self.read_only = None;
                self.restart(&[broker], |_| {});
            }
            Undo::Objects(aside) => copy_missing(&aside, &self.bucket.objects()),
            Undo::Connection => self.bucket.connect(),
            Undo::Nothing => {}
        }
    }

    fn could_restore(&self) -> bool {
        self.site.run(&format!("archive verify {}", self.bucket.url())).0 == 0
    }

    async fn publish(&self) -> Result<(), weir_client::Error> {
        let producer = Producer::open(&self.site.client, "probe", Default::default()).await?;
        producer.send(Record::default()).await?.await.map(drop)
    }

    /// Compares the findings with what a client gets, and with what the archive could restore.
    async fn check_truth(&self) -> Result<(), String> {
        let publishes = tokio::time::timeout(UNNOTICED / 2, self.publish())
            .await
            .is_ok_and(|sent| sent.is_ok());
        let mut has_all_brokers = true;
        for broker in 0..BROKERS {
            has_all_brokers &= self.is_ready(broker).await;
        }

        let (code, output, errors) = self.site.run("cluster health -o json");
        let report: Value = serde_json::from_str(&output).unwrap_or_default();
        let findings = || report["findings"].as_array().into_iter().flatten();
        let is_critical = report.is_null() || findings().any(|at| at["severity"] == "critical");

        let fault = if is_critical == publishes {
            "the severity does not fit what publishers get"
        } else if code == 0 && !has_all_brokers {
            "a broker is missing"
        } else if findings().count() == 0 && code == 0 && !self.could_restore() {
            "the archive cannot restore"
        } else {
            return Ok(());
        };
        Err(format!("{fault}: {output}{errors}"))
    }

    async fn await_health(&self) {
        eventually("the cluster is healthy", async || {
            let (code, output, _) = self.site.run("cluster health");
            if code == 0 { Ok(()) } else { Err(output) }
        })
        .await;
    }
}

async fn run(seed: u64) {
    let mut person = Person::arrive(seed).await;
    let client = person.site.client.clone();
    person.site.create_topic("t").await;
    person.site.create_topic("probe").await;
    let mut published = publish_numbers(&client, "t", 0, 0..30).await;
    points_continue(&client, 3).await;
    copy_missing(&person.bucket.objects(), &person.site.file("older"));
    published.extend(publish_numbers(&client, "t", 0, 30..60).await);
    points_continue(&client, 3).await;

    let mut mistakes = person.dice.choose_multiple(MISTAKES, 2);
    person.dice.shuffle(&mut mistakes);
    mistakes.truncate(if person.dice.u8(..4) == 0 { 1 } else { 2 });
    println!("seed {seed}: {mistakes:?}");
    let mut undos = Vec::new();
    for mistake in mistakes {
        undos.push(person.make(mistake).await);
    }

    tokio::time::sleep(UNNOTICED / 3).await;
    let killed = person.dice.usize(0..BROKERS);
    person.restart(&[killed], |_| {});
    tokio::time::sleep(UNNOTICED).await;
    eventually("Weir tells the truth", async || person.check_truth().await).await;

    for undo in undos.into_iter().rev() {
        person.undo(undo).await;
    }
    person.await_health().await;
    assert_eq!(read_numbers(&client, "t", 1).await, published, "seed {seed}");
    eventually("the archive can restore", async || person.could_restore()).await;
}

/// `MISTAKES` gives the seeds, such as `0..40`.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: make mistakes"]
async fn no_mistake_with_files_loses_a_record_or_is_reported_as_health() {
    let seeds = std::env::var("MISTAKES").unwrap_or_else(|_| "0..2".to_owned());
    let bounds =
        seeds.split_once("..").and_then(|(from, to)| from.parse().ok().zip(to.parse().ok()));
    let (first, end): (u64, u64) =
        bounds.filter(|(from, to)| from < to).expect("MISTAKES is a range such as 0..40");
    for seed in first..end {
        run(seed).await;
    }
}
