//! Backups and restores.

use crate::GrpcContext;
use crate::admin::{applied, subscription};
use crate::groups::group_name;
use tonic::{Request, Response};
use weir_engine::error::Error;
use weir_engine::facade::fetch::TopicPartition;
use weir_engine::facade::{EndsPage, SavedPart, SavedPosition};
use weir_engine::memory::budget::ANSWER_BYTES_MAX;
use weir_engine::model::{ApplyTopic, LogBatch, OffsetRange, RestoreCommit};
use weir_proto::v1;
use weir_proto::v1::backup_server::Backup;
use weir_rpc::api::RpcResult;
use weir_rpc::declare;
use weir_rpc::names::Names;
use weir_rpc::response::{self, EncodedResponse};
use weir_rpc::status::OrStatus as _;
use weir_security::Session;

fn partition(session: &Session, of: Option<v1::BackupPartition>) -> Result<TopicPartition, Error> {
    let v1::BackupPartition { topic, topic_id, partition } = of.unwrap_or_default();
    Ok(TopicPartition { topic: Names(&session.namespace).any(&topic)?, topic_id, partition })
}

fn position_to_wire(
    SavedPosition { subscription, offset, acked }: SavedPosition,
) -> v1::SavedPosition {
    let acked = acked.iter().map(|r| v1::OffsetRange { start: r.start, end: r.end }).collect();
    v1::SavedPosition { subscription, offset, acked }
}

fn position(v1::SavedPosition { subscription, offset, acked }: v1::SavedPosition) -> SavedPosition {
    let acked = acked.iter().map(|r| OffsetRange { start: r.start, end: r.end }).collect();
    SavedPosition { subscription, offset, acked }
}

fn batch(v1::Batch { base_offset, count, append_time_ms, batch, .. }: v1::Batch) -> LogBatch {
    LogBatch { base_offset, count, term: 0, append_time_ms, data: batch }
}

impl GrpcContext {
    /// Session of a request, which is refused before anything else unless it is an administrator's.
    fn administrator<T>(&self, request: &Request<T>) -> Result<Session, tonic::Status> {
        let session = self.session(request);
        self.authorize_backup(&session).or_status()?;
        Ok(session)
    }
}

#[weir_rpc::async_service]
impl Backup for GrpcContext {
    async fn read_positions(
        &self,
        request: Request<v1::ReadPositionsRequest>,
    ) -> RpcResult<v1::ReadPositionsResponse> {
        let session = self.administrator(&request)?;
        let answers = self.budget().status(self.connection(&request));
        let v1::ReadPositionsRequest { of, page } = request.into_inner();
        let of = partition(&session, of).or_status()?;
        let held = answers.take(ANSWER_BYTES_MAX).await;
        let (positions, next) = self.saved_positions(&session, &of, page).await.or_status()?;
        let positions = positions.into_iter().map(position_to_wire).collect();
        let page = v1::ReadPositionsResponse { positions, next_page: next.unwrap_or(0) };
        Ok(response::once(Default::default(), EncodedResponse::new(&page, held)))
    }

    async fn read_groups(
        &self,
        request: Request<v1::ReadGroupsRequest>,
    ) -> RpcResult<v1::ListGroupsResponse> {
        let session = self.administrator(&request)?;
        let v1::ReadGroupsRequest { namespace, page } = request.get_ref().clone();
        declare::part(&namespace).or_status()?;
        let session = Session { namespace: namespace.into(), ..session };
        let page = self.page_of_groups(&session, &page.unwrap_or_default()).await.or_status()?;
        Ok(self.charged(&request, page).await)
    }

    async fn await_transactions(
        &self,
        request: Request<v1::AwaitTransactionsRequest>,
    ) -> RpcResult<v1::AwaitTransactionsResponse> {
        self.administrator(&request)?;
        let last_steps = self.transactions.flush().await.or_status()?;
        Ok(Response::new(v1::AwaitTransactionsResponse { last_steps }))
    }

    async fn read_transaction_ends(
        &self,
        request: Request<v1::ReadTransactionEndsRequest>,
    ) -> RpcResult<v1::ReadTransactionEndsResponse> {
        let session = self.administrator(&request)?;
        let answers = self.budget().status(self.connection(&request));
        let v1::ReadTransactionEndsRequest { of, offset, page } = request.into_inner();
        let of = partition(&session, of).or_status()?;
        let held = answers.take(ANSWER_BYTES_MAX).await;
        let page = match self.transaction_ends(&session, &of, offset, page).await.or_status()? {
            EndsPage::Read(found) => {
                let ends = found.ends.iter().map(|end| v1::TransactionEnd {
                    offset: end.offset,
                    producer_id: end.producer,
                    coordinator: end.coordinator,
                    step: end.step,
                    decided_ms: end.decided_ms,
                });
                v1::ReadTransactionEndsResponse {
                    ends: ends.collect(),
                    next_page: found.next_index,
                    next_offset: found.next_offset,
                    cold_end: 0,
                }
            }
            EndsPage::ColdBefore(cold_end) => {
                v1::ReadTransactionEndsResponse { cold_end, ..Default::default() }
            }
        };
        Ok(response::once(Default::default(), EncodedResponse::new(&page, held)))
    }

