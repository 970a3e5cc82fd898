//! Limits of request fields. Empty requests, empty ranges and numbers out of range are refused and
//! never interpreted as something else.

use crate::names::Names;
use std::collections::HashSet;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::budget::ANSWER_BYTES_MAX;
use weir_proto::limits::{CONSUMER_CHARS_MAX, DELAY_MS_MAX, TOPICS_ASKED_MAX, WAIT_MS_MAX};
use weir_proto::v1;
use weir_proto::v1::lease_duration::Kind;

/// Limit of messages in one Pull.
pub const MESSAGES_MAX: u32 = 1_000;
/// Default number of messages in one Pull.
const MESSAGES_DEFAULT: u32 = 100;
/// Limit of ranges in one request, for all acknowledgements, extensions and reports together.
const RANGES_MAX: usize = 100_000;
/// Default size of one answer to Fetch, in bytes.
const FETCH_BYTES_DEFAULT: u32 = 1 << 20;
/// Limit of producer ids in one request.
const PRODUCER_IDS_MAX: u32 = 1_000;

/// Number of messages for a Pull.
pub fn messages(wanted: Option<u32>) -> Result<u32, Error> {
    match wanted {
        Some(0) => Err(Error::new(
            ErrorKind::InvalidMessagesMax,
            "messages_max must be 1 or more; omit it for 100",
        )),
        wanted => Ok(wanted.unwrap_or(MESSAGES_DEFAULT).min(MESSAGES_MAX)),
    }
}

/// Size of the answer to a Fetch, in bytes.
pub fn fetch_bytes(wanted: Option<u32>) -> Result<usize, Error> {
    match wanted {
        Some(0) => Err(Error::new(
            ErrorKind::InvalidBytesMax,
            "bytes_max must be 1 or more; omit it for 1 MiB",
        )),
        wanted => Ok((wanted.unwrap_or(FETCH_BYTES_DEFAULT) as usize).min(ANSWER_BYTES_MAX)),
    }
}

/// Full names of the topics to list.
pub fn topics(names: Names<'_>, wanted: &[String]) -> Result<HashSet<String>, Error> {
    if wanted.len() > TOPICS_ASKED_MAX {
        let text = format!(
            "{} topics requested, at most {TOPICS_ASKED_MAX} are allowed; \
             use several requests or list all",
            wanted.len()
        );
        return Err(Error::new(ErrorKind::TooManyTopics, text));
    }
    wanted.iter().map(|t| names.any(t)).collect()
}

/// Checks the name of a consumer.
pub fn consumer(name: &str) -> Result<&str, Error> {
    at_most(ErrorKind::InvalidConsumer, "consumer", CONSUMER_CHARS_MAX, name)
}

/// Checks the uid of the Kubernetes resource that owns an object.
pub fn owner_uid(uid: String) -> Result<String, Error> {
    at_most(ErrorKind::InvalidOwnerUid, "owner_uid", weir_proto::limits::OWNER_UID_CHARS_MAX, uid)
}

pub(crate) fn at_most<T: AsRef<str>>(
    kind: ErrorKind,
    field: &str,
    max: usize,
    text: T,
) -> Result<T, Error> {
    let chars = text.as_ref().chars().count();
    let refusal = || format!("{field} has {chars} characters, at most {max} are accepted");
    if chars <= max { Ok(text) } else { Err(Error::new(kind, refusal())) }
}

/// Number of producer ids to allocate.
pub fn producer_ids(count: u32) -> Result<u32, Error> {
    let wrong = || {
        Error::new(
            ErrorKind::InvalidCount,
            format!("count must be 1 to {PRODUCER_IDS_MAX}, not {count}"),
        )
    };
    (1..=PRODUCER_IDS_MAX).contains(&count).then_some(count).ok_or_else(wrong)
}

/// Returns true if a number is a time in ms since the epoch. The author of one before 1973 has
/// meant seconds or a duration: as seconds, the limit is in the year 5138.
pub fn is_instant(ms: u64) -> bool {
    ms >= 100_000_000_000
}

/// Checks a delivery time, in ms since the epoch. Programs write 0 or 1 for "at once".
pub fn deliver_at(at_ms: u64, now_ms: u64) -> Result<u64, Error> {
    let why = if at_ms > now_ms.saturating_add(DELAY_MS_MAX) {
        "more than ten years from now"
    } else if at_ms > 1 && !is_instant(at_ms) {
        "a time in seconds or a duration"
    } else {
        return Ok(at_ms);
    };
    let text = format!("deliver_at_ms is {at_ms}, {why}; use ms since the epoch");
    Err(Error::new(ErrorKind::InvalidDeliverAt, text))
}

