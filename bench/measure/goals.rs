//! Performance goals of Weir, with reasons for those that are not reached.

/// Required value of a figure.
pub(crate) enum Bound {
    AtLeast(f64),
    AtMost(f64),
    /// Factor, relative to the same figure of another system.
    Times(f64, &'static str),
}

pub(crate) struct Goal {
    pub(crate) figure: &'static str,
    pub(crate) bound: Bound,
    /// Printed if the goal is not reached: the reason, with its measurements, and attempts.
    pub(crate) note: &'static str,
}

const fn goal(figure: &'static str, bound: Bound, note: &'static str) -> Goal {
    Goal { figure, bound, note }
}

use Bound::{AtLeast, AtMost, Times};

pub(crate) const WRITTEN_TWICE: &str = "each replica writes each record twice: into the \
    write-ahead log and, when a memtable is flushed, into a blob file. On a slow disk this is the \
    limit. RocksDB can write large values to blob files at once (enable_blob_direct_write), but \
    then loses unflushed values in a power loss";
const CORES: &str = "client and broker share two cores. Tried: mimalloc, 4 to 12% slower; \
    jemalloc (kept, because it returns memory), as much slower in one hour and the same processor \
    time in alternating runs in another (medians of six); malloc with huge pages and without \
    returning memory, no significant difference";
const BESIDE: &str = "publisher, reader and broker share two cores, and each gets its share: the \
    reader read 520,000 to 590,000/s meanwhile. A reader that used only the processor time left \
    by publishers would never catch up. Tried: threads of the lowest priority for reading \
    backlogs, 72, 62 and 61%, compared with 66, 64 and 62% without them in the same hour";
const READING: &str = "client and broker share two cores, and each byte is copied or checked \
    about eight times between disk and reader. Data that was written past the page cache is read \
    from the disk, which is an eighth slower. Responses of 1 MiB instead of 4 (kept): records of \
    1 KiB from 920,000 and 1,070,000 to 1,290,000 and 1,220,000/s in one hour. A client with one \
    worker instead of two (kept), in alternating runs: from 660,000, 669,000 and 826,000 to \
    700,000, 731,000 and 907,000/s in another hour. Tried: mimalloc, a fifth slower; jemalloc \
    (kept), a fifth slower in one hour and the same processor time in alternating runs in another \
    (medians of twelve)";
const SYNCS: &str = "three brokers sync one disk at the same time, and six threads wake one \
    another in turn, at 25 to 40 µs each. On this machine, three programs that each sync 4 KiB at \
    the same time wait 290 µs (median) and a single one 190 µs; 16 bytes over TCP to another \
    process and back take 64 µs. Tried: recycled write-ahead logs (a fifth less for a sync), which \
    exclude strict recovery. Sending commits with the next append instead of at once (kept): from \
    607 to 574 µs, in alternating runs";
const WAKES: &str = "threads on other processors are woken in turn, at 25 to 40 µs each on such a \
    machine: a round trip of ZeroMQ between two processes takes about 50 µs. With everything on \
    one processor, a message took 53 µs from publisher to reader. Tried: delaying writes to a \
    connection until all runnable tasks have run, which saves one write of the broker and one \
    wake-up for each message: 67 µs both with and without it (means of nine, in alternating runs). \
    Sending commits with the next append instead of at once (kept): from 309 to 305 µs, in \
    alternating runs";
const FLUSH: &str = "the syncs of three brokers wait for one disk. At the same time, 96 \
    MiB/s for each leader are written to it for the broker that is being rebuilt; for the figure \
    without that see *all brokers whole*. During the pauses both processors are idle, and both \
    other brokers wait in a sync (trace of the scheduler). The missing third vote is not the \
    cause: with that broker stopped and nothing rebuilt, p99 was 4.6 and 4.7 ms, compared with \
    4.8 and 5.3 ms with all brokers whole. With the data of the rebuilt broker in memory it was \
    7.7 to 12.8 ms, compared with 10.4 to 20 ms on the disk. Tried: rebuilding at a third of the \
    speed (8.5 and 9.5 ms, compared with 8.0 and 10.3); old entries in pieces of 256 KiB spread \
    over time instead of some MiB every 50 ms (11.4 to 15.1 ms, compared with 10.4 to 20); \
    memtables of 8 MiB; pieces of 64 KiB. A read budget that grows continuously instead of every \
    50 ms (kept): 8.0 to 12.1 ms, compared with 8.3 to 11.5";
const IN_PROCESS: &str = "calls without a socket are still encoded and decoded as gRPC messages \
    and pass through five tasks, and the write-ahead log is written before the acknowledgement. \
    The profile is flat: no function takes more than 3%. Tried: accepting batches and reading \
    responses in the tasks of the responses, which saves three of six task switches: 13 µs, \
    compared with 12";

pub(crate) const GOALS: &[Goal] = &[
    goal("three 100 B", AtLeast(600_000.0), WRITTEN_TWICE),
    goal("three 100 B", Times(2.0, "Kafka"), WRITTEN_TWICE),
    goal("three 1 KiB", AtLeast(90_000.0), WRITTEN_TWICE),
    goal("three 1 KiB", Times(1.6, "Kafka"), WRITTEN_TWICE),
    goal("one 100 B", AtLeast(2_000_000.0), CORES),
    goal("one 1 KiB", AtLeast(250_000.0), WRITTEN_TWICE),
    goal("read 100 B", AtLeast(4_000_000.0), READING),
    goal("read 1 KiB", AtLeast(1_000_000.0), READING),
    goal("one 1 KiB while another reads, % of alone", AtLeast(80.0), BESIDE),
    goal("latency three p50 µs", AtMost(450.0), SYNCS),
    goal("latency three, memory p50 µs", AtMost(150.0), WAKES),
    goal("to consumer over a Unix socket p50 µs", AtMost(55.0), WAKES),
    goal("to consumer in process p50 µs", AtMost(10.0), IN_PROCESS),
    goal("at 10,000/s p99 µs", AtMost(5_000.0), FLUSH),
    goal("at 10,000/s p99.9 µs", AtMost(20_000.0), FLUSH),
    goal("start with 10 GiB ms", AtMost(1_000.0), ""),
    goal("idle broker MiB", AtMost(40.0), ""),
    goal("10,000 idle partitions MiB", AtMost(300.0), ""),
    goal("10,000 idle partitions, % of a core", AtMost(3.0), ""),
    goal(
        "1,000 busy partitions, % of six",
        AtLeast(80.0),
        "a publisher opens a thousand streams, and a thousand groups become quiescent and active \
         again between two batches; longer runs reach more",
    ),
];
