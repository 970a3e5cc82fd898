//! Load, faults and checks for a given time: `make soak MINUTES=60`. Each round publishes to a new
//! topic and reads it through a subscription, while brokers are killed, suspended or lose their
//! data. Then all records are checked, and the topic is deleted. After every fifth round, all
//! brokers lose power at once. Another topic receives records all the time, and its retention keeps
//! it small. At the end, the memory, open files and disk usage of each broker are drawn. They must
//! not have grown.

mod queues;

use crate::cluster;
use crate::cluster::power::Power;
use crate::cluster::writer::{Writer, check};
use crate::cluster::{in_sync, launch, spec, subscribe};
use fastrand::Rng;
use plotters::prelude::*;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use weir_client::subscriber::{self, Subscriber};
use weir_client::{Client, proto as v1};
use weir_harness::stats::median;
use weir_harness::{Cluster, Process, Signal, disk_bytes, eventually, setting};

const NAMES: [&str; 3] = ["weir-0", "weir-1", "weir-2"];
/// Retention of the topic `standing`, in bytes per partition.
const KEPT: u64 = 32 << 20;

/// Resources of a broker at one time; zeros while it is down.
#[derive(Clone, Copy, Default)]
struct Sample {
    seconds: f64,
    rss_mib: f64,
    files: f64,
    disk_mib: f64,
}

