//! The format of segments, and the cache and read-ahead of the cold reader.

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use weir_archive::format::{SegmentWriter, segment_key, segment_of};
use weir_archive::{Archive, ArchiveError, ColdLog, ColdReader, Objects};
use weir_core::archive::segments::{Segment, SegmentName};
use weir_core::archive::uploads::ArchivedBatch;
use weir_core::batch::synthetic;
use weir_core::ids::RaftGroupId;
use weir_core::replica::tail::LogBatch;

const GROUP: RaftGroupId = RaftGroupId(7);
/// Offsets of a block. Each batch has two.
const BLOCK: u64 = 8;

/// Answers at once.
#[derive(Default)]
struct Folder {
    objects: Mutex<BTreeMap<String, Bytes>>,
    requests: Mutex<usize>,
}

impl Objects for Folder {
    fn create<'a>(&'a self, key: &'a str, _: Vec<Bytes>) -> BoxFuture<'a, Result<bool, String>> {
        panic!("a reader creates {key}")
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'a, Result<Option<Bytes>, String>> {
        *self.requests.lock() += 1;
        let Range { start, end } = range.expect("a segment is read in parts");
        let part = |object: &Bytes| {
            object.slice((start as usize).min(object.len())..(end as usize).min(object.len()))
        };
        ready(Ok(self.objects.lock().get(key).map(part))).boxed()
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>, String>> {
        panic!("a reader lists {folder}")
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), String>> {
        panic!("a reader deletes {key}")
    }
}

/// A batch's append time is ten times its offset.
fn batches(offsets: Range<u64>) -> Vec<ArchivedBatch> {
    let batch = |base_offset: u64| ArchivedBatch {
        batch: LogBatch {
            base_offset,
            count: 2,
            term: 3,
            append_time_ms: 10 * base_offset,
            data: synthetic(2, None, &base_offset.to_be_bytes()).into(),
        },
        is_aborted: base_offset.is_multiple_of(3),
    };
    offsets.step_by(2).map(batch).collect()
}

struct Fixture {
    folder: Arc<Folder>,
    archive: Archive,
    reader: ColdReader,
    spawned: Arc<Mutex<Vec<BoxFuture<'static, ()>>>>,
}

impl Fixture {
    fn new(cache_bytes: u64) -> Self {
        let folder = Arc::new(Folder::default());
        let spawned = Arc::new(Mutex::new(Vec::new()));
        let tasks = spawned.clone();
        let reader = ColdReader::new(cache_bytes, Arc::new(move |task| tasks.lock().push(task)));
        Self { archive: Archive::new(folder.clone()), folder, reader, spawned }
    }

    fn writer(&self) -> SegmentWriter {
        let counter = self.folder.objects.lock().len() as u64;
        SegmentWriter::new(GROUP, SegmentName { counter, ..Default::default() })
    }

    fn store(&self, writer: SegmentWriter) -> Segment {
        let (object, segment) = writer.finish().unwrap();
        self.folder.objects.lock().insert(object.key, object.parts.concat().into());
        segment
    }

    fn segment(&self, blocks: Range<u64>) -> Segment {
        let mut writer = self.writer();
        blocks.for_each(|block| writer.add_block(batches(block * BLOCK..(block + 1) * BLOCK)));
        self.store(writer)
    }

    fn index(&self, segments: &[Segment]) -> Segment {
        self.store(self.writer().with_segments(segments.to_vec()))
    }

    fn log<'a>(&'a self, segments: &'a [Segment], from: u64) -> ColdLog<'a> {
        ColdLog { archive: &self.archive, group: GROUP, segments, from }
    }

    /// Returns the batches, and the requests for which the reader has waited. Then reads ahead.
    fn read(
        &self,
        segments: &[Segment],
        from: u64,
        bytes_max: usize,
    ) -> Result<(Vec<ArchivedBatch>, usize), ArchiveError> {
        let before = self.requests();
        let read = at_once(self.reader.read(self.log(segments, from), bytes_max));
        let awaited = self.requests() - before;

        let next_task = || self.spawned.lock().pop();
        while let Some(task) = next_task() {
            at_once(task);
        }
        Ok((read?, awaited))
    }

