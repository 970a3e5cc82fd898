//! Lifetimes of messages, and backlogs that lose their oldest messages. A backlog that refuses
//! publishes is a matter of the core, which knows the proposed end of the log.

use super::{Dispatcher, TICK, ticks};
use crate::error::Error;
use crate::runtime::view::PartitionReader;
use crate::subscribe::dead_letter::{self, EXPIRES};
use std::time::Duration;
use tokio::time::Interval;
use weir_core::delivery::{Bound, Cause, NEVER, SCANNED_MAX, Stall};
use weir_core::features::LEVEL_REACH;
use weir_core::machine::metadata::state::SubscriptionSpec;
use weir_core::machine::partition::cursor::{Losses, OffsetRange};
use weir_core::node::Node;
use weir_records::Record;

/// Interval at which limits are applied without consumers. Each time costs one control record at
/// most, however many batches were published.
const UNATTENDED_TICK: Duration = Duration::from_millis(250);
/// Number of selected messages that unexamined ones never displace. It leaves room to examine them.
const SELECTED_KEPT_MIN: u64 = SCANNED_MAX - 1_000;

/// Returns true if the dispatchers of a subscription must run without consumers.
pub(crate) fn has_limits(spec: &SubscriptionSpec) -> bool {
    spec.message_ttl_ms > 0 || spec.backlog_quota.is_some()
}

/// State of the limits of one dispatcher.
#[derive(Default)]
pub(super) struct Limits {
    /// true if a tick has passed since the log was measured
    pub(super) is_due: bool,
    /// high watermark at that time
    measured_end: u64,
    /// offset from which the log was within the quota of bytes at that time
    keep_from: u64,
    /// offset up to which messages are read without consumers
    scan_end: u64,
    losses: Losses,
    /// totals that were last passed to the log
    written: Losses,
    /// number of consumers that was last reported
    consumers: usize,
    /// stall that was last reported
    stall: Option<Stall>,
}

impl Limits {
    pub(super) fn new(losses: Losses) -> Self {
        Self { is_due: true, losses, written: losses, ..Self::default() }
    }

    /// Discards what was measured for former limits.
    pub(super) fn forget_measurements(&mut self) {
        self.is_due = true;
        self.measured_end = 0;
        self.keep_from = 0;
        self.scan_end = 0;
    }

    /// Returns the totals of the losses if they have changed since the last call.
    pub(super) fn take_losses(&mut self) -> Option<Losses> {
        (std::mem::replace(&mut self.written, self.losses) != self.losses).then_some(self.losses)
    }

    pub(super) fn count(&mut self, cause: &Cause, messages: u64) {
        match cause {
            Cause::Expired => self.losses.expired += messages,
            Cause::Overflowed => self.losses.overflowed += messages,
            Cause::Exhausted | Cause::Rejected(_) => {}
        }
    }
}

impl Dispatcher {
    /// Log time at which a message expires, in ms since the epoch.
    pub(super) fn expiry_ms(&self, record: &Record, append_time_ms: u64) -> u64 {
        let own = record.header(EXPIRES).and_then(|text| str::from_utf8(text).ok()?.parse().ok());
        let own = own.filter(|_| self.engine.view.metadata().feature_level() >= LEVEL_REACH);
        match self.spec.message_ttl_ms {
            0 => own.unwrap_or(NEVER),
            ttl_ms => own.unwrap_or(NEVER).min(append_time_ms.saturating_add(ttl_ms)),
        }
    }

    /// Removes the messages that must not be delivered. Returns true if further messages must be
    /// read at once.
    pub(super) async fn apply_limits(
        &mut self,
        partition: &PartitionReader,
    ) -> Result<bool, Error> {
        if !has_limits(&self.spec) && !self.delivery.has_expiring() {
            return Ok(false);
        }
        let mut end = partition.tail.stable_offset();
        if std::mem::take(&mut self.limits.is_due) && end != self.limits.measured_end {
            self.measure(end).await?;
        }
        if self.consumers.is_empty() {
            end = self.limits.measured_end;
        }
        let before = (self.limits.scan_end, self.delivery.scan_room());
        self.delivery.expire(self.engine.view.stamp_ms());
        if has_limits(&self.spec) {
            self.advance_to(partition.tail.start_offset());
            let excess_end = self.drop_oldest(end);
            let scans = self.spec.message_ttl_ms > 0 || self.selection.is_selective();
            self.limits.scan_end = if scans { end } else { excess_end };
            self.delivery.scan_to(self.limits.scan_end);
        }
        let has_changed = before != (self.limits.scan_end, self.delivery.scan_room());
        Ok(has_changed && self.delivery.wants() > 0 && self.delivery.next() < end)
    }

