//! Turns the items of a backup and its increments into requests for the staged logs. It blocks on
//! its input and on its memory budget.

use crate::format::{Batch, Header, Item, LogId, Mark, Position, Topic};
use crate::location::{Input, Location};
use anyhow::{Context as _, bail};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use weir_proto::v1;

/// Size of a request, unless one batch is larger.
const PART_BYTES: usize = 2 << 20;
/// Memory of a batch or a position beside its bytes. It also limits their number in a request.
const ELEMENT_BYTES: usize = 1 << 10;
/// Limit of the requests that are not answered yet, in bytes. A larger one is alone.
const BUFFERED_BYTES_MAX: usize = 16 << 20;

/// What is read.
pub(super) struct Plan {
    pub(super) backups: Vec<Location>,
    /// the last of them, whose catalog was read
    pub(super) last: (Header, Input),
    /// the selected topics of that catalog
    pub(super) topics: Vec<Topic>,
    pub(super) until_ms: Option<u64>,
}

/// A request for one log, without its addressee.
pub(super) struct Part {
    pub(super) log: LogId,
    pub(super) request: v1::RestorePartRequest,
    pub(super) memory: OwnedSemaphorePermit,
}

/// What the backups contained.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) ends: HashMap<LogId, u64>,
    /// ids of the topics that were deleted during the last backup
    pub(super) deleted: BTreeSet<u64>,
    pub(super) records: u64,
    /// those of the records that are scheduled messages
    pub(super) scheduled: u64,
    pub(super) bytes: u64,
}

/// A restored log, as far as its requests are made.
#[derive(Clone, Copy, Default)]
struct Log {
    /// the latest start that a backup has stated, and the one that was so at the last taken batch
    stated_start: u64,
    start: u64,
    end: u64,
    /// whether a batch was left out for its time
    is_cut_off: bool,
    is_complete: bool,
}

struct Parts<'a> {
    runtime: &'a Handle,
    sender: mpsc::Sender<Part>,
    budget: Arc<Semaphore>,
    until_ms: Option<u64>,
    logs: HashMap<LogId, Log>,
    /// the request that is being filled
    open: Option<Part>,
    outcome: Outcome,
}

/// Refuses a backup unless it continues the one with the id `previous`, which is 0 before the first.
pub(super) fn check_chain(previous: u64, header: &Header) -> anyhow::Result<()> {
    let wanted = header.previous;
    match wanted {
        _ if wanted == previous => Ok(()),
        0 => {
            bail!("a full backup follows another backup; name one full backup, and its increments")
        }
        _ => bail!(
            "the increment {:016x} continues the backup {wanted:016x}, which does not precede it; \
             name the full backup and all its increments in their order",
            header.id
        ),
    }
}

/// Reads all backups to their ends, and sends their requests.
pub(super) fn read(
    plan: Plan,
    runtime: &Handle,
    sender: mpsc::Sender<Part>,
) -> anyhow::Result<Outcome> {
    let Plan { backups, last: (last_header, mut last), topics, until_ms } = plan;
    let mut parts = Parts {
        runtime,
        sender,
        budget: Arc::new(Semaphore::new(BUFFERED_BYTES_MAX)),
        until_ms,
        logs: topics.iter().flat_map(Topic::logs).map(|id| (id, Log::default())).collect(),
        open: None,
        outcome: Outcome::default(),
    };
    let (last_location, earlier) = backups.split_last().expect("it has a catalog");
    let mut previous = 0;
    let copies: BTreeSet<_> = topics.iter().map(|topic| (topic.id, topic.first_backup)).collect();
    for location in earlier {
        let (catalog, mut input) = location.open(runtime)?;
        check_chain(previous, &catalog.header).with_context(|| location.unreadable())?;
        previous = catalog.header.id;
        // A later backup has copied a topic anew if one in between has left it out.
        let continued = catalog.topics.iter().filter(|t| copies.contains(&(t.id, t.first_backup)));
        parts
            .read(&mut input, &continued.map(|topic| topic.id).collect(), false)
            .with_context(|| location.unreadable())?;
    }
    check_chain(previous, &last_header).with_context(|| last_location.unreadable())?;
    let all = topics.iter().map(|topic| topic.id).collect();
    parts.read(&mut last, &all, true).with_context(|| last_location.unreadable())?;
    parts.flush()?;
    let Parts { logs, mut outcome, .. } = parts;
    if logs.iter().any(|(id, log)| !log.is_complete && !outcome.deleted.contains(&id.topic)) {
        return Err(last.damaged("a log has no end")).context(last_location.unreadable());
    }
    outcome.ends = logs.into_iter().map(|(id, log)| (id, log.end)).collect();
    Ok(outcome)
}