/// Number of the partition in a call for one partition. A client whose contract does not mark the
/// field as `optional` omits a 0.
pub fn partition(partition: Option<u32>) -> u32 {
    partition.unwrap_or(0)
}

/// Offset in a call for one message. A 0 may be omitted, as for [`partition`].
pub fn offset(offset: Option<u64>) -> u64 {
    offset.unwrap_or(0)
}

fn range(start: u64, end: u64) -> Result<(), Error> {
    let text = || format!("empty range of offsets {start} to {end}: the end is exclusive");
    if start < end { Ok(()) } else { Err(Error::new(ErrorKind::InvalidOffsets, text())) }
}

/// Checks the number of ranges in one request.
fn number_of_ranges(ranges: usize) -> Result<(), Error> {
    if ranges <= RANGES_MAX {
        return Ok(());
    }
    let text = format!(
        "{ranges} ranges of messages, at most {RANGES_MAX} are accepted: \
         join adjacent ranges or send several requests"
    );
    Err(Error::new(ErrorKind::TooManyRanges, text))
}

/// Checks a request of a stream that is already open.
pub fn pull(request: &v1::PullRequest) -> Result<(), Error> {
    let v1::PullRequest { open, acks, nacks, extensions, unreadable, started, lease, .. } = request;
    if open.is_some() {
        let text = "the stream is already open; \
                    use another stream for another partition or consumer";
        return Err(Error::new(ErrorKind::InvalidOpen, text));
    }
    number_of_ranges(acks.len() + nacks.len() + extensions.len() + unreadable.len())?;
    number_of_ranges(started.len() + request.reclaims.len())?;
    request.reclaims.iter().try_for_each(|r| range(r.start, r.end))?;
    if let Some(Kind::DeadlineMs(ms) | Kind::LastingMs(ms)) = lease.and_then(|lease| lease.kind) {
        deadline(ms)?;
    }
    unreadable.iter().chain(started).try_for_each(|r| range(r.start, r.end))?;
    settlement(acks, nacks, extensions)
}

/// Checks acknowledgements, negative acknowledgements and extensions.
pub fn settlement(
    acks: &[v1::OffsetRange],
    nacks: &[v1::Nacked],
    extensions: &[v1::Extension],
) -> Result<(), Error> {
    number_of_ranges(acks.len() + nacks.len() + extensions.len())?;
    acks.iter().try_for_each(|a| range(a.start, a.end))?;
    for nack in nacks {
        range(nack.start, nack.end)?;
        if let Some(delay) = nack.delay_ms.filter(|delay| *delay > WAIT_MS_MAX) {
            let text = format!("delay_ms is {delay}; it can be {WAIT_MS_MAX} at most, a day");
            return Err(Error::new(ErrorKind::InvalidDelay, text));
        }
    }
    for extension in extensions {
        range(extension.start, extension.end)?;
        deadline(extension.deadline_ms)?;
    }
    Ok(())
}

/// Checks the duration of a lease.
pub fn deadline(ms: u64) -> Result<u64, Error> {
    if (1..=WAIT_MS_MAX).contains(&ms) {
        return Ok(ms);
    }
    let text = format!("deadline_ms must be 1 to {WAIT_MS_MAX} (one day), not {ms}");
    Err(Error::new(ErrorKind::InvalidDeadline, text))
}

