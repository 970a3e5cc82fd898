//! Brokers that are older than this program.

use tonic::Code;
use weir_client::Error;

/// Brokers deny a call that they do not know, and only this text tells it from a missing grant.
const UNKNOWN_METHOD: &str = "this port does not have the method";

/// Explains the refusal of a call that the broker does not know.
pub fn or_too_old(error: Error) -> Error {
    match error {
        Error::Refused { message, .. } if message == UNKNOWN_METHOD => Error::Refused {
            code: Code::Unimplemented,
            reason: "BROKER_TOO_OLD".to_owned(),
            message: "the broker is too old for this command; upgrade all brokers".to_owned(),
        },
        other => other,
    }
}