    async fn measure(&mut self, end: u64) -> Result<(), Error> {
        self.limits.measured_end = end;
        if let Some(quota) = self.spec.backlog_quota.filter(|q| q.bytes > 0 && !q.refuse_publish) {
            let group = self.group;
            let read = move |node: &Node| node.group(group).map(|g| g.offset_of_last(quota.bytes));
            self.limits.keep_from = self.engine.driver.inspect(read).await?.unwrap_or(0);
        }
        Ok(())
    }

    /// Applies the quota to the log before `end`. Returns the end of the excess that must be read.
    fn drop_oldest(&mut self, end: u64) -> u64 {
        let Some(quota) = self.spec.backlog_quota.filter(|q| !q.refuse_publish) else { return 0 };
        let is_selective = self.selection.is_selective();
        let mut messages_max = if quota.messages == 0 { u64::MAX } else { quota.messages };
        let start = self.delivery.next();
        // Messages that a filter may skip count only if there is no room to find that out.
        if is_selective && self.delivery.scan_room() == 0 {
            let unread = self.delivery.cursor().unacked_in(OffsetRange { start, end });
            messages_max -= unread.min(messages_max.saturating_sub(SELECTED_KEPT_MIN));
        }
        let excess = self.delivery.limit(Bound {
            messages_max,
            end: if is_selective { start } else { end },
            keep_from: self.limits.keep_from,
        });
        if excess.start < excess.end && !is_selective && self.spec.dead_letter_topic.is_empty() {
            // Nothing is read, so no publisher is too fast for this.
            self.count_dropped(&Cause::Overflowed, self.delivery.cursor().unacked_in(excess));
            self.unwritten.extend(self.delivery.skip(excess));
            self.write_acks();
        }
        excess.end
    }

    /// Counts messages that are lost without a dead letter.
    pub(super) fn count_dropped(&mut self, cause: &Cause, messages: u64) {
        self.limits.count(cause, messages);
        let (metrics, name) = (&self.engine.metrics, String::from_utf8_lossy(&self.name));
        metrics.dead_letters.with_label_values(&[&*self.topic, "dropped"]).inc_by(messages);
        let labels = [&*name, dead_letter::label(cause)];
        metrics.backlogs.dropped.with_label_values(&labels).inc_by(messages);
    }

    /// Returns true if limits, delays or suspect messages need this dispatcher without consumers.
    pub(super) fn runs_unattended(&self) -> bool {
        has_limits(&self.spec) || self.delivery.has_waiting() || self.delivery.has_suspects()
    }

    /// Slows the ticks while the dispatcher runs unattended.
    pub(super) fn pace(&self, tick: &mut Interval) {
        let is_unattended = self.consumers.is_empty() && self.runs_unattended();
        let period = if is_unattended { UNATTENDED_TICK } else { TICK };
        if tick.period() != period {
            *tick = ticks(period);
        }
    }

    /// Postpones the expiry of the subscription.
    pub(super) fn report_use(&self) {
        if self.spec.expire_after_ms > 0 {
            self.engine.attendance.add_use(self.subscription);
        }
    }

    /// Reports a bound of memory that keeps published messages from being read.
    pub(super) fn report_stall(&mut self, partition: &PartitionReader) {
        let has_unread = self.delivery.next() < partition.tail.stable_offset();
        let stall = self.delivery.stall().filter(|_| has_unread);
        if std::mem::replace(&mut self.limits.stall, stall) != stall {
            self.engine.attendance.set_stall((self.group, self.subscription), stall);
        }
    }

    pub(super) fn report_consumers(&mut self) {
        let count = self.consumers.len();
        if std::mem::replace(&mut self.limits.consumers, count) != count {
            self.engine.attendance.set_consumers((self.group, self.subscription), count);
        }
        if count > 0 {
            self.report_use();
        }
    }
}
