//! The service Security of the brokers in memory.

use crate::brokers::{Scripted, not_found, refusal};
use std::collections::BTreeMap;
use tonic::{Code, Request, Response, Status};
use weir_proto::v1;

/// What the service stores.
#[derive(Default)]
pub(crate) struct Stored {
    pub(crate) policies: BTreeMap<String, v1::ApplyPolicyRequest>,
    pub(crate) users: BTreeMap<String, v1::ApplyUserRequest>,
    pub(crate) issuers: BTreeMap<String, v1::Issuer>,
    pub(crate) revoked: Vec<String>,
    /// number of changes
    pub(crate) version: u64,
    /// changes that are not in force yet
    pub(crate) lag: u64,
    /// the next change fails with this code
    pub(crate) fails: Option<Code>,
    /// the part of the reports that a test sets
    pub(crate) report: v1::SecurityReport,
}

type Reply<T = v1::ApplyResponse> = Result<Response<T>, Status>;

impl Scripted {
    fn store<T>(&self, change: impl FnOnce(&mut Stored) -> T) -> Reply {
        if self.state().feature_level < 3 {
            return Err(refusal(Code::FailedPrecondition, "FEATURE_NOT_ENABLED", "too low"));
        }
        let stored = &mut self.state().security;
        if let Some(code) = stored.fails.take() {
            return Err(Status::new(code, "scripted failure"));
        }
        change(stored);
        stored.version += 1;
        Ok(Response::new(v1::ApplyResponse { version: stored.version }))
    }
}

#[tonic::async_trait]
impl v1::security_server::Security for Scripted {
    async fn apply_policy(&self, request: Request<v1::ApplyPolicyRequest>) -> Reply {
        self.store(|s| s.policies.insert(request.get_ref().name.clone(), request.into_inner()))
    }

    async fn check_policies(&self, _: Request<v1::CheckPoliciesRequest>) -> Reply {
        unreachable!("the operator applies each policy by itself")
    }

    async fn delete_policy(&self, request: Request<v1::DeleteRequest>) -> Reply {
        assert!(!request.get_ref().release, "a policy without an owner would stay in force");
        self.store(|s| s.policies.remove(&request.get_ref().name))
    }

    async fn apply_user(&self, request: Request<v1::ApplyUserRequest>) -> Reply {
        self.store(|s| s.users.insert(request.get_ref().name.clone(), request.into_inner()))
    }

    async fn delete_user(&self, request: Request<v1::DeleteRequest>) -> Reply {
        self.store(|s| s.users.remove(&request.get_ref().name))
    }

    async fn apply_issuer(&self, request: Request<v1::Issuer>) -> Reply {
        self.store(|s| s.issuers.insert(request.get_ref().name.clone(), request.into_inner()))
    }

    async fn delete_issuer(&self, request: Request<v1::DeleteRequest>) -> Reply {
        self.store(|s| s.issuers.remove(&request.get_ref().name))
    }

    async fn revoke(&self, request: Request<v1::Revocation>) -> Reply {
        let Some(v1::revocation::Of::ServiceAccountUid(uid)) = request.into_inner().of else {
            panic!("the operator revokes only uids");
        };
        self.store(|s| s.revoked.push(uid))
    }

    async fn get_policy(&self, request: Request<v1::GetRequest>) -> Reply<v1::ApplyPolicyRequest> {
        let found = self.state().security.policies.get(&request.get_ref().name).cloned();
        found.map(Response::new).ok_or_else(not_found)
    }

    async fn get_user(&self, request: Request<v1::GetRequest>) -> Reply<v1::ApplyUserRequest> {
        let found = self.state().security.users.get(&request.get_ref().name).cloned();
        found.map(Response::new).ok_or_else(not_found)
    }

    /// Policies are on the first page, and users on the second.
    async fn list_objects(
        &self,
        request: Request<v1::ListObjectsRequest>,
    ) -> Reply<v1::ListObjectsResponse> {
        let Stored { policies, users, .. } = &self.state().security;
        let owned =
            |name: &str, uid: &str| v1::OwnedName { name: name.into(), owner_uid: uid.into() };
        let mut page = v1::ListObjectsResponse::default();
        if request.get_ref().page_token.is_empty() {
            page.policies = policies.values().map(|p| owned(&p.name, &p.owner_uid)).collect();
            page.next_page_token = "users".into();
        } else {
            page.users = users.values().map(|u| owned(&u.name, &u.owner_uid)).collect();
        }
        Ok(Response::new(page))
    }

    async fn list_issuers(
        &self,
        _: Request<v1::ListIssuersRequest>,
    ) -> Reply<v1::ListIssuersResponse> {
        let issuers = self.state().security.issuers.values().cloned().collect();
        Ok(Response::new(v1::ListIssuersResponse { issuers }))
    }

    async fn get_security(
        &self,
        request: Request<v1::GetSecurityRequest>,
    ) -> Reply<v1::SecurityReport> {
        if let Some(crate::ports::Called(name)) = request.extensions().get() {
            return self.state().ports.report(name).map(Response::new);
        }
        let Stored { version, lag, report, .. } = &self.state().security;
        Ok(Response::new(v1::SecurityReport {
            broker: "default-broker-0".into(),
            authorization_mode: "Enforce".into(),
            policy_version: version.saturating_sub(*lag),
            ..report.clone()
        }))
    }
}
