//! The balance of the cluster, and manual moves.

use crate::GrpcContext;
use tonic::{Request, Response};
use weir_engine::balancing::{Balance, CancelRequest, MoveRequest};
use weir_proto::v1;
use weir_proto::v1::balancing_server::Balancing;
use weir_rpc::api::RpcResult;
use weir_rpc::names::Names;
use weir_rpc::status::OrStatus as _;

fn to_wire(balance: Balance) -> v1::Balance {
    let brokers = balance.brokers.into_iter().map(|usage| v1::BrokerUsage {
        broker: usage.broker,
        capacity_bytes: usage.capacity_bytes,
        used_bytes: usage.used_bytes,
        replica_bytes: usage.replica_bytes,
        load: usage.load,
    });
    let moves = balance.moves.into_iter().map(|change| v1::PartitionMove {
        topic: change.topic,
        partition: change.partition,
        from_brokers: change.from,
        to_brokers: change.to,
        leader: change.leader,
        reason: change.reason,
        total_bytes: change.total_bytes,
        remaining_bytes: change.remaining_bytes,
        state: change.state,
        obstacle: change.obstacle,
    });
    let goals = balance.unmet_goals.into_iter().map(|unmet| v1::UnmetGoal {
        goal: unmet.goal,
        broker: unmet.broker,
        percent: unmet.percent,
        cause: unmet.cause,
        remedy: unmet.remedy,
    });

    v1::Balance {
        state: balance.state,
        brokers: brokers.collect(),
        moves: moves.collect(),
        running: balance.running,
        waiting: balance.waiting,
        blocked: balance.blocked,
        remaining_bytes: balance.remaining_bytes,
        remaining_ms: balance.remaining_ms,
        unmet_goals: goals.collect(),
    }
}

#[weir_rpc::async_service]
impl Balancing for GrpcContext {
    async fn get_balance(&self, request: Request<v1::GetBalanceRequest>) -> RpcResult<v1::Balance> {
        let balance = self.broker.balance(&self.session(&request)).await.or_status()?;
        Ok(self.charged(&request, to_wire(balance)).await)
    }

    async fn move_partition(
        &self,
        request: Request<v1::MovePartitionRequest>,
    ) -> RpcResult<v1::MovePartitionResponse> {
        let session = self.session(&request);
        let request = request.into_inner();
        let wanted = MoveRequest {
            topic: Names(&session.namespace).full(&request.topic).or_status()?,
            partition: request.partition,
            from: request.from_broker,
            to: request.to_broker,
        };

        let version = self.broker.move_partition(&session, wanted).await.or_status()?;
        Ok(Response::new(v1::MovePartitionResponse { version }))
    }

    async fn cancel_move(
        &self,
        request: Request<v1::CancelMoveRequest>,
    ) -> RpcResult<v1::CancelMoveResponse> {
        let session = self.session(&request);
        let request = request.into_inner();
        let wanted = CancelRequest {
            topic: Names(&session.namespace).full(&request.topic).or_status()?,
            partition: request.partition,
        };

        let version = self.broker.cancel_move(&session, wanted).await.or_status()?;
        Ok(Response::new(v1::CancelMoveResponse { version }))
    }
}
