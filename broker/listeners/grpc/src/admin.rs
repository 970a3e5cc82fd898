//! Administration of topics, subscriptions and brokers. Every call can be repeated.

use crate::GrpcContext;
use tonic::{Request, Response};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::model::{ApplySubscription, ApplyTopic, Delete, TakeSnapshot};
use weir_proto::v1::admin_server::Admin;
use weir_proto::{limits, v1};
use weir_rpc::api::RpcResult;
use weir_rpc::declare;
use weir_rpc::names::Names;
use weir_rpc::status::OrStatus as _;
use weir_security::Session;

pub(crate) fn delete(
    request: v1::DeleteRequest,
    parse_name: impl Fn(&str) -> Result<String, Error>,
) -> Result<Delete, Error> {
    let v1::DeleteRequest { name, owner_uid, release } = request;
    Ok(Delete { name: parse_name(&name)?, owner_uid: declare::owner_uid(owner_uid)?, release })
}

fn snapshot(session: &Session, request: v1::SnapshotRequest) -> Result<TakeSnapshot, Error> {
    let subscription = Names(&session.namespace).full(&request.subscription)?;
    declare::snapshot_name(&request.name)?;
    Ok(TakeSnapshot { subscription, name: request.name })
}

/// Response with the version of the metadata that contains a change.
pub(crate) fn applied(version: Result<u64, Error>) -> RpcResult<v1::ApplyResponse> {
    Ok(Response::new(v1::ApplyResponse { version: version.or_status()? }))
}

#[tonic::async_trait]
impl Admin for GrpcContext {
    async fn apply_topic(
        &self,
        request: Request<v1::ApplyTopicRequest>,
    ) -> RpcResult<v1::ApplyResponse> {
        let session = self.session(&request);
        let request = request.into_inner();
        let change = ApplyTopic {
            name: Names(&session.namespace).full(&request.name).or_status()?,
            spec: declare::topic(request.spec).or_status()?,
            owner_uid: declare::owner_uid(request.owner_uid).or_status()?,
            generation: request.generation,
            placements: Vec::new(),
        };
        applied(self.broker.apply_topic(&session, change).await)
    }

    async fn delete_topic(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> RpcResult<v1::ApplyResponse> {
        let session = self.session(&request);
        let change = delete(request.into_inner(), |name| Names(&session.namespace).full(name))
            .or_status()?;
        applied(self.broker.delete_topic(&session, change).await)
    }

    async fn apply_subscription(
        &self,
        request: Request<v1::ApplySubscriptionRequest>,
    ) -> RpcResult<v1::ApplyResponse> {
        let session = self.session(&request);
        let request = request.into_inner();
        let change = ApplySubscription {
            name: Names(&session.namespace).full(&request.name).or_status()?,
            spec: declare::subscription(request.spec.map(|s| Names(&session.namespace).qualify(s)))
                .or_status()?,
            owner_uid: declare::owner_uid(request.owner_uid).or_status()?,
            generation: request.generation,
        };
        applied(self.broker.apply_subscription(&session, change).await)
    }

    async fn delete_subscription(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> RpcResult<v1::ApplyResponse> {
        let session = self.session(&request);
        let change = delete(request.into_inner(), |name| Names(&session.namespace).full(name))
            .or_status()?;
        applied(self.broker.delete_subscription(&session, change).await)
    }

    async fn take_snapshot(
        &self,
        request: Request<v1::SnapshotRequest>,
    ) -> RpcResult<v1::ApplyResponse> {
        let session = self.session(&request);
        let change = snapshot(&session, request.into_inner()).or_status()?;
        applied(self.broker.take_snapshot(&session, change).await)
    }

    async fn delete_snapshot(
        &self,
        request: Request<v1::SnapshotRequest>,
    ) -> RpcResult<v1::ApplyResponse> {
        let session = self.session(&request);
        let of = snapshot(&session, request.into_inner()).or_status()?;
        applied(self.broker.delete_snapshot(&session, of).await)
    }

    async fn open_redrive(
        &self,
        request: Request<v1::OpenRedriveRequest>,
    ) -> RpcResult<v1::OpenRedriveResponse> {
        let session = self.session(&request);
        let subscription =
            Names(&session.namespace).full(&request.get_ref().subscription).or_status()?;
        let positions = self.broker.open_redrive(&session, subscription).await.or_status()?;
        Ok(Response::new(v1::OpenRedriveResponse { positions }))
    }

    async fn add_broker(
        &self,
        request: Request<v1::AddBrokerRequest>,
    ) -> RpcResult<v1::AddBrokerResponse> {
        let session = self.session(&request);
        let name = declare::broker_name(request.into_inner().name).or_status()?;
        let id = self.broker.add_broker(&session, name).await.or_status()?;
        Ok(Response::new(v1::AddBrokerResponse { id }))
    }

    async fn drain_broker(
        &self,
        request: Request<v1::DrainBrokerRequest>,
    ) -> RpcResult<v1::ApplyResponse> {
        let session = self.session(&request);
        let v1::DrainBrokerRequest { id, cancel } = request.into_inner();
        applied(self.broker.drain_broker(&session, id, cancel).await)
    }

    async fn set_broker_rack(
        &self,
        request: Request<v1::SetBrokerRackRequest>,
    ) -> RpcResult<v1::ApplyResponse> {
        let session = self.session(&request);
        let v1::SetBrokerRackRequest { id, rack } = request.into_inner();
        let rack = declare::rack(rack).or_status()?;
        applied(self.broker.set_broker_rack(&session, id, rack).await)
    }

    async fn finalize_upgrade(
        &self,
        request: Request<v1::FinalizeUpgradeRequest>,
    ) -> RpcResult<v1::FinalizeUpgradeResponse> {
        let feature_level = self.broker.finalize_upgrade(&self.session(&request)).await;
        let feature_level = feature_level.or_status()?;
        Ok(Response::new(v1::FinalizeUpgradeResponse { feature_level }))
    }

    async fn set_log_level(
        &self,
        request: Request<v1::SetLogLevelRequest>,
    ) -> RpcResult<v1::ApplyResponse> {
        let filter = &request.get_ref().filter;
        applied(self.broker.configure(&self.session(&request), "log filter", || {
            limits::LOG_FILTER.check_chars(filter).map_err(declare::out_of_bounds)?;
            (self.set_log_filter)(filter).map_err(|e| Error::new(ErrorKind::InvalidFilter, e))
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_rpc::names::full_name;

    #[test]
    fn a_deletion_holds_a_name_and_a_uid_of_bounded_length() {
        let request = |uid: usize| v1::DeleteRequest {
            name: "t".into(),
            owner_uid: "u".repeat(uid),
            ..Default::default()
        };
        assert_eq!(
            delete(request(limits::OWNER_UID_CHARS_MAX), full_name).unwrap().name,
            "default/t"
        );
        assert_eq!(
            delete(request(limits::OWNER_UID_CHARS_MAX + 1), full_name).unwrap_err().kind,
            ErrorKind::InvalidOwnerUid
        );
    }
}