/// As [`settlement`], and refuses empty requests.
pub fn settlement_call(
    acks: &[v1::OffsetRange],
    nacks: &[v1::Nacked],
    extensions: &[v1::Extension],
) -> Result<(), Error> {
    if acks.is_empty() && nacks.is_empty() && extensions.is_empty() {
        return Err(Error::new(ErrorKind::Empty, "offsets must contain at least one range"));
    }
    settlement(acks, nacks, extensions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_that_is_absent_has_its_default_and_a_zero_is_refused() {
        assert_eq!(
            (messages(None).ok(), messages(Some(7)).ok(), messages(Some(u32::MAX)).ok()),
            (Some(100), Some(7), Some(1_000))
        );
        assert_eq!(
            (fetch_bytes(None).ok(), fetch_bytes(Some(u32::MAX)).ok()),
            (Some(1 << 20), Some(ANSWER_BYTES_MAX))
        );
        assert!(messages(Some(0)).is_err() && fetch_bytes(Some(0)).is_err());
        assert!(
            producer_ids(0).is_err() && producer_ids(1_001).is_err() && producer_ids(1_000).is_ok()
        );
    }

    #[test]
    fn a_range_without_an_offset_is_refused() {
        let acks = |start, end| settlement_call(&[v1::OffsetRange { start, end }], &[], &[]);
        assert!(acks(5, 6).is_ok() && acks(0, u64::MAX).is_ok());
        assert!(acks(5, 0).is_err() && acks(5, 5).is_err(), "an end that was not set");
        assert!(settlement_call(&[], &[], &[]).is_err() && settlement(&[], &[], &[]).is_ok());
    }

    #[test]
    fn ranges_of_unreadable_batches_count_as_others_do() {
        let ranges = |count: usize| vec![v1::OffsetRange { start: 5, end: 6 }; count];
        let request =
            |acks, unreadable| pull(&v1::PullRequest { acks, unreadable, ..Default::default() });
        assert!(request(ranges(1), ranges(RANGES_MAX - 1)).is_ok());
        assert_eq!(
            request(ranges(1), ranges(RANGES_MAX)).unwrap_err().kind,
            ErrorKind::TooManyRanges
        );
        assert_eq!(
            request(Vec::new(), ranges(RANGES_MAX + 1)).unwrap_err().kind,
            ErrorKind::TooManyRanges
        );
        let empty = vec![v1::OffsetRange { start: 5, end: 5 }];
        assert_eq!(request(Vec::new(), empty).unwrap_err().kind, ErrorKind::InvalidOffsets);
    }

    #[test]
    fn a_stream_is_opened_once() {
        let request = v1::PullRequest { credit_messages: 1, ..Default::default() };
        assert!(pull(&request).is_ok());
        let again =
            pull(&v1::PullRequest { open: Some(v1::PullOpen::default()), ..request }).unwrap_err();
        assert_eq!(again.kind, ErrorKind::InvalidOpen);
    }

    #[test]
    fn names_and_their_number_are_bounded() {
        let long = "ü".repeat(CONSUMER_CHARS_MAX);
        assert!(consumer("").is_ok() && consumer(&long).is_ok());
        assert_eq!(consumer(&format!("{long}x")).unwrap_err().kind, ErrorKind::InvalidConsumer);
        let asked = |count: usize| topics(Names("default"), &vec!["t".to_owned(); count]);
        assert_eq!(asked(TOPICS_ASKED_MAX).unwrap().into_iter().collect::<Vec<_>>(), ["default/t"]);
        assert_eq!(asked(TOPICS_ASKED_MAX + 1).unwrap_err().kind, ErrorKind::TooManyTopics);
        assert_eq!(
            topics(Names("default"), &["../x".to_owned()]).unwrap_err().kind,
            ErrorKind::InvalidName
        );
    }

    #[test]
    fn delays_and_deadlines_are_a_day_at_most() {
        let nack = |delay_ms| {
            settlement(
                &[],
                &[v1::Nacked { start: 0, end: 1, delay_ms, uncounted: false, reject: None }],
                &[],
            )
        };
        assert!(nack(None).is_ok() && nack(Some(0)).is_ok() && nack(Some(WAIT_MS_MAX)).is_ok());
        assert!(nack(Some(u64::MAX)).unwrap_err().message.contains("86400000 at most"));
        let extend =
            |deadline_ms| settlement(&[], &[], &[v1::Extension { start: 0, end: 1, deadline_ms }]);
        assert!(extend(1).is_ok() && extend(WAIT_MS_MAX).is_ok());
        assert!(extend(0).is_err() && extend(u64::MAX).is_err());
    }

    #[test]
    fn a_delivery_time_in_seconds_or_a_delay_is_refused_and_other_past_times_are_due() {
        let now_ms = 1_700_000_000_000;
        for mistaken in [now_ms / 1_000 + 60, 60, 60_000, 30 * 86_400_000] {
            let refusal = deliver_at(mistaken, now_ms).unwrap_err();
            assert!(refusal.to_string().contains("a time in seconds or a duration"), "{refusal}");
        }
        assert!(deliver_at(1, now_ms).is_ok() && deliver_at(now_ms - 60_000, now_ms).is_ok());
    }

    #[test]
    fn a_delivery_is_at_most_ten_years_away() {
        let now_ms = 1_700_000_000_000;
        assert!(deliver_at(0, now_ms).is_ok() && deliver_at(now_ms + DELAY_MS_MAX, now_ms).is_ok());
        // for example microseconds
        assert!(
            deliver_at(now_ms * 1_000, now_ms).is_err()
                && deliver_at(u64::MAX, u64::MAX - 1).is_ok()
        );
    }
}
