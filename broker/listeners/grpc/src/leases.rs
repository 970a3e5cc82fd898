//! Conversion of the requests that set, end and extend leases.

use weir_engine::error::{Error, ErrorKind};
use weir_engine::model::Lease;
use weir_engine::subscribe::{Settle, Settlement};
use weir_gateway::SETTLEMENTS_MAX;
use weir_proto::v1;
use weir_proto::v1::lease_duration::Kind;
use weir_proto::v1::settled_lease::How;
use weir_rpc::status;

/// Longest lease of an attached consumer that sets no limit, in ms.
const ATTACHED_MS_DEFAULT: u64 = 30 * 60_000;

pub(crate) fn duration(duration: v1::LeaseDuration) -> Option<Lease> {
    Some(match duration.kind? {
        Kind::DeadlineMs(ms) => Lease::Deadline { ms },
        Kind::LastingMs(ms) => Lease::Lasting { ms },
        Kind::WhileAttached(v1::WhileAttached { max_ms }) => {
            Lease::WhileAttached { max_ms: max_ms.unwrap_or(ATTACHED_MS_DEFAULT) }
        }
    })
}

pub(crate) fn items(leases: Vec<v1::SettledLease>) -> Result<Vec<Settle>, Error> {
    if !(1..=SETTLEMENTS_MAX).contains(&leases.len()) {
        let kind = if leases.is_empty() { ErrorKind::Empty } else { ErrorKind::TooManyRanges };
        return Err(Error::new(kind, format!("leases must have 1 to {SETTLEMENTS_MAX} items")));
    }
    let item = |v1::SettledLease { offset, lease, how }| {
        let how = match how {
            Some(How::Ack(true)) => Settlement::Ack,
            Some(How::LateAck(true)) => Settlement::LateAck,
            Some(How::Nack(v1::Redelivery { delay_ms, error })) => {
                Settlement::fail(delay_ms, &error)
            }
            Some(How::Release(true)) => Settlement::Release,
            Some(How::PostponeMs(delay_ms)) => Settlement::Postpone { delay_ms },
            Some(How::Reject(reason)) => Settlement::Reject { reason },
            Some(How::ExtendMs(deadline_ms)) => Settlement::Extend { deadline_ms },
            Some(How::KeepMs(deadline_ms)) => Settlement::Keep { deadline_ms },
            Some(How::Ack(false) | How::LateAck(false) | How::Release(false)) | None => {
                let text = "each lease needs ack, nack, release, postpone_ms, reject, extend_ms or keep_ms";
                return Err(Error::new(ErrorKind::Empty, text));
            }
        };
        Ok(Settle { offset, lease, how })
    };
    leases.into_iter().map(item).collect()
}

/// The failures among the outcomes of a call, with their indexes.
pub(crate) fn failures(
    outcomes: Vec<Result<(), Error>>,
) -> impl Iterator<Item = (u32, Option<v1::Error>)> {
    (0..)
        .zip(outcomes)
        .filter_map(|(at, outcome)| Some((at, Some(status::on_stream(outcome.err()?)))))
}