impl Parts<'_> {
    /// Takes the records of `topics`. Only the last backup decides the ends and the positions.
    fn read(
        &mut self,
        input: &mut Input,
        topics: &BTreeSet<u64>,
        is_last: bool,
    ) -> anyhow::Result<()> {
        while let Some(item) = input.next_item()? {
            match item {
                Item::Start(Mark { log, offset }) => {
                    if let Some(log) = self.logs.get_mut(&log) {
                        log.stated_start = log.stated_start.max(offset);
                    }
                }
                Item::Batch(batch) if topics.contains(&batch.log.topic) => {
                    self.batch(&batch, input)?
                }
                Item::End(mark) if is_last => self.end(mark, input)?,
                Item::Position(position) if is_last => self.position(position)?,
                Item::Deleted(topic) if is_last => _ = self.outcome.deleted.insert(topic),
                _ => {}
            }
        }
        Ok(())
    }

    /// Scheduled messages are restored whole. Brokers rewrite waiting ones at the end of their log,
    /// so the append time does not tell when one was scheduled.
    fn until_ms_of(&self, log: LogId) -> Option<u64> {
        self.until_ms.filter(|_| !log.is_schedule)
    }

    fn batch(&mut self, batch: &Batch, input: &mut Input) -> anyhow::Result<()> {
        let Batch { log: id, base_offset, count, append_time_ms, .. } = *batch;
        let until_ms = self.until_ms_of(id);
        let Some(log) = self.logs.get_mut(&id) else { return Ok(()) };
        log.is_cut_off |= until_ms.is_some_and(|until_ms| append_time_ms > until_ms);
        if log.is_cut_off || batch.end_offset() <= log.end {
            return Ok(());
        }
        if base_offset < log.end {
            return Err(input.damaged("two batches overlap").into());
        }
        let offset = log.end;
        // Retention has removed what lies between, and so also everything before.
        let start = Some(log.stated_start.min(base_offset)).filter(|start| *start > offset);
        log.start = log.stated_start;
        log.end = batch.end_offset();
        if start.is_some() {
            self.flush()?;
        }
        let request = self.request(id, offset, batch.bytes as usize)?;
        request.start_offset = start.unwrap_or(request.start_offset);
        let data = input.batch()?;
        request.batches.push(v1::Batch {
            base_offset,
            count,
            append_time_ms,
            leader_epoch: 0,
            batch: data,
        });
        self.outcome.records += u64::from(batch.records);
        self.outcome.scheduled += if id.is_schedule { u64::from(batch.records) } else { 0 };
        self.outcome.bytes += u64::from(batch.bytes);
        Ok(())
    }

    fn end(&mut self, mark: Mark, input: &Input) -> anyhow::Result<()> {
        let is_whole = self.until_ms_of(mark.log).is_none();
        let Some(log) = self.logs.get_mut(&mark.log) else { return Ok(()) };
        let offset = log.end;
        // At an earlier time, the log still had the records that retention removed later.
        if is_whole || log.end == 0 {
            log.start = log.stated_start;
        }
        log.end = log.end.max(log.start);
        log.is_complete = true;
        if is_whole && log.end != mark.offset {
            return Err(input.damaged("a log lacks batches").into());
        }
        let Log { start, end, .. } = *log;
        self.flush()?;
        if end > 0 {
            self.request(mark.log, offset, 0)?.start_offset = start;
            self.flush()?;
        }
        Ok(())
    }

    fn position(&mut self, mut position: Position) -> anyhow::Result<()> {
        let Some(&Log { start, end, .. }) = self.logs.get(&position.log) else { return Ok(()) };
        position.clamp(start, end);
        let bytes = size_of_val(&position.saved.acked[..]);
        self.request(position.log, end, bytes)?.positions.push(position.saved);
        Ok(())
    }

    /// Reserves memory for an element, and returns the request to which it is added. `offset` is the
    /// end of the log before that element.
    fn request(
        &mut self,
        log: LogId,
        offset: u64,
        bytes: usize,
    ) -> anyhow::Result<&mut v1::RestorePartRequest> {
        let bytes = (bytes + ELEMENT_BYTES).min(BUFFERED_BYTES_MAX);
        let fits = |part: &Part| part.log == log && part.memory.num_permits() + bytes <= PART_BYTES;
        if !self.open.as_ref().is_some_and(fits) {
            self.flush()?;
        }
        // The open request is small, so those that were sent hold the missing memory.
        let memory = self.runtime.block_on(self.budget.clone().acquire_many_owned(bytes as u32))?;
        let part = match self.open.take() {
            Some(mut part) => {
                part.memory.merge(memory);
                part
            }
            None => Part {
                log,
                request: v1::RestorePartRequest { offset, ..Default::default() },
                memory,
            },
        };
        Ok(&mut self.open.insert(part).request)
    }

    fn flush(&mut self) -> anyhow::Result<()> {
        let Some(part) = self.open.take() else { return Ok(()) };
        self.sender.blocking_send(part).ok().context("the restore has ended")
    }
}
