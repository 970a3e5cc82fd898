//! Exchanges and their bindings. Every call can be repeated.

use crate::admin::{applied, delete};
use crate::{GrpcContext, pages};
use tonic::{Request, Response};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::model::{ApplyExchange, BoundBy, Exchange};
use weir_proto::v1;
use weir_proto::v1::exchanges_server::Exchanges;
use weir_rpc::api::RpcResult;
use weir_rpc::declare::{self, queues};
use weir_rpc::names::Names;
use weir_rpc::status::OrStatus as _;

/// Elements of a page. That many of the largest bindings have 2 MiB.
const PAGE_LENGTH: usize = 500;

fn change(names: Names<'_>, request: v1::ApplyExchangeRequest) -> Result<ApplyExchange, Error> {
    let v1::ApplyExchangeRequest { name, spec, owner_uid, generation, bindings } = request;
    let name = names.full(&name)?;
    let listed = |mut binding: v1::Binding| {
        if binding.source.is_empty() {
            binding.source.clone_from(&name);
        }
        queues::binding(names, binding)
    };
    Ok(ApplyExchange {
        spec: queues::exchange(&name, spec)?,
        owner_uid: declare::owner_uid(owner_uid)?,
        generation,
        bindings: bindings.into_iter().map(listed).collect::<Result<_, _>>()?,
        name,
    })
}

impl GrpcContext {
    fn with_policy(&self, exchange: Exchange) -> v1::Exchange {
        let policy = self.queues.policy_of_exchange(&exchange.name).unwrap_or_default();
        v1::Exchange {
            policy_alternate: policy.exchange("alternate-exchange").unwrap_or_default(),
            policy: policy.name,
            ..queues::exchange_declared(exchange)
        }
    }

    async fn change_binding(
        &self,
        request: Request<v1::Binding>,
        is_wanted: bool,
    ) -> RpcResult<v1::ApplyResponse> {
        let session = self.session(&request);
        let binding =
            queues::binding(Names(&session.namespace), request.into_inner()).or_status()?;
        applied(self.queues.change_binding(&session, binding, is_wanted).await)
    }
}

#[weir_rpc::async_service]
impl Exchanges for GrpcContext {
    async fn apply_exchange(
        &self,
        request: Request<v1::ApplyExchangeRequest>,
    ) -> RpcResult<v1::ApplyResponse> {
        let session = self.session(&request);
        let change = change(Names(&session.namespace), request.into_inner()).or_status()?;
        applied(self.queues.apply_exchange(&session, change).await)
    }

    async fn delete_exchange(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> RpcResult<v1::ApplyResponse> {
        let session = self.session(&request);
        let names = Names(&session.namespace);
        let change = delete(request.into_inner(), |name| names.full(name)).or_status()?;
        applied(self.queues.delete_exchange(&session, change).await)
    }

    async fn bind(&self, request: Request<v1::Binding>) -> RpcResult<v1::ApplyResponse> {
        self.change_binding(request, true).await
    }

    async fn unbind(&self, request: Request<v1::Binding>) -> RpcResult<v1::ApplyResponse> {
        self.change_binding(request, false).await
    }

    async fn get_exchange(
        &self,
        request: Request<v1::GetExchangeRequest>,
    ) -> RpcResult<v1::Exchange> {
        let session = self.session(&request);
        let name = Names(&session.namespace).full(&request.get_ref().name).or_status()?;
        let missing = || Error::new(ErrorKind::NotFound, format!("exchange {name} does not exist"));
        let found = self.queues.exchange(&session, &name).or_status()?;
        Ok(Response::new(self.with_policy(found.ok_or_else(missing).or_status()?)))
    }

    async fn list_exchanges(
        &self,
        request: Request<v1::ListExchangesRequest>,
    ) -> RpcResult<v1::ListExchangesResponse> {
        let session = self.session(&request);
        let from = pages::bounded(&request.get_ref().page_token).or_status()?;
        let mut found = self.queues.exchanges(&session, from, PAGE_LENGTH + 1);
        let next_page_token = found.get(PAGE_LENGTH).map(|next| next.name.clone());
        found.truncate(PAGE_LENGTH);
        let page = v1::ListExchangesResponse {
            exchanges: found.into_iter().map(|exchange| self.with_policy(exchange)).collect(),
            next_page_token: next_page_token.unwrap_or_default(),
        };
        Ok(self.charged(&request, page).await)
    }

    async fn list_bindings(
        &self,
        request: Request<v1::ListBindingsRequest>,
    ) -> RpcResult<v1::ListBindingsResponse> {
        let session = self.session(&request);
        let names = Names(&session.namespace);
        let v1::ListBindingsRequest { exchange, after } = request.get_ref().clone();
        let exchange = names.full(&exchange).or_status()?;
        let after = after.map(|last| queues::binding(names, last)).transpose().or_status()?;
        let found = self.queues.bindings(&session, &exchange, after.as_ref(), PAGE_LENGTH + 1);
        let found = found.or_status()?;
        let status = |(binding, by)| v1::BindingStatus {
            binding: Some(queues::binding_declared(binding)),
            listed: by == BoundBy::List,
        };
        let has_more = found.len() > PAGE_LENGTH;
        let bindings = found.into_iter().take(PAGE_LENGTH).map(status).collect();
        Ok(self.charged(&request, v1::ListBindingsResponse { bindings, has_more }).await)
    }
}
