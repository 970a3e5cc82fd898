//! Questions about grants.

use crate::GrpcContext;
use prost::Message as _;
use tonic::{Request, Response};
use weir_engine::auth::access::{Denial, Object};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::facade::grants::Checked;
use weir_engine::memory::budget::ANSWER_BYTES_MAX;
use weir_proto::v1;
use weir_proto::v1::access_server::Access;
use weir_rpc::api::RpcResult;
use weir_rpc::names::Names;
use weir_rpc::response::{self, EncodedResponse, PREFIX_BYTES};
use weir_rpc::status::{self, OrStatus as _};
use weir_security::{Action, Principal, Session};

/// Limit of a question with its principal and groups, in bytes.
const QUESTION_BYTES_MAX: usize = 16 << 10;

fn to_wire(action: Action) -> v1::Action {
    match action {
        Action::Publish => v1::Action::Publish,
        Action::Read => v1::Action::Read,
        Action::Consume => v1::Action::Consume,
        Action::Seek => v1::Action::Seek,
        Action::Describe => v1::Action::Describe,
        Action::Manage => v1::Action::Manage,
        Action::Administer => v1::Action::Administer,
    }
}

fn permission(session: &Session, of: v1::Permission) -> Result<(Action, Object), Error> {
    let action = Action::ALL.into_iter().find(|action| to_wire(*action) == of.action());
    let missing = || Error::new(ErrorKind::InvalidSpec, "the permission has no action; set one");
    let names = Names(&session.namespace);
    let object = match &of.object {
        Some(v1::permission::Object::Topic(name)) if of.is_transactional_id => {
            Object::TransactionalId(names.any(name)?)
        }
        _ if of.is_transactional_id => {
            let text = "only Publish and Describe apply to a transactional id, which takes the \
                        place of the topic";
            return Err(Error::new(ErrorKind::InvalidSpec, text));
        }
        None => Object::Cluster,
        Some(v1::permission::Object::Topic(name)) => Object::Topic(names.any(name)?),
        Some(v1::permission::Object::Subscription(name)) => Object::Subscription(names.any(name)?),
    };
    Ok((action.ok_or_else(missing)?, object))
}

fn principal(session: &Session, request: &v1::CheckAccessRequest) -> Result<Principal, Error> {
    if request.encoded_len() > QUESTION_BYTES_MAX {
        let text =
            format!("the request has more than {QUESTION_BYTES_MAX} bytes; name fewer groups");
        return Err(Error::new(ErrorKind::TooLarge, text));
    }
    let is_caller = request.principal.is_empty() || request.principal == *session.principal.name;
    let named = if is_caller {
        Some(session.principal.clone())
    } else {
        Principal::parse(&request.principal)
    };
    let text =
        "the principal is invalid; use a full name such as system:serviceaccount:shop:checkout";
    let named = named.ok_or_else(|| Error::new(ErrorKind::InvalidName, text))?;
    let further = request.groups.iter().map(|group| group.as_str().into());
    Ok(Principal { groups: named.groups.iter().cloned().chain(further).collect(), ..named })
}

fn denial(denial: Denial) -> v1::Denial {
    let is_transactional_id = matches!(denial.object, Object::TransactionalId(_));
    let object = match denial.object {
        Object::Cluster => None,
        Object::Topic(name) | Object::TransactionalId(name) => {
            Some(v1::permission::Object::Topic(name))
        }
        Object::Subscription(name) => Some(v1::permission::Object::Subscription(name)),
    };
    let permission =
        Some(v1::Permission { action: to_wire(denial.action).into(), object, is_transactional_id });
    v1::Denial { principal: denial.principal.to_string(), permission, count: denial.count }
}

#[weir_rpc::async_service]
impl Access for GrpcContext {
    async fn check(
        &self,
        request: Request<v1::CheckAccessRequest>,
    ) -> RpcResult<v1::CheckAccessResponse> {
        let session = self.session(&request);
        let request = request.into_inner();
        let principal = principal(&session, &request).or_status()?;
        let (action, on) =
            permission(&session, request.permission.unwrap_or_default()).or_status()?;
        let checked = self.check_access(&session, principal, action, on.resource()).await;
        let Checked { grant, refusal } = checked.or_status()?;
        Ok(Response::new(v1::CheckAccessResponse {
            allowed: grant.is_some(),
            rule: grant.unwrap_or_default(),
            mode: format!("{:?}", self.authorization_mode()),
            refusal: refusal.map(|error| error.message).unwrap_or_default(),
        }))
    }

    async fn who_can(&self, request: Request<v1::Permission>) -> RpcResult<v1::WhoCanResponse> {
        let session = self.session(&request);
        let answers = self.budget().status(self.connection(&request));
        let (action, on) = permission(&session, request.into_inner()).or_status()?;
        let held = answers.take(ANSWER_BYTES_MAX).await;
        let grants = self.broker.who_can(&session, action, on.resource()).await.or_status()?;
        let grants = grants.into_iter().map(|(of, rule)| v1::Grant { subject: of.into(), rule });
        let response = v1::WhoCanResponse { grants: grants.collect() };
        if PREFIX_BYTES + response.encoded_len() > ANSWER_BYTES_MAX {
            let text = "too many subjects have this permission; check single principals";
            return Err(status::of(Error::new(ErrorKind::TooLarge, text)));
        }
        Ok(response::once(Default::default(), EncodedResponse::new(&response, held)))
    }

    async fn list_denials(
        &self,
        request: Request<v1::ListDenialsRequest>,
    ) -> RpcResult<v1::ListDenialsResponse> {
        let session = self.session(&request);
        let (denials, incomplete) =
            self.denials(&session, request.get_ref().since_ms).or_status()?;
        let denials = denials.into_iter().map(denial).collect();
        Ok(Response::new(v1::ListDenialsResponse { denials, incomplete }))
    }
}
