//! Classifies the errors of `object_store`, and states each cause once.
//!
//! The library keeps the status and the body of a response in a private type, so they are read from
//! its text. The tests with stores fail if a new version words them differently.

use crate::url::{Cloud, without_credentials};
use object_store::client::HttpError;
use std::error::Error;
use std::io;

/// Error codes that AWS's SDKs retry whatever the status is.
const TRANSIENT_CODES: [&str; 9] = [
    "BadDigest",
    "IDPCommunicationError",
    "InternalError",
    "KMS.ThrottlingException",
    "PriorRequestNotComplete",
    "RequestTimeout",
    "SlowDown",
    "Throttling",
    "ThrottlingException",
];

/// How the library's errors begin if it gets no token from Google or Microsoft.
const ISSUER_ERRORS: [&str; 3] = [
    "Error performing token request",
    "Error getting token response",
    "Error reading federated token",
];

/// How the library's errors begin if it leaves the status of a store's response unclassified.
const UNCLASSIFIED_ERRORS: [&str; 2] =
    ["Error performing list request", "Error performing bulk delete request"];

/// The library's name for the file system.
pub(crate) const FILE_STORE: &str = "LocalFileSystem";

const NO_BUCKET_CODES: [&str; 2] = ["NoSuchBucket", "ContainerNotFound"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The store has answered with 404.
    NotFound,
    /// The store has answered with 404, and has said that the bucket is missing.
    NoBucket,
    /// The store has answered with 401, or the issuer of tokens has refused one.
    Unauthenticated,
    /// The store has answered with 403, which S3 and Azure also use for a wrong key. Or the file
    /// system denies the access.
    Forbidden,
    /// No complete response has arrived.
    Unanswered,
    /// The response says that another attempt may succeed.
    Transient,
    Permanent,
}

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct Failure {
    pub kind: FailureKind,
    /// Whether the request for a token has failed, so that the store was not asked.
    pub(crate) is_from_issuer: bool,
    pub(crate) text: String,
}

impl Failure {
    pub(crate) fn new(kind: FailureKind, text: String) -> Self {
        Self { kind, is_from_issuer: false, text }
    }

    pub(crate) fn with_remedy(mut self, cloud: Option<Cloud>) -> Self {
        use FailureKind::{Forbidden, NoBucket, Unanswered, Unauthenticated};

        let Some(cloud) = cloud else { return self };
        let kind = if self.is_from_issuer { Unauthenticated } else { self.kind };
        let remedy = match (cloud, kind) {
            (Cloud::Gcs, NoBucket) => "create the bucket, or correct its name",
            (Cloud::Gcs, Unauthenticated) => {
                "check the variables that begin with GOOGLE_, or the pod's identity"
            }
            (Cloud::Gcs, Forbidden) => "grant a role such as roles/storage.objectUser",
            (Cloud::Gcs, Unanswered) => "check the network, and GOOGLE_BASE_URL if it is set",
            (Cloud::Azure, NoBucket) => "create the container, or correct its name",
            (Cloud::Azure, Unauthenticated) => {
                "check the variables that begin with AZURE_, or the pod's identity"
            }
            (Cloud::Azure, Forbidden) => {
                "check the key or signature, or grant a role such as Storage Blob Data Contributor"
            }
            (Cloud::Azure, Unanswered) => "check the network, and the account's name or endpoint",
            _ => return self,
        };
        self.text = format!("{}; {remedy}", self.text.trim_end_matches('.'));
        self
    }
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Self {
        let texts = Vec::from_iter(causes(&error).map(ToString::to_string));
        let root_cause = texts.last().expect("the error is the first");
        let response = Response::parse(root_cause);
        let code = response.as_ref().and_then(|response| response.element("Code"));
        let is_bucket_missing = code.is_some_and(|code| NO_BUCKET_CODES.contains(&code));
        let is_from_issuer =
            texts.iter().any(|text| ISSUER_ERRORS.iter().any(|start| text.starts_with(start)));
        let is_unclassified = texts
            .iter()
            .any(|text| UNCLASSIFIED_ERRORS.iter().any(|start| text.starts_with(start)));
        let status = response.as_ref().filter(|_| is_unclassified).and_then(Response::status_code);
        let status = status.or_else(|| batch_status(root_cause));

        let kind = match error {
            object_store::Error::Generic { store: FILE_STORE, .. } => file_failure_kind(&error),
            object_store::Error::NotFound { .. } if is_bucket_missing => FailureKind::NoBucket,
            object_store::Error::NotFound { .. } => FailureKind::NotFound,
            object_store::Error::Unauthenticated { .. } => FailureKind::Unauthenticated,
            object_store::Error::PermissionDenied { .. } => FailureKind::Forbidden,
            _ if status == Some(404) && is_bucket_missing => FailureKind::NoBucket,
            _ if status == Some(401) => FailureKind::Unauthenticated,
            _ if status == Some(403) => FailureKind::Forbidden,
            _ if status.is_some_and(is_transient_status) => FailureKind::Transient,
            _ if causes(&error).any(|cause| cause.is::<HttpError>()) => FailureKind::Unanswered,
            _ if response.as_ref().is_some_and(Response::is_transient) => FailureKind::Transient,
            _ if is_from_issuer => FailureKind::Unauthenticated,
            _ => FailureKind::Permanent,
        };

        let heading = match kind {
            FailureKind::NotFound | FailureKind::NoBucket => Some("not found"),
            _ => is_from_issuer.then_some("cannot get a token"),
        };
        let request = texts.iter().rev().find_map(|text| request(text));
        let cause = response.map_or(root_cause.clone(), |response| response.describe());
        Self {
            kind,
            is_from_issuer,
            text: join([heading, request.as_deref(), Some(cause.trim_end())]),
        }
    }
}

