//! Why a request is not served.

use axum::http::StatusCode;
use tonic::Code;
use weir_client::Error;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) status: StatusCode,
    /// The cause, and then the remedy.
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Brokers list only what the caller may see, so a missing object may also lack a grant.
    pub(crate) fn missing(kind: &str, name: &str) -> Self {
        let message = format!("{kind} {name} does not exist, or the console has no grant for it");
        Self::new(StatusCode::NOT_FOUND, message)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let status = match &error {
            _ if error.is_denied() => StatusCode::FORBIDDEN,
            Error::Refused { code: Code::NotFound, .. } => StatusCode::NOT_FOUND,
            Error::Refused { .. } if !error.is_unavailable() => StatusCode::BAD_REQUEST,
            _ => StatusCode::BAD_GATEWAY,
        };
        Self::new(status, error.to_string())
    }
}