    async fn begin_restore(
        &self,
        request: Request<v1::BeginRestoreRequest>,
    ) -> RpcResult<v1::RestoreResponse> {
        let restore = self.broker.begin_restore(&self.session(&request)).await.or_status()?;
        Ok(Response::new(v1::RestoreResponse { restore }))
    }

    async fn stage_topic(
        &self,
        request: Request<v1::StageTopicRequest>,
    ) -> RpcResult<v1::StageTopicResponse> {
        let session = self.administrator(&request)?;
        let v1::StageTopicRequest { restore, number, name, spec, schedule_partitions } =
            request.into_inner();
        let name = Names(&session.namespace).full(&name).or_status()?;
        let spec = declare::topic(spec).or_status()?;
        let schedule_partitions = schedule_partitions.min(spec.partitions);
        let topic = ApplyTopic { name, spec, ..Default::default() };
        let staged = self.broker.stage_topic(&session, restore, number, topic, schedule_partitions);
        let ([topic, schedule], version) = staged.await.or_status()?;
        Ok(Response::new(v1::StageTopicResponse { topic, schedule, version }))
    }

    async fn restore_part(
        &self,
        request: Request<v1::RestorePartRequest>,
    ) -> RpcResult<v1::RestorePartResponse> {
        let session = self.administrator(&request)?;
        let v1::RestorePartRequest { restore, to, offset, start_offset, batches, positions } =
            request.into_inner();
        let to = partition(&session, to).or_status()?;
        let part = SavedPart {
            offset,
            start: start_offset,
            batches: batches.into_iter().map(batch).collect(),
            positions: positions.into_iter().map(position).collect(),
        };
        let end_offset =
            self.broker.restore_part(&session, restore, &to, part).await.or_status()?;
        Ok(Response::new(v1::RestorePartResponse { end_offset }))
    }

    async fn restore_group(
        &self,
        request: Request<v1::ResetGroupRequest>,
    ) -> RpcResult<v1::ResetGroupResponse> {
        let session = self.administrator(&request)?;
        let v1::ResetGroupRequest { name, topics } = request.into_inner();
        let name = group_name(&session, &name).or_status()?;
        let topic = |of: v1::GroupTopic| {
            let offsets = of.offsets.iter().map(|o| (o.partition, o.offset)).collect();
            Ok((Names(&session.namespace).any(&of.name)?, offsets))
        };
        let topics: Vec<_> =
            topics.into_iter().map(topic).collect::<Result<_, Error>>().or_status()?;
        let reset = self.broker.groups.reset(&session, &name, &topics).await;
        reset.map_err(Error::from).or_status()?;
        Ok(Response::new(v1::ResetGroupResponse {}))
    }

    async fn seal_partition(
        &self,
        request: Request<v1::SealPartitionRequest>,
    ) -> RpcResult<v1::SealPartitionResponse> {
        let session = self.administrator(&request)?;
        let v1::SealPartitionRequest { restore, of, copied_end } = request.into_inner();
        let of = partition(&session, of).or_status()?;
        self.broker.seal_partition(&session, restore, &of, copied_end).await.or_status()?;
        Ok(Response::new(v1::SealPartitionResponse {}))
    }

    async fn commit_restore(
        &self,
        request: Request<v1::CommitRestoreRequest>,
    ) -> RpcResult<v1::ApplyResponse> {
        let session = self.administrator(&request)?;
        let v1::CommitRestoreRequest { restore, topics, subscriptions, sealed, mut queues } =
            request.into_inner();
        let subscriptions = subscriptions.into_iter().map(|change| {
            let mut change = subscription(Names(&session.namespace), change)?;
            change.queue = queues.remove(&change.name).map(declare::queues::queue).map(Box::new);
            Ok(change)
        });
        let subscriptions = subscriptions.collect::<Result<_, Error>>().or_status()?;
        let commit = RestoreCommit { topics, subscriptions, sealed };
        applied(self.broker.commit_restore(&session, restore, commit).await)
    }

    async fn restore_exchange(
        &self,
        request: Request<v1::RestoreExchangeRequest>,
    ) -> RpcResult<v1::RestoreExchangeResponse> {
        let session = self.administrator(&request)?;
        let v1::RestoreExchangeRequest { name, spec } = request.into_inner();
        let name = Names(&session.namespace).full(&name).or_status()?;
        let spec = declare::queues::exchange(&name, spec).or_status()?;
        self.queues.restore_exchange(&session, &name, spec).await.or_status()?;
        Ok(Response::new(v1::RestoreExchangeResponse {}))
    }

    async fn abort_restore(
        &self,
        request: Request<v1::AbortRestoreRequest>,
    ) -> RpcResult<v1::RestoreResponse> {
        let session = self.session(&request);
        let aborted = self.broker.abort_restore(&session, request.get_ref().restore).await;
        Ok(Response::new(v1::RestoreResponse { restore: aborted.or_status()? }))
    }
}
