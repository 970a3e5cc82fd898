//! Acknowledgements and changes of deadlines. Only subscriptions with exactly-once delivery report
//! an id whose lease has ended. The others accept a late acknowledgement where they can, and report
//! no failure, as in Pub/Sub.

use crate::call::PubsubCall;
use crate::refusal::{PubsubError, Result};
use crate::{specs, wire};
use std::collections::HashMap;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};
use weir_engine::error::Retry;
use weir_gateway::Settlement;
use weir_security::Action::Consume;

/// Limit of the ids in an error. Clients may accept only 8 KiB of headers.
const REPORTED_MAX: usize = 32;

/// The settlement that an acknowledgement means.
pub(crate) fn ack(is_exactly_once: bool) -> Settlement {
    if is_exactly_once { Settlement::Ack } else { Settlement::LateAck }
}

/// The settlement that a new deadline means.
pub(crate) fn deadline(seconds: i32) -> Result<Settlement> {
    Ok(match specs::within("ack_deadline_seconds", seconds, 0..=*specs::DEADLINE_SECONDS.end())? {
        0 => Settlement::Nack { delay_ms: None },
        seconds => Settlement::Extend { deadline_ms: 1_000 * u64::from(seconds) },
    })
}

/// The error for failed ids. Some clients take every id that it does not list for settled, unless
/// it lists none. So it lists all failed acknowledgements or none.
fn failure(outcomes: wire::AckOutcomes, is_ack: bool) -> PubsubError {
    let invalid = outcomes.invalid_ack_ids;
    let temporary = outcomes.temporary_failed_ack_ids;
    let ended = invalid.len();
    let open = temporary.len();
    let text = format!("the leases of {ended} ack ids have ended, and {open} can be retried");
    let code = match open {
        // Some clients apply the code to the ids that are not listed. After a final code they drop
        // messages whose leases were just extended; after this one they repeat the extension.
        0 if !is_ack && !outcomes.ack_ids.is_empty() => Code::Aborted,
        0 => Code::InvalidArgument,
        _ => Code::Unavailable,
    };
    let lists_none = (is_ack || open > 0) && ended + open > REPORTED_MAX;
    let invalid = invalid.into_iter().map(|id| (id, "PERMANENT_FAILURE_INVALID_ACK_ID".into()));
    let all = invalid.chain(temporary.into_iter().map(|id| (id, "TRANSIENT_FAILURE".into())));
    let listed: HashMap<String, String> =
        all.take(if lists_none { 0 } else { REPORTED_MAX }).collect();
    let details = ErrorDetails::with_error_info("EXACTLY_ONCE_ACKID_FAILURE", "weir.dev", listed);
    PubsubError(Status::with_error_details(code, text, details))
}

impl PubsubCall {
    /// Settles each id as `how` decides for its position. Returns the ids by outcome. A malformed
    /// id fails the whole call before anything is settled.
    pub(crate) async fn settle(
        &self,
        subscription: &str,
        ids: Vec<String>,
        how: impl Fn(usize) -> Result<Settlement>,
    ) -> Result<wire::AckOutcomes> {
        let mut outcomes = wire::AckOutcomes::default();
        if ids.is_empty() {
            return Ok(outcomes);
        }
        let items = ids.iter().enumerate().map(|(at, id)| Ok((id.parse()?, how(at)?)));
        let items = items.collect::<Result<Vec<_>>>()?;
        let results = self.gateway.settle(&self.session, subscription, &items).await?;
        for (id, result) in ids.into_iter().zip(results) {
            match result {
                Ok(()) => outcomes.ack_ids.push(id),
                Err(error) if error.kind.retry() == Retry::Never => {
                    outcomes.invalid_ack_ids.push(id)
                }
                Err(_) => outcomes.temporary_failed_ack_ids.push(id),
            }
        }
        Ok(outcomes)
    }

    /// Acknowledges all ids, unless they get `another` settlement.
    async fn settle_all(
        &self,
        path: &str,
        ids: Vec<String>,
        another: Option<Settlement>,
    ) -> Result<wire::Empty> {
        let of = self.subscription(Consume, path).await?;
        let is_exact = specs::is_exactly_once(&of.spec);
        let is_ack = another.is_none();
        let how = another.unwrap_or(ack(is_exact));
        let outcomes = self.settle(&of.name, ids, |_| Ok(how.clone())).await?;
        let has_invalid = is_exact && !outcomes.invalid_ack_ids.is_empty();
        if has_invalid || !outcomes.temporary_failed_ack_ids.is_empty() {
            return Err(failure(outcomes, is_ack));
        }
        Ok(wire::Empty {})
    }

    pub(crate) async fn acknowledge(&self, request: wire::AckRequest) -> Result<wire::Empty> {
        self.settle_all(&request.subscription, request.ack_ids, None).await
    }

    pub(crate) async fn modify_ack_deadline(
        &self,
        request: wire::DeadlineRequest,
    ) -> Result<wire::Empty> {
        let how = deadline(request.ack_deadline_seconds)?;
        self.settle_all(&request.subscription, request.ack_ids, Some(how)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_small_and_lets_no_failed_acknowledgement_pass_for_settled() {
        for (count, is_ack, listed) in [(32, true, 32), (33, true, 0), (999, false, 32)] {
            let invalid_ack_ids = (0..count).map(|n| format!("{n:086}")).collect();
            let PubsubError(status) =
                failure(wire::AckOutcomes { invalid_ack_ids, ..Default::default() }, is_ack);
            assert_eq!(status.get_details_error_info().unwrap().metadata.len(), listed);
            assert!(status.details().len() < 5 << 10);
        }
    }

    #[test]
    fn an_ended_lease_makes_no_client_drop_the_other_messages_of_its_call() {
        let (ack_ids, invalid_ack_ids) = (vec!["extended".into()], vec!["ended".into()]);
        let outcomes = wire::AckOutcomes { ack_ids, invalid_ack_ids, ..Default::default() };
        assert_eq!(failure(outcomes, false).0.code(), Code::Aborted);
    }
}
