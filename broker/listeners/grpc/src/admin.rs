//! Administration of topics, subscriptions and brokers. Every call can be repeated.

use crate::{GrpcContext, change};
use tonic::{Request, Response};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::model::{ApplySubscription, ApplyTopic, Delete, TakeSnapshot};
use weir_proto::v1::admin_server::Admin;
use weir_proto::{limits, v1};
use weir_rpc::api::RpcResult;
use weir_rpc::declare;
use weir_rpc::names::Names;
use weir_rpc::status::OrStatus as _;

pub(crate) fn delete(
    request: v1::DeleteRequest,
    parse_name: impl Fn(&str) -> Result<String, Error>,
) -> Result<Delete, Error> {
    let v1::DeleteRequest { name, owner_uid, release } = request;
    Ok(Delete { name: parse_name(&name)?, owner_uid: declare::owner_uid(owner_uid)?, release })
}

fn deletion(names: Names<'_>, request: v1::DeleteRequest) -> Result<Delete, Error> {
    delete(request, |name| names.full(name))
}

fn topic(names: Names<'_>, request: v1::ApplyTopicRequest) -> Result<ApplyTopic, Error> {
    Ok(ApplyTopic {
        name: names.full(&request.name)?,
        spec: declare::topic(request.spec)?,
        owner_uid: declare::owner_uid(request.owner_uid)?,
        generation: request.generation,
        placements: Vec::new(),
    })
}

pub(crate) fn subscription(
    names: Names<'_>,
    request: v1::ApplySubscriptionRequest,
) -> Result<ApplySubscription, Error> {
    Ok(ApplySubscription {
        name: names.full(&request.name)?,
        spec: declare::subscription(request.spec.map(|spec| names.qualify(spec)))?,
        owner_uid: declare::owner_uid(request.owner_uid)?,
        generation: request.generation,
        ..Default::default()
    })
}

fn snapshot(names: Names<'_>, request: v1::SnapshotRequest) -> Result<TakeSnapshot, Error> {
    let subscription = names.full(&request.subscription)?;
    declare::snapshot_name(&request.name)?;
    Ok(TakeSnapshot { subscription, name: request.name })
}

/// Response with the version of the metadata that contains a change.
pub(crate) fn applied(version: Result<u64, Error>) -> RpcResult<v1::ApplyResponse> {
    Ok(Response::new(v1::ApplyResponse { version: version.or_status()? }))
}

/// Implements a service. Each of its `changes` has a function that reads the request, and is passed
/// to the method of the facade with the same name.
macro_rules! service {
    ($service:ident, changes { $($name:ident($request:ident) = $read:expr,)* } $($others:tt)*) => {
        #[weir_rpc::async_service]
        impl $service for GrpcContext {
            $(async fn $name(&self, call: Request<v1::$request>) -> RpcResult<v1::ApplyResponse> {
                let session = self.session(&call);
                let read: fn(weir_rpc::names::Names<'_>, v1::$request) -> Result<_, Error> = $read;
                let names = weir_rpc::names::Names(&session.namespace);
                let change = read(names, call.into_inner()).or_status()?;
                applied(self.broker.$name(&session, change).await)
            })*

            $($others)*
        }
    };
}
pub(crate) use service;

service! {
    Admin,
    changes {
        apply_topic(ApplyTopicRequest) = topic,
        delete_topic(DeleteRequest) = deletion,
        apply_subscription(ApplySubscriptionRequest) = subscription,
        delete_subscription(DeleteRequest) = deletion,
        take_snapshot(SnapshotRequest) = snapshot,
        delete_snapshot(SnapshotRequest) = snapshot,
    }

    async fn change_topic(
        &self,
        request: Request<v1::ChangeTopicRequest>,
    ) -> RpcResult<v1::ApplyResponse> {
        let session = self.session(&request);
        applied(change::topic(&self.broker, &session, request.into_inner()).await)
    }

    async fn change_subscription(
        &self,
        request: Request<v1::ChangeSubscriptionRequest>,
    ) -> RpcResult<v1::ApplyResponse> {
        let session = self.session(&request);
        applied(change::subscription(&self.broker, &session, request.into_inner()).await)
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
