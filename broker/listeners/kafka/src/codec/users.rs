//! Messages about the quotas and the passwords of users.

use super::code::Code;
use super::values::Text;
use bytes::Bytes;

api!(48, 0..=1, flexible 1: DescribeClientQuotasRequest => DescribeClientQuotasResponse);
messages! {
    DescribeClientQuotasRequest {
        components: Vec<QuotaComponent>,
        strict: bool,
    }
    QuotaComponent {
        entity_type: Text,
        match_type: i8,
        match_name: Option<Text>,
    }
    DescribeClientQuotasResponse {
        throttle_time_ms: i32,
        error_code: Code,
        error_message: Option<Text>,
        entries: Option<Vec<DescribedQuota>>,
    }
    DescribedQuota {
        entity: Vec<QuotaEntity>,
        values: Vec<QuotaValue>,
    }
    QuotaEntity {
        entity_type: Text,
        entity_name: Option<Text>,
    }
    QuotaValue {
        key: Text,
        value: f64,
    }
}

api!(49, 0..=1, flexible 1: AlterClientQuotasRequest => AlterClientQuotasResponse);
messages! {
    AlterClientQuotasRequest {
        entries: Vec<QuotaAlteration>,
        validate_only: bool,
    }
    QuotaAlteration {
        entity: Vec<QuotaEntity>,
        ops: Vec<QuotaOperation>,
    }
    QuotaOperation {
        key: Text,
        value: f64,
        remove: bool,
    }
    AlterClientQuotasResponse {
        throttle_time_ms: i32,
        entries: Vec<QuotaAlterationResult>,
    }
    QuotaAlterationResult {
        error_code: Code,
        error_message: Option<Text>,
        entity: Vec<QuotaEntity>,
    }
}

api!(50, 0..=0, flexible 0:
    DescribeUserScramCredentialsRequest => DescribeUserScramCredentialsResponse);
messages! {
    DescribeUserScramCredentialsRequest {
        users: Option<Vec<UserName>>,
    }
    UserName {
        name: Text,
    }
    DescribeUserScramCredentialsResponse {
        throttle_time_ms: i32,
        error_code: Code,
        error_message: Option<Text>,
        results: Vec<DescribeUserScramCredentialsResult>,
    }
    DescribeUserScramCredentialsResult {
        user: Text,
        error_code: Code,
        error_message: Option<Text>,
        credential_infos: Vec<CredentialInfo>,
    }
    CredentialInfo {
        mechanism: i8,
        iterations: i32,
    }
}

api!(51, 0..=0, flexible 0: AlterUserScramCredentialsRequest => AlterUserScramCredentialsResponse);
messages! {
    AlterUserScramCredentialsRequest {
        deletions: Vec<ScramCredentialDeletion>,
        upsertions: Vec<ScramCredentialUpsertion>,
    }
    ScramCredentialDeletion {
        name: Text,
        mechanism: i8,
    }
    ScramCredentialUpsertion {
        name: Text,
        mechanism: i8,
        iterations: i32,
        salt: Bytes,
        salted_password: Bytes,
    }
    AlterUserScramCredentialsResponse {
        throttle_time_ms: i32,
        results: Vec<AlterUserScramCredentialsResult>,
    }
    AlterUserScramCredentialsResult {
        user: Text,
        error_code: Code,
        error_message: Option<Text>,
    }
}
