//! Brokers that are older than this program.

use tonic::Code;
use weir_client::Error;

/// Explains the refusal of a call that the broker does not know.
pub fn or_too_old(error: Error) -> Error {
    let Error::Refused { code: code @ Code::Unimplemented, .. } = error else { return error };
    let message = "the broker is too old for this command; upgrade all brokers".to_owned();
    Error::Refused { code, reason: "BROKER_TOO_OLD".to_owned(), message }
}
