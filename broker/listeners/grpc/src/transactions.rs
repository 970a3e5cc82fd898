//! Transactions and half messages.

use crate::GrpcContext;
use crate::publisher::record;
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::{Request, Response};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::model::OffsetRange;
use weir_engine::subscribe::SubscriptionPartition;
use weir_engine::transactions::{
    CHECKS_DEFAULT, CheckPolicy, ListScope, NativeCommit, Participant, Question, StagedAck,
    StagedPublish, TransactionInfo, TransactionName, TransactionState,
};
use weir_gateway::AckId;
use weir_proto::v1;
use weir_proto::v1::transactions_server::Transactions;
use weir_rpc::api::RpcResult;
use weir_rpc::names::Names;
use weir_rpc::status::OrStatus as _;
use weir_rpc::{bounds, response};
use weir_security::{Action, Session};

/// Longest wait for checks.
const WAIT_MAX: Duration = Duration::from_secs(60);

fn name(session: &Session, name: &str) -> Result<TransactionName, Error> {
    Ok(TransactionName::new(Names(&session.namespace).full(name)?))
}

fn named(session: &Session, of: &v1::TransactionRequest) -> Result<TransactionName, Error> {
    let scope = name(session, &of.name)?;
    if of.id.is_empty() { Ok(scope) } else { scope.half(&of.id) }
}

fn acks(session: &Session, all: Vec<v1::TransactionAck>) -> Result<Vec<StagedAck>, Error> {
    let names = Names(&session.namespace);
    let mut staged = Vec::new();
    for ack in all {
        if ack.ack_ids.is_empty() && ack.offsets.is_empty() {
            return Err(Error::new(
                ErrorKind::Empty,
                "an acknowledgement needs ack ids or offsets",
            ));
        }
        let subscription = names.full(&ack.subscription)?;
        let mut by_partition: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for id in &ack.ack_ids {
            let AckId { subscription_id, topic_id, partition, offset, lease } = id.parse()?;
            by_partition
                .entry((subscription_id, topic_id, partition))
                .or_default()
                .push((offset, lease));
        }
        for ((subscription_id, topic_id, partition), leases) in by_partition {
            let subscription = subscription.clone();
            let topic = String::new();
            let at =
                SubscriptionPartition { subscription, topic, partition, topic_id, subscription_id };
            staged.push(StagedAck { at, leases, ..Default::default() });
        }
        if !ack.offsets.is_empty() {
            let at = SubscriptionPartition {
                subscription,
                topic: if ack.topic.is_empty() { ack.topic } else { names.full(&ack.topic)? },
                partition: bounds::partition(ack.partition),
                topic_id: ack.topic_id,
                subscription_id: ack.subscription_id,
            };
            let offsets = ack.offsets.iter().map(|r| OffsetRange { start: r.start, end: r.end });
            staged.push(StagedAck { at, offsets: offsets.collect(), ..Default::default() });
        }
    }
    Ok(staged)
}

fn status(info: TransactionInfo) -> v1::TransactionStatus {
    let kind = match (info.name.half_id(), info.producer.id) {
        (Some(_), _) => "half",
        (None, 0) => "native",
        (None, _) => "kafka",
    };
    let state = match info.state {
        TransactionState::Idle => "idle",
        TransactionState::Open => "open",
        TransactionState::Parked => "parked",
        TransactionState::Committing => "committing",
        TransactionState::Aborting => "aborting",
        TransactionState::Committed => "committed",
        TransactionState::Aborted => "aborted",
    };
    let participant = |Participant { topic, partition, group, has_leader }| {
        let obstacle = if has_leader { "" } else { "it has no leader" }.to_owned();
        v1::TransactionParticipant { topic, partition, group, obstacle }
    };
    v1::TransactionStatus {
        name: info.name.scope().to_owned(),
        id: info.name.half_id().unwrap_or_default().to_owned(),
        kind: kind.to_owned(),
        state: state.to_owned(),
        started_ms: info.started_ms,
        due_ms: info.due_ms,
        checks: info.checks,
        staged_bytes: info.staged_bytes,
        participants: info.participants.into_iter().map(participant).collect(),
    }
}

impl GrpcContext {
    async fn publishes(
        &self,
        session: &Session,
        all: Vec<v1::TransactionPublish>,
    ) -> Result<Vec<StagedPublish>, Error> {
        let mut staged = Vec::new();
        for v1::TransactionPublish { topic, partition, messages, topic_id } in all {
            if messages.iter().any(|message| message.deliver_at_ms.is_some()) {
                let text = "a transaction cannot schedule messages; omit deliver_at_ms";
                return Err(Error::new(ErrorKind::InvalidDeliverAt, text));
            }
            let topic = Names(&session.namespace).full(&topic)?;
            // another broker may have created it a moment ago
            self.once_known(|| self.topic_route(session, Action::Publish, &topic)).await?;
            let records = messages.into_iter().map(record).collect();
            staged.push(StagedPublish { topic, topic_id, partition, records, due_ms: Vec::new() });
        }
        Ok(staged)
    }
}

#[weir_rpc::async_service]
impl Transactions for GrpcContext {
    async fn init_transactions(
        &self,
        request: Request<v1::InitTransactionsRequest>,
    ) -> RpcResult<v1::InitTransactionsResponse> {
        let session = self.session(&request);
        let name = name(&session, &request.get_ref().transactional_id).or_status()?;
        let epoch = self.transactions.init(&session, &name).await.or_status()?;
        Ok(Response::new(v1::InitTransactionsResponse { epoch }))
    }

