//! The table of all pools of a broker, which divides one total among them. Each use that must not
//! wait for another one has its own row. To add one, take its MiB from other rows in both columns.

use super::pool::Pool;
use super::pool::Rule::{self, Calls, External, InOrder, Responses, Shared, Streams};
pub use super::responses::{ANSWER_BYTES_MAX, Answers, Connection, Held, STALLED_AFTER};
use std::sync::Arc;

/// Smallest total, in bytes. Each pool then has its floor.
pub const TOTAL_MIN: usize = 512 << 20;
/// Total of a broker with the default limit of its container, in bytes.
pub const TOTAL_DEFAULT: usize = 2 << 30;
/// Largest total that the pools take whole, in bytes. Further memory serves readers as the page
/// cache, until the pools have only an eighth of the total.
pub const TOTAL_MAX: usize = 4 << 30;
/// The pools of a large broker divide one such part of its total.
const LARGE_SHARE: usize = 8;
/// Total at which all pools stop growing, in bytes.
const LARGE_TOTAL_MAX: usize = 256 << 30;
/// Pools that stop at [`TOTAL_MAX`]. `relayed` must stay below the window of a connection between
/// brokers, and the memtables must fit into the reserve of the disk.
const CAPPED: [&str; 2] = ["relayed", "memtables"];
/// Limit of the batches in flight in one partition, in bytes; a larger batch is in flight alone.
/// The rest of [`weir_core::limits::Limits::uncommitted_bytes_max`] is for control records.
pub(crate) const WINDOW_BYTES: usize = 32 << 20;
/// Size of a response with the largest batch, in bytes.
const RESPONSE_BYTES_MAX: usize = 34 << 20;

/// A row of the table.
#[derive(Debug)]
pub struct Row {
    /// Name of the pool, which is also its label in metrics.
    pub name: &'static str,
    /// What it holds.
    pub about: &'static str,
    /// Its size at [`TOTAL_MIN`].
    pub floor_mib: usize,
    /// Its size at [`TOTAL_DEFAULT`].
    pub default_mib: usize,
    /// How it is divided.
    pub rule: Rule,
    /// Bytes that an item counts as; 1 in a pool of bytes.
    pub item_bytes: usize,
}

impl Row {
    /// Returns its part of a total. That grows evenly from the floor to the default, and in
    /// proportion to the pools' share of the total beyond.
    pub fn bytes(&self, total: usize) -> usize {
        let large_share =
            if CAPPED.contains(&self.name) { 0 } else { total.min(LARGE_TOTAL_MAX) / LARGE_SHARE };
        let mib = total.min(TOTAL_MAX).max(large_share) >> 20;
        if total >= TOTAL_DEFAULT {
            return (self.default_mib << 20) * mib / (TOTAL_DEFAULT >> 20);
        }
        let growth = (self.default_mib - self.floor_mib) << 20;
        let beyond_mib = mib.saturating_sub(TOTAL_MIN >> 20);
        (self.floor_mib << 20) + growth * beyond_mib / ((TOTAL_DEFAULT - TOTAL_MIN) >> 20)
    }

    fn pool(&self, total: usize) -> Pool {
        match self.item_bytes {
            1 => Pool::of_bytes(self.bytes(total), self.rule),
            each => Pool::of_items(self.bytes(total) / each, self.rule),
        }
    }
}

