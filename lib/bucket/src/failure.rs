//! Classifies the errors of `object_store`, and states each cause once.
//!
//! The library keeps the status and the body of a response in a private type, so they are read from
//! its text. `tests/system/backup/s3.rs` fails if a new version words them differently.

use object_store::client::HttpError;
use std::error::Error;

/// Error codes that AWS's SDKs retry whatever the status is.
const TRANSIENT_CODES: [&str; 7] = [
    "BadDigest",
    "IDPCommunicationError",
    "InternalError",
    "PriorRequestNotComplete",
    "RequestTimeout",
    "SlowDown",
    "Throttling",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The store has answered with 404.
    NotFound,
    /// The store has answered with 403.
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
    pub(crate) text: String,
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Self {
        let first: &(dyn Error + 'static) = &error;
        let chain = Vec::from_iter(std::iter::successors(Some(first), |&error| error.source()));
        let root_cause = chain.last().unwrap_or(&first).to_string();
        let response = Response::parse(&root_cause);

        let kind = match error {
            object_store::Error::NotFound { .. } => FailureKind::NotFound,
            object_store::Error::PermissionDenied { .. } => FailureKind::Forbidden,
            _ if chain.iter().any(|error| error.is::<HttpError>()) => FailureKind::Unanswered,
            _ if response.as_ref().is_some_and(Response::is_transient) => FailureKind::Transient,
            _ => FailureKind::Permanent,
        };

        let cause = response.map_or(root_cause.clone(), |response| response.describe());
        let text = match (kind, request(&error.to_string())) {
            (FailureKind::NotFound, Some(request)) => format!("not found: {request}: {cause}"),
            (_, Some(request)) => format!("{request}: {cause}"),
            (_, None) => cause,
        };
        Self { kind, text }
    }
}

/// Returns the method and the URL of the request in the text of an error, without the query.
fn request(error: &str) -> Option<&str> {
    let (_, request) = error.split_once("Error performing ")?;
    let (request, _) = request.split_once(" in ")?;
    request.split('?').next()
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

    fn is_transient(&self) -> bool {
        let status = self.status.get(..3).and_then(|digits| digits.parse::<u16>().ok());
        matches!(status, Some(408 | 429 | 500 | 502..=599))
            || self.element("Code").is_some_and(|code| TRANSIENT_CODES.contains(&code))
    }

    fn describe(&self) -> String {
        let parts = [Some(self.status), self.element("Code"), self.element("Message")];
        Vec::from_iter(parts.into_iter().flatten()).join(": ")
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