    async fn commit(&self, request: Request<v1::CommitRequest>) -> RpcResult<v1::CommitResponse> {
        let session = self.session(&request);
        let request = request.into_inner();
        let name = name(&session, &request.transactional_id).or_status()?;
        let commit = NativeCommit {
            epoch: request.epoch,
            sequence: request.sequence,
            publishes: self.publishes(&session, request.publishes).await.or_status()?,
            acks: acks(&session, request.acks).or_status()?,
            waits: request.wait_applied,
        };
        self.transactions.commit(&session, &name, commit).await.or_status()?;
        Ok(Response::new(v1::CommitResponse {}))
    }

    async fn prepare(
        &self,
        request: Request<v1::PrepareRequest>,
    ) -> RpcResult<v1::PrepareResponse> {
        let session = self.session(&request);
        let request = request.into_inner();
        let id = if request.id.is_empty() { TransactionName::random_id() } else { request.id };
        let half = name(&session, &request.group).and_then(|group| group.half(&id)).or_status()?;
        let policy = CheckPolicy {
            after_ms: request.check_after_ms.unwrap_or(CHECKS_DEFAULT.after_ms),
            interval_ms: request.check_interval_ms.unwrap_or(CHECKS_DEFAULT.interval_ms),
            checks_max: request.checks_max.unwrap_or(CHECKS_DEFAULT.checks_max),
        };
        let publishes = self.publishes(&session, request.publishes).await.or_status()?;
        self.transactions.prepare(&session, &half, publishes, policy).await.or_status()?;
        Ok(Response::new(v1::PrepareResponse { id }))
    }

    async fn decide(&self, request: Request<v1::DecideRequest>) -> RpcResult<v1::DecideResponse> {
        let session = self.session(&request);
        let request = request.into_inner();
        let half = name(&session, &request.group).and_then(|g| g.half(&request.id)).or_status()?;
        let commits = match request.decision() {
            v1::Decision::Commit => Some(true),
            v1::Decision::Rollback => Some(false),
            v1::Decision::Unknown => None,
            v1::Decision::Unspecified => {
                let text = "the decision is missing; use COMMIT, ROLLBACK or UNKNOWN";
                return Err(Error::new(ErrorKind::InvalidTransaction, text)).or_status();
            }
        };
        let decided = self.transactions.decide(&session, &half, commits, request.wait_applied);
        decided.await.or_status()?;
        Ok(Response::new(v1::DecideResponse {}))
    }

    async fn check(&self, request: Request<v1::CheckRequest>) -> RpcResult<v1::CheckResponse> {
        let session = self.session(&request);
        let answers = self.answers(&request);
        let v1::CheckRequest { group, wait_ms } = request.into_inner();
        let group = name(&session, &group).or_status()?;
        let wait = Duration::from_millis(wait_ms.into()).min(WAIT_MAX);
        let due = self.transactions.checks(&session, &group, wait).await.or_status()?;
        let question = |Question { name, checks, topic, record }| v1::CheckQuestion {
            id: name.half_id().unwrap_or_default().to_owned(),
            checks,
            topic,
            message: Some(record.into()),
        };
        let questions = due.into_iter().map(question).collect();
        Ok(response::within(v1::CheckResponse { questions }, || answers).await)
    }

    async fn list_transactions(
        &self,
        request: Request<v1::ListTransactionsRequest>,
    ) -> RpcResult<v1::ListTransactionsResponse> {
        let session = self.session(&request);
        let v1::ListTransactionsRequest { all, page_token, all_namespaces } = request.get_ref();
        let scope =
            ListScope { includes_ended: *all, only_here: false, all_namespaces: *all_namespaces };
        // A token is only compared with names.
        let after = TransactionName::new(page_token.as_str());
        let page = self.transactions.list(&session, Some(&after), scope).await.or_status()?;
        let next_page_token = page.last().map(|last| last.name.to_string()).unwrap_or_default();
        let transactions = page.into_iter().map(status).collect();
        let page = v1::ListTransactionsResponse { transactions, next_page_token };
        Ok(self.charged(&request, page).await)
    }

    async fn get_transaction(
        &self,
        request: Request<v1::TransactionRequest>,
    ) -> RpcResult<v1::TransactionStatus> {
        let session = self.session(&request);
        let name = named(&session, request.get_ref()).or_status()?;
        let info = self.transactions.describe(&session, &name).await.or_status()?;
        Ok(self.charged(&request, status(info)).await)
    }

    async fn abort_transaction(
        &self,
        request: Request<v1::TransactionRequest>,
    ) -> RpcResult<v1::DecideResponse> {
        let session = self.session(&request);
        let name = named(&session, request.get_ref()).or_status()?;
        self.transactions.abort(&session, &name).await.or_status()?;
        Ok(Response::new(v1::DecideResponse {}))
    }

    async fn resume_transaction(
        &self,
        request: Request<v1::TransactionRequest>,
    ) -> RpcResult<v1::DecideResponse> {
        let session = self.session(&request);
        let name = named(&session, request.get_ref()).or_status()?;
        self.transactions.resume(&session, &name).await.or_status()?;
        Ok(Response::new(v1::DecideResponse {}))
    }
}
