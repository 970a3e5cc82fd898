//! Brokers beside a plain file on the same disk. The speed of a disk varies from minute to minute,
//! so each ratio divides figures of one turn.

use crate::costs::{self, Publishing, SETTLING};
use crate::load::{Load, flush_disk};
use crate::native::{self, PACED_RATE};
use crate::table::{Figures, Table, in_turns};
use crate::weir::{Weir, largest, number};
use std::io::Write as _;
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};
use tempfile::NamedTempFile;
use weir_harness::{Builder, Process};

/// Bytes that the plain file takes between two syncs.
const PIECE_BYTES: usize = 1 << 20;
/// Records of 1 KiB that exceed the retention of the paced topic, so that even a short run deletes.
const FILLING_RECORDS: u64 = 300_000;
const REPLICAS: u32 = 3;

pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    let builds = load.builds();
    let mut turns: usize = 0;
    in_turns(load.rounds, builds, |at| {
        let round = turns / builds.len();
        turns += 1;
        let of_build = |count| load.brokers_of(at, count);
        let mut out = Figures::default();
        throughput(load, of_build(1), round.is_multiple_of(2), &mut out)?;
        latency(load, of_build(REPLICAS), &mut out)?;
        Ok(out)
    })
}

fn throughput(
    load: &Load,
    broker: Builder,
    is_file_first: bool,
    out: &mut Figures,
) -> anyhow::Result<()> {
    let (_, bytes, records) = load.sizes()[1];
    let plain_file = || {
        flush_disk();
        megabytes_per_second(PIECE_BYTES, (bytes * records as usize).div_ceil(PIECE_BYTES))
    };
    let earlier = is_file_first.then(plain_file);
    let publishing = Publishing { partitions: 6, replicas: 1, bytes, records };
    let (weir, cost) = publishing.on_new(broker)?;
    let peak_mib = largest(weir.processes(), Process::peak_mib);
    drop(weir);
    let of_file = earlier.unwrap_or_else(plain_file)?;
    let of_broker = cost.rate * bytes as f64 / 1e6;
    out.put("write to a plain file with a sync per MiB, MB/s", of_file);
    out.put("publish 1 KiB to one broker, MB/s", of_broker);
    out.put("ratio of broker throughput to file throughput", of_broker / of_file);
    out.put("bytes written per published byte", cost.disk_bytes / bytes as f64);
    out.put(costs::SERVERS_US, cost.cpu_us);
    out.put(native::PEAK_MEMORY, peak_mib);
    Ok(())
}

fn latency(load: &Load, brokers: Builder, out: &mut Figures) -> anyhow::Result<()> {
    flush_disk();
    let weir = Weir::start(brokers, &native::paced_topic())?;
    weir.produce(native::PACED, 1_024, FILLING_RECORDS, "")?;
    weir.until_whole()?;
    sleep(SETTLING);
    flush_disk();
    let of_sync = p99_us(synced_appends(4 << 10, 1_000)?);
    let of_record = number(&native::paced(&weir, load)?, "/latency_us/p99")?;
    drop(weir);
    let of_files = p99_us(paced_files(native::paced_records(load))?);
    out.put("sync latency of the idle disk, p99 µs", of_sync);
    out.put("write latency of three plain files at 10,000 × 1 KiB/s, p99 µs", of_files);
    out.put("publish latency of three brokers at 10,000 × 1 KiB/s, p99 µs", of_record);
    out.put("ratio of broker p99 to idle sync p99", of_record / of_sync);
    out.put("ratio of broker p99 to file p99", of_record / of_files);
    Ok(())
}

fn p99_us(mut seconds: Vec<f64>) -> f64 {
    seconds.sort_by(f64::total_cmp);
    seconds[seconds.len() * 99 / 100 - 1] * 1e6
}

/// Fills a file for each replica as the topic is filled, and runs [`paced_file`] on all at once.
fn paced_files(records: u64) -> anyhow::Result<Vec<f64>> {
    let mut files = Vec::new();
    for _ in 0..REPLICAS {
        let mut file = NamedTempFile::new()?;
        append_synced(&mut file, PIECE_BYTES, FILLING_RECORDS as usize * 1_024 / PIECE_BYTES)?;
        files.push(file);
    }
    sleep(SETTLING);
    flush_disk();
    let start = |file| spawn(move || paced_file(file, records));
    let writers = Vec::from_iter(files.into_iter().map(start));
    let mut seconds = Vec::new();
    for writer in writers {
        seconds.extend(writer.join().map_err(|_| anyhow::anyhow!("a writer has panicked"))??);
    }
    Ok(seconds)
}

/// Appends all records that are due, syncs them, and repeats that. Returns the seconds for which
/// each record has waited.
fn paced_file(mut file: NamedTempFile, records: u64) -> std::io::Result<Vec<f64>> {
    let begun = Instant::now();
    let due = |record: u64| begun + Duration::from_secs_f64(record as f64 / PACED_RATE as f64);
    let mut seconds = Vec::new();
    let mut first = 0;
    while first < records {
        sleep(due(first).saturating_duration_since(Instant::now()));
        let now = Instant::now();
        let end = (first + 1..records).find(|record| due(*record) > now).unwrap_or(records);
        file.write_all(&vec![b'x'; 1_024 * (end - first) as usize])?;
        file.as_file().sync_data()?;
        seconds.extend((first..end).map(|record| due(record).elapsed().as_secs_f64()));
        first = end;
    }
    Ok(seconds)
}

/// Appends `count` pieces to a new file and syncs each. Returns the seconds of each.
pub(crate) fn synced_appends(bytes: usize, count: usize) -> std::io::Result<Vec<f64>> {
    append_synced(&mut NamedTempFile::new()?, bytes, count)
}

fn append_synced(
    file: &mut NamedTempFile,
    bytes: usize,
    count: usize,
) -> std::io::Result<Vec<f64>> {
    let piece = vec![b'x'; bytes];
    let append = |_| {
        let begun = Instant::now();
        file.write_all(&piece)?;
        file.as_file().sync_data().map(|()| begun.elapsed().as_secs_f64())
    };
    (0..count).map(append).collect()
}

/// Returns the rate of [`synced_appends`].
pub(crate) fn megabytes_per_second(bytes: usize, count: usize) -> std::io::Result<f64> {
    let seconds: f64 = synced_appends(bytes, count)?.iter().sum();
    Ok((bytes * count) as f64 / 1e6 / seconds)
}
