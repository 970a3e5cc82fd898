//! Administration of policies, users, token issuers and revocations. Every call can be repeated.

use crate::GrpcContext;
use crate::admin::{applied, delete, service};
use crate::pages;
use std::ops::Bound::{Excluded, Unbounded};
use tonic::{Request, Response};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::model;
use weir_proto::v1;
use weir_proto::v1::security_server::Security;
use weir_rpc::api::RpcResult;
use weir_rpc::declare::security as declare;
use weir_rpc::status::OrStatus as _;

/// Names in one page. Each takes about 1 KiB at most.
const PAGE_NAMES_MAX: usize = 2_000;

fn found<T>(kind: &str, name: &str, object: Option<T>) -> RpcResult<T> {
    let missing = || Error::new(ErrorKind::NotFound, format!("{kind} {name} does not exist"));
    object.map(Response::new).ok_or_else(missing).or_status()
}

/// Lists policies and then users. A token is the kind and the name of the last object of a page.
fn page(
    security: &model::Security,
    token: &str,
    names_max: usize,
) -> Result<v1::ListObjectsResponse, Error> {
    let (last_policy, last_user) = match token.split_once(':') {
        None if token.is_empty() => (Some(""), ""),
        Some(("policy", name)) => (Some(name), ""),
        Some(("user", name)) => (None, name),
        _ => return Err(pages::wrong(token)),
    };
    let named = |name: &str, uid: &str| v1::OwnedName { name: name.into(), owner_uid: uid.into() };
    let mut page = v1::ListObjectsResponse::default();
    if let Some(last) = last_policy {
        let policies = security.policies.range::<_, str>((Excluded(last), Unbounded));
        page.policies.extend(policies.take(names_max).map(|(name, p)| named(name, &p.owner_uid)));
    }
    let free = names_max - page.policies.len();
    let users = security.users.range::<_, str>((Excluded(last_user), Unbounded));
    page.users.extend(users.take(free).map(|(name, user)| named(name, &user.owner_uid)));
    page.next_page_token = match (page.policies.last(), page.users.last()) {
        (_, Some(user)) if page.users.len() == free => format!("user:{}", user.name),
        (Some(policy), None) if free == 0 => format!("policy:{}", policy.name),
        _ => String::new(),
    };
    Ok(page)
}

fn policies(request: v1::CheckPoliciesRequest) -> Result<Vec<model::Policy>, Error> {
    request.policies.into_iter().map(declare::policy).collect()
}

service! {
    Security,
    changes {
        apply_policy(ApplyPolicyRequest) = |_, request| declare::policy(request),
        check_policies(CheckPoliciesRequest) = |_, request| policies(request),
        delete_policy(DeleteRequest) = |_, request| delete(request, declare::owned_name),
        apply_user(ApplyUserRequest) = |_, request| declare::user(request),
        delete_user(DeleteRequest) = |_, request| delete(request, declare::owned_name),
        apply_issuer(Issuer) = |_, request| declare::issuer(request),
    }

    async fn delete_issuer(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> RpcResult<v1::ApplyResponse> {
        let session = self.session(&request);
        let change = delete(request.into_inner(), declare::issuer_name).or_status()?;
        if change.release {
            let text = "an issuer has no owner and cannot be released";
            return applied(Err(Error::new(ErrorKind::InvalidSpec, text)));
        }
        applied(self.broker.delete_issuer(&session, change.name).await)
    }

    async fn revoke(&self, request: Request<v1::Revocation>) -> RpcResult<v1::ApplyResponse> {
        let session = self.session(&request);
        let v1::Revocation { of, until_ms } = request.into_inner();
        applied(self.broker.revoke(&session, declare::revoked(of).or_status()?, until_ms).await)
    }

    async fn get_policy(
        &self,
        request: Request<v1::GetRequest>,
    ) -> RpcResult<v1::ApplyPolicyRequest> {
        let security = self.broker.security(&self.session(&request)).or_status()?;
        let name = declare::owned_name(&request.get_ref().name).or_status()?;
        found("policy", &name, security.policies.get(&name).map(|p| declare::policy_declared(p)))
    }

    async fn get_user(&self, request: Request<v1::GetRequest>) -> RpcResult<v1::ApplyUserRequest> {
        let security = self.broker.security(&self.session(&request)).or_status()?;
        let name = declare::owned_name(&request.get_ref().name).or_status()?;
        found("user", &name, security.users.get(&name).map(|user| declare::user_declared(user)))
    }

    async fn list_objects(
        &self,
        request: Request<v1::ListObjectsRequest>,
    ) -> RpcResult<v1::ListObjectsResponse> {
        let security = self.broker.security(&self.session(&request)).or_status()?;
        page(&security, &request.get_ref().page_token, PAGE_NAMES_MAX)
            .map(Response::new)
            .or_status()
    }

    async fn list_issuers(
        &self,
        request: Request<v1::ListIssuersRequest>,
    ) -> RpcResult<v1::ListIssuersResponse> {
        let security = self.broker.security(&self.session(&request)).or_status()?;
        let issuers = security.issuers.values().map(|i| declare::issuer_declared(i)).collect();
        Ok(Response::new(v1::ListIssuersResponse { issuers }))
    }

    async fn get_security(
        &self,
        request: Request<v1::GetSecurityRequest>,
    ) -> RpcResult<v1::SecurityReport> {
        Ok(Response::new(v1::SecurityReport {
            broker: self.broker.name(&self.session(&request)).or_status()?,
            authorization_mode: format!("{:?}", self.authorization_mode()),
            unknown_key_ids: self.authenticator.unknown_key_ids(),
            service_accounts: self.authenticator.service_accounts(),
            policy_version: self.policy_version(),
            ..(self.report)()
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_any_size_list_each_policy_and_user_once() {
        let (mut security, names) = (model::Security::default(), ["a/a", "a/b", "b/a"]);
        for name in names {
            security.policies.insert(name.into(), Default::default());
            security.users.insert(name.into(), Default::default());
        }
        for size in 1..8 {
            let mut all = page(&security, "", size).unwrap();
            while !all.next_page_token.is_empty() {
                let next = page(&security, &all.next_page_token, size).unwrap();
                assert!(next.policies.len() + next.users.len() <= size);
                all.policies.extend(next.policies);
                all.users.extend(next.users);
                all.next_page_token = next.next_page_token;
            }
            assert!(all.users.iter().map(|user| &user.name).eq(names), "{size}");
            assert_eq!(all.policies, all.users, "{size}");
        }
        assert_eq!(page(&security, "a/a", 1).unwrap_err().kind, ErrorKind::InvalidPageToken);
    }
}