type Curve = (&'static str, fn(&Sample) -> f64);

/// Curves that are drawn and checked for growth.
const CURVES: [Curve; 3] = [
    ("memory (RSS), MiB", |s| s.rss_mib),
    ("open files", |s| s.files),
    ("disk, MiB", |s| s.disk_mib),
];

fn sample(folder: &Path, seconds: f64) -> Sample {
    let Some(broker) = Process::with_argument(folder) else {
        return Sample { seconds, ..Default::default() };
    };
    Sample {
        seconds,
        rss_mib: broker.resident_mib(),
        files: broker.open_files() as f64,
        disk_mib: disk_bytes(folder) as f64 / f64::from(1 << 20),
    }
}

/// Measurements of a run. Samples are taken twice a second while the cluster runs.
#[derive(Default)]
struct Watch {
    samples: [Vec<Sample>; 3],
    /// time of each fault in seconds, and its description
    faults: Vec<(f64, String)>,
}

/// Injects a random fault and returns its description.
async fn fault(cluster: &Cluster, client: &Client, topic: &str, draw: &mut Rng) -> String {
    let name = NAMES[draw.usize(..3)];
    let alive = |name: &str| cluster.process(name).is_some();
    if !NAMES.iter().all(|n| alive(n)) {
        return "none: one is down already".into();
    }
    match draw.usize(..10) {
        0..=4 => {
            cluster.kill(name);
            format!("kill {name}")
        }
        5 | 6 => {
            cluster.signal(name, Signal::STOP);
            tokio::time::sleep(Duration::from_secs(3)).await;
            cluster.signal(name, Signal::CONT);
            format!("stop {name} for 3 s")
        }
        7 => {
            cluster.signal(name, Signal::TERM);
            format!("end {name}")
        }
        8 => {
            NAMES.iter().for_each(|n| cluster.kill(n));
            "kill all".into()
        }
        _ => {
            // a broker may lose its data only while the other two have all of it
            in_sync(client, topic, 3).await;
            in_sync(client, "standing", 3).await;
            cluster.kill(name);
            let folder = cluster.data.path().join(name);
            while folder.exists() {
                let _ = std::fs::remove_dir_all(&folder);
            }
            eventually("its replicas are elsewhere", async || {
                client.refresh().await.is_ok_and(|seen| seen.metadata.brokers.len() == 3)
            })
            .await;
            in_sync(client, topic, 3).await;
            in_sync(client, "standing", 3).await;
            format!("{name} loses its volume")
        }
    }
}

/// Reads a subscription until `stop` is set, and counts the messages.
async fn consume(
    client: Client,
    subscription: String,
    stop: Arc<AtomicBool>,
    count: Arc<AtomicU64>,
) {
    let mut subscriber =
        Subscriber::open(&client, &subscription, subscriber::Options::default()).await.unwrap();
    while !stop.load(Ordering::Relaxed) {
        match tokio::time::timeout(Duration::from_millis(500), subscriber.next()).await {
            Ok(Some(Ok(delivered))) => {
                count.fetch_add(1, Ordering::Relaxed);
                delivered.ack();
            }
            Ok(Some(Err(error))) => println!("subscription: {error}"),
            Ok(None) => break,
            Err(_) => {}
        }
    }
    subscriber.close().await;
}

/// Runs one round with a new topic, faults and checks. Returns the numbers of acknowledged records
/// and of messages that the subscription delivered.
async fn round(
    cluster: &Cluster,
    client: &Client,
    number: u32,
    draw: &mut Rng,
    watch: &Mutex<Watch>,
    begun: Instant,
) -> (usize, u64) {
    let topic = format!("round-{number}");
    cluster::make_topic_of(
        client,
        &topic,
        v1::TopicSpec { partitions: 6, replicas: 3, ..Default::default() },
    )
    .await;
    let wanted = spec(&topic, v1::SubscriptionMode::KeyShared);
    eventually("it is subscribed", async || subscribe(client, &topic, wanted.clone()).await).await;
    let (stop, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let reader = tokio::spawn(consume(client.clone(), topic.clone(), stop.clone(), count.clone()));
    let writer = Writer::start_paced(client, &topic, Duration::from_millis(60)).await;
    let end = Instant::now() + Duration::from_secs(50);
    let ledgers = tokio::spawn(queues::Ledgers::write(cluster.addresses("amqp"), number, end));
    while Instant::now() < end {
        tokio::time::sleep(Duration::from_secs(4)).await;
        let at = begun.elapsed().as_secs_f64();
        let what = fault(cluster, client, &topic, draw).await;
        watch.lock().unwrap().faults.push((at, what));
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    let (seen, _) = writer.finish().await;
    in_sync(client, &topic, 3).await;
    check(client, &topic, 6, &seen).await;
    eventually("the subscription has read everything", async || {
        let status =
            client.describe(std::slice::from_ref(&topic)).await.map_err(|e| e.to_string())?;
        let left: u64 = status.iter().flat_map(|p| &p.subscriptions).map(|s| s.backlog).sum();
        if left == 0 && status.len() == 6 {
            Ok(())
        } else {
            Err(format!("{left} of {} partitions", status.len()))
        }
    })
    .await;
    stop.store(true, Ordering::Relaxed);
    reader.await.unwrap();
    ledgers.await.unwrap().check(client).await;
    cluster::delete_subscription(client, &topic).await;
    cluster::delete_topic(client, &topic).await;
    (seen.acknowledged(), count.load(Ordering::Relaxed))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs for MINUTES: make soak"]
async fn soak() {
    let minutes: f64 = setting("MINUTES", 10.0);
    let seed = setting("SEED", 1);
    let power = Power::new();
    let mut down = power.preload(Cluster::builder().brokers(3).arg("--amqp=0"));
    let folder = down.data.path().to_owned();
    let begun = Instant::now();
    let watch = Arc::new(Mutex::new(Watch::default()));
    let (mut draw, mut rounds, mut acknowledged, mut delivered, mut cuts) =
        (Rng::with_seed(seed), 0, 0, 0, 0);
    while begun.elapsed().as_secs_f64() < minutes * 60.0 {
        let (cluster, client) = launch(down);
        let spec = v1::TopicSpec {
            partitions: 3,
            replicas: 3,
            retention_bytes: Some(KEPT),
            ..Default::default()
        };
        cluster::make_topic_of(&client, "standing", spec).await;
        let standing = Writer::start_paced(&client, "standing", Duration::from_millis(60)).await;
        let stop = Arc::new(AtomicBool::new(false));
        let sampling = {
            let (watch, folder, stop) = (watch.clone(), folder.clone(), stop.clone());
            std::thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let at = begun.elapsed().as_secs_f64();
                    let seen = NAMES.map(|name| sample(&folder.join(name), at));
                    let mut watch = watch.lock().unwrap();
                    watch.samples.iter_mut().zip(seen).for_each(|(all, one)| all.push(one));
                    drop(watch);
                    std::thread::sleep(Duration::from_millis(500));
                }
            })
        };
        // all brokers lose power at once after these rounds
        for _ in 0..5 {
            let (written, read) = round(&cluster, &client, rounds, &mut draw, &watch, begun).await;
            rounds += 1;
            acknowledged += written;
            delivered += read;
            println!(
                "{:.1} of {minutes} min: {rounds} rounds, {acknowledged} acknowledged, \
                 {delivered} delivered, {} faults, {cuts} power cuts",
                begun.elapsed().as_secs_f64() / 60.0,
                watch.lock().unwrap().faults.len()
            );
            if begun.elapsed().as_secs_f64() > minutes * 60.0 {
                break;
            }
        }
        stop.store(true, Ordering::Relaxed);
        sampling.join().unwrap();
        standing.abandon().await;
        down = cluster.kill_all();
        power.cut(&folder);
        cuts += 1;
        watch.lock().unwrap().faults.push((begun.elapsed().as_secs_f64(), "all lose power".into()));
    }
    let out = setting("OUT", PathBuf::from("soak"));
    std::fs::create_dir_all(&out).unwrap();
    let watch = watch.lock().unwrap();
    draw_picture(&watch, &out.join("soak.svg"));
    write_samples(&watch, &out.join("soak.csv"));
    let mut kinds: std::collections::BTreeMap<String, u32> = Default::default();
    for (_, what) in &watch.faults {
        *kinds
            .entry(NAMES.iter().fold(what.clone(), |text, name| text.replace(name, "a broker")))
            .or_default() += 1;
    }
    println!(
        "{minutes} minutes, seed {seed}: {rounds} rounds, \
         {acknowledged} acknowledged in their topics, none lost; {delivered} delivered"
    );
    kinds.iter().for_each(|(what, count)| println!("{count} × {what}"));
    println!("pictures: {}", out.display());
    for (what, value) in CURVES {
        for (name, samples) in NAMES.iter().zip(&watch.samples) {
            let values: Vec<f64> = samples.iter().map(value).filter(|v| *v > 0.0).collect();
            let halves: [&[f64]; 2] = values.split_at(values.len() / 2).into();
            let [first, last] = halves.map(|half| median(half.iter().copied()).unwrap());
            let most = values.iter().copied().fold(0.0, f64::max);
            println!(
                "{name}: {what}: median of the first half {first:.0}, \
                 of the second {last:.0}, most {most:.0}"
            );
            assert!(last < first * 1.5 + 64.0, "{name}: {what} grows");
        }
    }
}

fn write_samples(watch: &Watch, path: &Path) {
    let mut text = String::from("seconds,broker,rss_mib,open_files,disk_mib\n");
    for (name, samples) in NAMES.iter().zip(&watch.samples) {
        for s in samples {
            writeln!(
                text,
                "{:.1},{name},{:.1},{},{:.1}",
                s.seconds, s.rss_mib, s.files, s.disk_mib
            )
            .unwrap();
        }
    }
    std::fs::write(path, text).unwrap();
}

/// Draws one panel each for memory, open files and disk, with one curve per broker.
fn draw_picture(watch: &Watch, path: &Path) {
    let area = SVGBackend::new(path, (1_000, 900)).into_drawing_area();
    area.fill(&WHITE).unwrap();
    for (panel, (title, value)) in area.split_evenly((3, 1)).into_iter().zip(CURVES) {
        let all = watch.samples.iter().flatten();
        let (minutes, most) =
            all.fold((0.1f64, 1.0f64), |(m, v), s| (m.max(s.seconds / 60.0), v.max(value(s))));
        let mut chart = ChartBuilder::on(&panel)
            .caption(title, ("sans-serif", 18))
            .margin(12)
            .x_label_area_size(28)
            .y_label_area_size(56)
            .build_cartesian_2d(0.0..minutes, 0.0..most * 1.1)
            .unwrap();
        chart.configure_mesh().light_line_style(TRANSPARENT).x_desc("minutes").draw().unwrap();
        for (samples, colour) in watch.samples.iter().zip([&BLUE, &RED, &GREEN]) {
            // one point per ten seconds is enough to show a trend
            let points = samples.iter().step_by(20).map(|s| (s.seconds / 60.0, value(s)));
            chart.draw_series(LineSeries::new(points, colour)).unwrap();
        }
    }
    area.present().unwrap();
}