    fn requests(&self) -> usize {
        *self.folder.requests.lock()
    }
}

fn at_once<T>(work: impl Future<Output = T>) -> T {
    work.now_or_never().unwrap()
}

#[test]
fn a_segment_is_read_back_and_its_descriptor_describes_it() {
    let fixture = Fixture::new(0);
    let segment = fixture.segment(1..4);

    assert_eq!(at_once(fixture.archive.batches(GROUP, &segment)), Ok(batches(8..32)));
    let extent = segment.extent;
    assert_eq!((extent.start, extent.end, extent.last_term), (8, 32, 3));
    assert_eq!((extent.first_time_ms, extent.last_time_ms), (80, 300));
    assert_eq!(segment_of(&segment_key(GROUP, segment.name)), Some((GROUP, segment.name)));
    assert!(fixture.writer().finish().is_none());
}

#[test]
fn every_changed_byte_of_a_frame_and_every_shorter_length_is_damage() {
    let fixture = Fixture::new(0);
    let segment = fixture.segment(0..2);
    let key = segment_key(GROUP, segment.name);
    let object = fixture.folder.objects.lock()[&key].clone();
    let first_frame = (segment.footer_position - segment.extent.bytes) as usize;

    for position in first_frame..object.len() {
        let mut changed = object.to_vec();
        changed[position] ^= 1 << (position % 8);

        for damaged in [changed.into(), object.slice(..position)] {
            fixture.folder.objects.lock().insert(key.clone(), damaged);
            let error = at_once(fixture.archive.batches(GROUP, &segment)).unwrap_err();
            assert!(error.is_damage() && error.to_string().contains("offsets"), "{error}");
        }
    }
}

#[test]
fn every_offset_and_time_is_found_below_nested_indexes_with_any_cache() {
    for cache_bytes in [0, 1_500, 1 << 20] {
        let fixture = Fixture::new(cache_bytes);
        let [a, b, c, d] = [0..2, 2..3, 3..5, 5..6].map(|blocks| fixture.segment(blocks));
        let listed = [fixture.index(&[fixture.index(&[a, b]), fixture.index(&[c])]), d];

        for from in 0..6 * BLOCK {
            let rest_of_block = batches(from / 2 * 2..(from / BLOCK + 1) * BLOCK);
            assert_eq!(fixture.read(&listed, from, usize::MAX).unwrap().0, rest_of_block);
            assert_eq!(fixture.read(&listed, from, 1).unwrap().0, rest_of_block[..1]);

            let found = at_once(fixture.reader.offset_at(fixture.log(&listed, 3), 10 * from));
            let expected = from.next_multiple_of(2).max(3);
            assert_eq!(found, Ok(Some(expected).filter(|offset| *offset < 6 * BLOCK)));
        }
    }
}

#[test]
fn an_offset_that_no_segment_has_is_an_error() {
    let fixture = Fixture::new(1 << 20);
    let listed = [fixture.segment(1..2)];
    for from in [BLOCK - 1, 2 * BLOCK] {
        assert!(fixture.read(&listed, from, usize::MAX).is_err(), "{from}");
    }
}

#[test]
fn a_missing_segment_is_not_skipped_and_is_read_once_it_is_back() {
    let fixture = Fixture::new(1 << 20);
    let listed = [fixture.segment(0..1), fixture.segment(1..2)];
    let (key, object) = fixture.folder.objects.lock().pop_first().unwrap();
    assert!(fixture.read(&listed, 0, usize::MAX).unwrap_err().is_damage());

    fixture.folder.objects.lock().insert(key, object);
    assert_eq!(fixture.read(&listed, 0, usize::MAX).unwrap().0, batches(0..BLOCK));
}

#[test]
fn a_sequential_reader_waits_only_for_its_first_block_and_requests_each_once() {
    let fixture = Fixture::new(8_000);
    let listed = [0..12, 12..24, 24..36].map(|blocks| fixture.segment(blocks));

    let awaited = (0..36).map(|block| fixture.read(&listed, block * BLOCK, usize::MAX).unwrap().1);
    assert_eq!(awaited.sum::<usize>(), 2, "a footer and a block");
    assert_eq!(fixture.requests(), 3 + 36);
}

#[test]
fn a_reader_of_one_batch_is_not_served_ahead_and_shares_its_block() {
    let fixture = Fixture::new(1 << 20);
    let listed = [fixture.segment(0..4)];
    for from in 0..BLOCK {
        fixture.read(&listed, from, 1).unwrap();
    }
    assert_eq!(fixture.requests(), 2);
}

#[test]
fn the_cache_keeps_no_more_than_its_size() {
    let fixture = Fixture::new(4_000);
    let listed = [fixture.segment(0..20)];
    let block_bytes = listed[0].extent.bytes / 20;
    let awaited = |block| fixture.read(&listed, block * BLOCK, 1).unwrap().1;
    (0..20).for_each(|block| _ = awaited(block));

    let kept = (0..20).rev().take_while(|block| awaited(*block) == 0).count() as u64;
    assert!((1..=4_000 / block_bytes).contains(&kept), "{kept}");
}
