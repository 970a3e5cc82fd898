//! Refusals of calls.

use tonic::Status;
use weir_engine::error::{Error, ErrorKind};
use weir_rpc::status;

/// A refusal. Some conditions of Pub/Sub have no [`ErrorKind`].
#[derive(Debug)]
pub(crate) struct PubsubError(pub(crate) Status);

pub(crate) type Result<T> = std::result::Result<T, PubsubError>;

impl From<Error> for PubsubError {
    fn from(error: Error) -> Self {
        Self(status::of(error))
    }
}

impl From<PubsubError> for Status {
    fn from(refusal: PubsubError) -> Self {
        refusal.0
    }
}

pub(crate) fn refuse<T>(kind: ErrorKind, text: impl Into<String>) -> Result<T> {
    Err(Error::new(kind, text).into())
}

/// Refuses a feature of Pub/Sub if a request uses it.
pub(crate) fn not_offered(is_used: bool, feature: &str, remedy: &str) -> Result<()> {
    let refusal = || Status::unimplemented(format!("Weir does not offer {feature}; {remedy}"));
    if is_used { Err(PubsubError(refusal())) } else { Ok(()) }
}
