//! Half messages and their decisions. The producer group of a half message has the name of its
//! topic, and its id is that of the message.

use crate::call::MqCall;
use crate::refusal::{MqError, ok};
use crate::v2::{self, Code, TransactionResolution};
use crate::{message, time};
use weir_engine::error::ErrorKind;
use weir_engine::transactions::{CHECKS_DEFAULT, CheckPolicy, StagedPublish, TransactionName};
use weir_gateway::Outgoing;
use weir_security::Action;

pub(crate) fn is_half(message: &v2::Message) -> bool {
    let system = message.system_properties.as_ref();
    system.is_some_and(|system| system.message_type() == v2::MessageType::Transaction)
}

fn policy(first_check: Option<prost_types::Duration>) -> Result<CheckPolicy, MqError> {
    if first_check.is_none() {
        return Ok(CHECKS_DEFAULT);
    }
    let text = "the time until the first check is negative; use at most one day";
    let after = time::span(first_check).ok_or_else(|| MqError::new(Code::BadRequest, text))?;
    Ok(CheckPolicy { after_ms: after.as_millis().try_into().unwrap_or(u64::MAX), ..CHECKS_DEFAULT })
}

impl MqCall {
    /// Stores a half message. It has no offset until it is committed.
    pub(crate) async fn send_half(
        &self,
        topic: String,
        sent: Vec<v2::Message>,
    ) -> Result<v2::SendMessageResponse, MqError> {
        let Ok([mut sent]) = <[_; 1]>::try_from(sent) else {
            let text = "a transaction has one message; send it in a request of its own";
            return Err(MqError::new(Code::BadRequest, text));
        };
        let system = sent.system_properties.get_or_insert_default();
        let id = system.message_id.clone();
        let policy = policy(system.orphaned_transaction_recovery_duration.take())?;
        let outgoing = Outgoing::from_headers(message::to_record(sent)?)?;
        if outgoing.deliver_at_ms.is_some_and(|at| at > 0) {
            let text = "a message in a transaction cannot be delayed; omit its delivery time";
            return Err(MqError::new(Code::IllegalDeliveryTime, text));
        }
        let half = TransactionName::new(&topic).half(&id)?;
        let publish = StagedPublish { topic, records: vec![outgoing.record], ..Default::default() };
        self.broker().transactions.prepare(&self.session, &half, vec![publish], policy).await?;
        let receipt = v2::SendResultEntry {
            status: ok(),
            transaction_id: id.clone(),
            message_id: id,
            ..Default::default()
        };
        Ok(v2::SendMessageResponse { status: ok(), entries: vec![receipt] })
    }

    pub(crate) async fn decide(&self, request: v2::EndTransactionRequest) -> Result<(), MqError> {
        let topic = self.topic(&request.topic)?;
        let invalid = |error| MqError { code: Code::InvalidTransactionId, error };
        let half = TransactionName::new(&topic).half(&request.transaction_id).map_err(invalid)?;
        let commits = match request.resolution() {
            TransactionResolution::Commit => true,
            TransactionResolution::Rollback => false,
            // Some clients answer a check in this way. It was counted when it was sent.
            TransactionResolution::Unspecified => {
                self.broker().topic_route(&self.admit().await?, Action::Publish, &topic)?;
                return Ok(());
            }
        };
        let decided = self.broker().transactions.decide(&self.session, &half, Some(commits), false);
        decided.await.map_err(|error| match error.kind {
            ErrorKind::UnknownTransaction => invalid(error),
            _ => error.into(),
        })
    }
}
