//! Kafka's ACLs are refused, because AccessPolicies grant access. Tools such as MirrorMaker know
//! the code of the refusal, and continue without ACLs.

use crate::codec::*;

const CODE: Code = Code::SECURITY_DISABLED;

fn message() -> Option<Text> {
    Some("there are no ACLs; use AccessPolicy resources".into())
}

/// Handles DescribeAcls.
pub(crate) fn describe(_: DescribeAclsRequest) -> DescribeAclsResponse {
    DescribeAclsResponse { error_code: CODE, error_message: message(), ..Default::default() }
}

/// Handles CreateAcls.
pub(crate) fn create(request: CreateAclsRequest) -> CreateAclsResponse {
    let refusal = AclCreationResult { error_code: CODE, error_message: message() };
    CreateAclsResponse { results: vec![refusal; request.creations.len()], ..Default::default() }
}

/// Handles DeleteAcls.
pub(crate) fn delete(request: DeleteAclsRequest) -> DeleteAclsResponse {
    let refusal = DeleteAclsFilterResult {
        error_code: CODE,
        error_message: message(),
        matching_acls: Vec::new(),
    };
    let filter_results = vec![refusal; request.filters.len()];
    DeleteAclsResponse { filter_results, ..Default::default() }
}
