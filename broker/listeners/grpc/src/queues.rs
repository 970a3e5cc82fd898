//! Declarations of queues, and their policies. Every call can be repeated.

use crate::admin::{applied, delete};
use crate::{GrpcContext, pages};
use tonic::{Request, Response};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::queues::Definitions;
use weir_proto::queues::{CHECKED_DEFINITIONS_MAX, CHECKED_QUEUES_MAX, DEFINITIONS_MAX, arguments};
use weir_proto::v1;
use weir_proto::v1::queues_server::Queues;
use weir_rpc::api::RpcResult;
use weir_rpc::declare::{self, queues};
use weir_rpc::names::Names;
use weir_rpc::status::OrStatus as _;

/// Policies of a page. That many of the largest have 2 MiB.
const PAGE_LENGTH: usize = 500;

/// Returns the number of definitions in a request, unless it has too many.
fn count(request: &v1::DeclareDefinitionsRequest) -> Result<usize, Error> {
    let count = request.exchanges.len() + request.queues.len() + request.bindings.len();
    let text = if !request.validate_only && count > DEFINITIONS_MAX {
        format!("a request may have {DEFINITIONS_MAX} definitions; send several")
    } else if count > CHECKED_DEFINITIONS_MAX || request.queues.len() > CHECKED_QUEUES_MAX {
        format!(
            "a check may have {CHECKED_DEFINITIONS_MAX} definitions with {CHECKED_QUEUES_MAX} \
             queues; take one virtual host at a time"
        )
    } else {
        return Ok(count);
    };
    Err(Error::new(ErrorKind::InvalidSpec, text))
}

async fn definitions(
    names: Names<'_>,
    request: v1::DeclareDefinitionsRequest,
) -> Result<Definitions, Error> {
    let mut all = Definitions::default();
    for exchange in request.exchanges {
        let name = names.full(&exchange.name)?;
        let spec = queues::exchange(&name, exchange.spec)?;
        all.exchanges.push((name, spec));
        tokio::task::consume_budget().await;
    }
    for queue in request.queues {
        let name = names.full(&queue.name)?;
        let invalid = |why| Error::new(ErrorKind::InvalidSpec, format!("queue {name}: {why}"));
        let arguments = arguments(queue.arguments).map_err(invalid)?;
        all.queues.push(declare::queue_spec(&name, &arguments, false)?);
        tokio::task::consume_budget().await;
    }
    for binding in request.bindings {
        all.bindings.push(queues::binding(names, binding)?);
        tokio::task::consume_budget().await;
    }
    Ok(all)
}

#[weir_rpc::async_service]
impl Queues for GrpcContext {
    async fn declare_definitions(
        &self,
        request: Request<v1::DeclareDefinitionsRequest>,
    ) -> RpcResult<v1::ApplyResponse> {
        let session = self.session(&request);
        let is_large = count(request.get_ref()).or_status()? > DEFINITIONS_MAX;
        let _turn = is_large.then(|| self.queues.admit_large_check()).transpose().or_status()?;

        let validate_only = request.get_ref().validate_only;
        let all = definitions(Names(&session.namespace), request.into_inner()).await.or_status()?;
        if validate_only {
            return applied(self.queues.check_definitions(&session, &all).await);
        }
        applied(self.queues.declare_definitions(&session, all).await)
    }

    async fn apply_queue_policy(
        &self,
        request: Request<v1::ApplyQueuePolicyRequest>,
    ) -> RpcResult<v1::ApplyResponse> {
        let session = self.session(&request);
        let v1::ApplyQueuePolicyRequest { policy, validate_only, preceding } = request.into_inner();
        let policy = policy.unwrap_or_default();
        let convert = |policy| queues::policy(Names(&session.namespace), policy);

        if validate_only {
            let all = preceding.into_iter().chain([policy]).map(convert);
            return applied(self.queues.check_policies(&session, all).await);
        }
        if !preceding.is_empty() {
            let text = "preceding needs validate_only; apply one policy in each request";
            return applied(Err(Error::new(ErrorKind::InvalidSpec, text)));
        }
        applied(self.queues.apply_policy(&session, convert(policy).or_status()?).await)
    }

    async fn delete_queue_policy(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> RpcResult<v1::ApplyResponse> {
        let session = self.session(&request);
        let names = Names(&session.namespace);
        let change = delete(request.into_inner(), |name| names.full(name)).or_status()?;
        applied(self.queues.delete_policy(&session, change).await)
    }

    async fn get_queue_policy(
        &self,
        request: Request<v1::GetQueuePolicyRequest>,
    ) -> RpcResult<v1::QueuePolicy> {
        let session = self.session(&request);
        let name = Names(&session.namespace).full(&request.get_ref().name).or_status()?;
        let missing = || Error::new(ErrorKind::NotFound, format!("policy {name} does not exist"));
        let found = self.queues.policy(&session, &name).or_status()?;
        Ok(Response::new(queues::policy_declared(&found.ok_or_else(missing).or_status()?)))
    }

    async fn list_queue_policies(
        &self,
        request: Request<v1::ListQueuePoliciesRequest>,
    ) -> RpcResult<v1::ListQueuePoliciesResponse> {
        let session = self.session(&request);
        let from = pages::bounded(&request.get_ref().page_token).or_status()?;
        let found = self.queues.policies(&session, from, PAGE_LENGTH + 1);
        let page = v1::ListQueuePoliciesResponse {
            policies: found.iter().take(PAGE_LENGTH).map(queues::policy_declared).collect(),
            next_page_token: found
                .get(PAGE_LENGTH)
                .map(|next| next.name.clone())
                .unwrap_or_default(),
        };
        Ok(self.charged(&request, page).await)
    }
}