fn file_failure_kind(error: &object_store::Error) -> FailureKind {
    use io::ErrorKind::{PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull};

    match causes(error).find_map(|cause| cause.downcast_ref()).map(io::Error::kind) {
        Some(PermissionDenied | ReadOnlyFilesystem) => FailureKind::Forbidden,
        Some(StorageFull | QuotaExceeded) => FailureKind::Transient,
        _ => FailureKind::Permanent,
    }
}

/// Returns the status of a deletion in Azure, which arrives inside the response to a batch.
fn batch_status(error: &str) -> Option<u16> {
    let (_, status) = error.strip_prefix("Bulk delete request failed")?.rsplit_once("(code: ")?;
    status.strip_suffix(')')?.parse().ok()
}

fn is_transient_status(status: u16) -> bool {
    matches!(status, 408 | 429 | 500 | 502..=599)
}

/// Returns an error and its sources.
pub(crate) fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

fn join<'a>(parts: impl IntoIterator<Item = Option<&'a str>>) -> String {
    Vec::from_iter(parts.into_iter().flatten()).join(": ")
}

/// Returns the method and the URL of the request in the text of an error.
fn request(error: &str) -> Option<String> {
    let (request, _) = error.strip_prefix("Error performing ")?.split_once(" in ")?;
    let (method, url) = request.split_once(' ')?;
    Some(format!("{method} {}", without_credentials(url)))
}

/// A response with an error.
struct Response<'a> {
    /// Such as `503 Service Unavailable`. S3 also reports errors in the body of a 200.
    status: &'a str,
    body: &'a str,
}

impl<'a> Response<'a> {
    fn parse(error: &'a str) -> Option<Self> {
        if let Some(body) = error.strip_prefix("Server returned error response: ") {
            return Some(Self { status: "200 OK", body });
        }
        let response = error.strip_prefix("Server returned non-2xx status code: ")?;
        let (status, body) = response.split_once(": ")?;
        Some(Self { status, body })
    }

    fn element(&self, name: &str) -> Option<&'a str> {
        let (_, rest) = self.body.split_once(&format!("<{name}>"))?;
        Some(rest.split_once('<')?.0)
    }

    fn status_code(&self) -> Option<u16> {
        self.status.get(..3)?.parse().ok()
    }

    fn is_transient(&self) -> bool {
        self.status_code().is_some_and(is_transient_status)
            || self.element("Code").is_some_and(|code| TRANSIENT_CODES.contains(&code))
    }

    /// Leaves out the rest of the body, which may repeat a token or a signature.
    fn describe(&self) -> String {
        // Issuers of tokens answer in JSON. Microsoft adds lines with ids to each message.
        let json = serde_json::from_str::<serde_json::Value>(self.body).unwrap_or_default();
        let code = self.element("Code").or(json["error"].as_str());
        let message = self.element("Message").or(json["error_description"].as_str());
        let message = message.and_then(|message| message.lines().next());

        // GCS names the missing permission in the details.
        let details = self.element("Details").filter(|_| code == Some("AccessDenied"));
        join([Some(self.status), code, details.or(message)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(status: &str, code: &str) -> Failure {
        let body = format!("<Error><Code>{code}</Code><Message>Why.</Message></Error>");
        let source = format!("Server returned non-2xx status code: {status}: {body}").into();
        object_store::Error::Generic { store: "S3", source }.into()
    }

    #[test]
    fn a_status_or_a_code_makes_a_failure_transient() {
        for (status, code, kind) in [
            ("503 Service Unavailable", "Other", FailureKind::Transient),
            ("429 Too Many Requests", "Other", FailureKind::Transient),
            ("400 Bad Request", "RequestTimeout", FailureKind::Transient),
            ("400 Bad Request", "KMS.ThrottlingException", FailureKind::Transient),
            ("400 Bad Request", "InvalidRequest", FailureKind::Permanent),
            ("501 Not Implemented", "NotImplemented", FailureKind::Permanent),
            // from the service that issues credentials, so it says nothing about the object
            ("403 Forbidden", "AccessDenied", FailureKind::Permanent),
        ] {
            let failure = failure(status, code);
            assert_eq!((failure.kind, failure.text), (kind, format!("{status}: {code}: Why.")));
        }
    }
}