macro_rules! pools {
    ($($(#[doc = $about:literal])+
       $name:ident: $floor:literal, $default:literal, $rule:expr $(, $each:literal)?;)+) => {
        /// All rows of the table.
        pub const ROWS: &[Row] = &[$(Row {
            name: stringify!($name),
            about: concat!($($about),+),
            floor_mib: $floor,
            default_mib: $default,
            rule: $rule,
            item_bytes: [$($each,)? 1][0],
        }),+];

        /// The pools of a [`Budget`].
        pub struct Pools {
            $($(#[doc = $about])+ pub $name: Pool,)+
        }

        impl Budget {
            /// Divides a total in bytes, which counts as at least [`TOTAL_MIN`].
            pub fn new(total: usize) -> Self {
                let mut pools = ROWS.iter().map(|row| row.pool(total));
                Self(Arc::new(Pools { $($name: pools.next().expect("it has a row"),)+ }))
            }

            /// Returns each pool with its row.
            pub fn rows(&self) -> impl Iterator<Item = (&'static Row, &Pool)> {
                ROWS.iter().zip([$(&self.0.$name),+])
            }
        }
    };
}

// name: MiB at the smallest total, MiB at the default total, rule[, bytes of an item]
pools! {
    /// Requests of clients' calls, from their first bytes until they are handled.
    client_calls: 20, 96, Calls;
    /// Requests of clients' streams, and Kafka's requests.
    client_streams: 24, 96, Streams;
    /// Requests at the admin port, so that clients cannot keep the operator from revoking them.
    admin_calls: 6, 12, Calls;
    /// Clients' requests that another broker forwards. Its own clients may wait for this broker.
    forwarded_requests: 16, 96, Streams;
    /// Calls of other brokers.
    peer_calls: 8, 32, Calls;
    /// Messages of Raft, which must wait neither for clients nor for the calls that they commit.
    /// By default, the largest one fits beside that of a leader which has failed while sending.
    peer_streams: 12, 80, Streams;
    /// Messages that are published here and not yet committed.
    publishes: 32, 128, InOrder;
    /// Messages of clients on their way to another broker, which needs memory for publishes.
    relayed: 12, 96, InOrder;
    /// Batches of other brokers, such as dead letters. Their senders hold memory for publishes.
    forwarded: 8, 32, InOrder;
    /// Scheduled messages that are due, so that publishers do not wait for them.
    scheduled: 8, 32, InOrder;
    /// Large commands of consumers, such as settlements with very many ranges.
    commands: 6, 32, InOrder;
    /// Decompressed records in the checks of published batches.
    checked: 12, 48, InOrder;
    /// Decoded records for subscriptions and readers.
    decoded: 48, 144, InOrder;
    /// Batches that await decoding: those of HTTP and RocketMQ readers, and repetitions in Kafka's
    /// transactions.
    undecoded: 8, 48, Shared("too many batches are queued for decoding; retry");
    /// Messages in responses, until they are written, and batches that subscriptions read ahead.
    responses: 68, 128, Responses(RESPONSE_BYTES_MAX);
    /// Outcomes of publishes and settlements, until they are written.
    outcomes: 12, 32, Responses(ANSWER_BYTES_MAX);
    /// Responses with metadata, which clients need to find the leaders of partitions.
    metadata: 12, 32, Responses(ANSWER_BYTES_MAX);
    /// Responses about the status of partitions and about services.
    status: 12, 32, Responses(ANSWER_BYTES_MAX);
    /// Partitions at which pulls and streams wait, without the first of each; 2 KiB each.
    waiting_partitions: 30, 48, Shared(
        "open pulls and streams read too many partitions through this broker; retry, open fewer, \
         or use another broker"
    ), 2_048;
    /// Partitions in Kafka's fetch sessions; 600 bytes each. Further clients have no session.
    fetch_sessions: 4, 67, Shared("the broker has no memory for a fetch session"), 600;
    /// Leases that the broker renews for RocketMQ clients; 200 bytes each.
    renewed_leases: 4, 34, Shared("push consumers hold too many messages; acknowledge some and retry"), 200;
    /// Keys in the indexes of latest values; 30 bytes each. Further keys are searched in the log.
    indexed_keys: 4, 60, InOrder, 30;
    /// Segments and journals on their way to the archive.
    uploads: 20, 64, InOrder;
    /// The cache of blocks that are read from the archive.
    cold_reads: 8, 32, External;
    /// Recent entries of all logs.
    tails: 16, 32, External;
    /// Records of memory topics and temporary queues.
    memory_topics: 12, 128, External;
    /// The store's memtables. They use at most 192 MiB of it.
    memtables: 32, 192, External;
    /// The store's cache of blocks.
    block_cache: 6, 64, External;
    /// The program, its connections, the state of its partitions, and what its allocator keeps.
    process: 52, 131, External;
}

/// The memory of a broker. Clones share it.
#[derive(Clone)]
pub struct Budget(Arc<Pools>);

impl Default for Budget {
    fn default() -> Self {
        Self::new(TOTAL_DEFAULT)
    }
}

impl std::ops::Deref for Budget {
    type Target = Pools;

    fn deref(&self) -> &Pools {
        &self.0
    }
}

/// The pools for the requests to one port.
#[derive(Clone, Debug)]
pub struct Requests {
    /// Requests of calls with a single one.
    pub calls: Pool,
    /// Requests of streams.
    pub streams: Pool,
}

impl Budget {
    /// Requests of clients.
    pub fn client_requests(&self) -> Requests {
        Requests { calls: self.client_calls.clone(), streams: self.client_streams.clone() }
    }

    /// Requests at the admin port, which has no streams.
    pub fn admin_requests(&self) -> Requests {
        Requests { calls: self.admin_calls.clone(), streams: self.admin_calls.clone() }
    }

    /// Requests of clients that other brokers forward. This broker's own clients may wait for those
    /// brokers, and Raft must not wait for clients.
    pub fn forwarded_requests(&self) -> Requests {
        Requests {
            calls: self.forwarded_requests.clone(),
            streams: self.forwarded_requests.clone(),
        }
    }

    /// Requests of other brokers.
    pub fn peer_requests(&self) -> Requests {
        Requests { calls: self.peer_calls.clone(), streams: self.peer_streams.clone() }
    }

    /// One connection's share of [`Pools::responses`].
    pub fn answers(&self, connection: Arc<Connection>) -> Answers {
        Answers::new(&self.responses, &connection.messages)
    }

    /// One connection's share of [`Pools::outcomes`].
    pub fn outcomes(&self, connection: Arc<Connection>) -> Answers {
        Answers::new(&self.outcomes, &connection.outcomes)
    }

    /// One connection's share of [`Pools::metadata`].
    pub fn metadata(&self, connection: Arc<Connection>) -> Answers {
        Answers::new(&self.metadata, &connection.metadata)
    }

    /// One connection's share of [`Pools::status`].
    pub fn status(&self, connection: Arc<Connection>) -> Answers {
        Answers::new(&self.status, &connection.status)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::CallerKey;

    #[test]
    fn the_rows_add_up_to_the_total_within_its_bounds() {
        let sum = |total| ROWS.iter().map(|row| row.bytes(total)).sum::<usize>();
        for total in (TOTAL_MIN..=TOTAL_MAX).step_by(1 << 20) {
            assert!((total - ROWS.len()..=total).contains(&sum(total)), "{total}");
        }
        assert_eq!([0, 32 << 30].map(sum), [TOTAL_MIN, TOTAL_MAX]);
    }

    #[test]
    fn the_pools_of_a_large_broker_grow_except_those_with_another_bound() {
        let mib = |total| {
            let budget = Budget::new(total);
            [&budget.tails, &budget.relayed, &budget.memtables].map(|pool| pool.limit() >> 20)
        };
        let [tails, relayed, memtables] = mib(TOTAL_MAX);

        assert_eq!(mib(64 << 30), [2 * tails, relayed, memtables]);
        assert_eq!(mib(usize::MAX), [8 * tails, relayed, memtables]);
    }

    #[test]
    fn the_largest_response_fits_beside_the_batch_that_it_is_made_from() {
        let budget = Budget::new(TOTAL_MIN);
        let take = || budget.answers(Arc::default()).try_take(RESPONSE_BYTES_MAX);
        let (read_ahead, response) = (take(), take());
        assert!(read_ahead.is_some() && response.is_some());
    }

    #[test]
    fn the_largest_request_fits_into_each_pool_at_every_total() {
        for budget in [TOTAL_MIN, 777_777_777, TOTAL_DEFAULT, TOTAL_MAX].map(Budget::new) {
            for (row, pool) in budget.rows().filter(|(row, _)| row.item_bytes == 1) {
                let take = || pool.take_for(CallerKey::Anonymous(None), 64 << 20);
                let first = take().expect(row.name);
                assert!(first.covers(64 << 20));
                assert!(first.amount() == 64 << 20 || take().is_err(), "{} is alone", row.name);
            }
            let largest_topic = 10_000;
            budget.waiting_partitions.take_for(CallerKey::Anonymous(None), largest_topic).unwrap();
        }
    }
}
