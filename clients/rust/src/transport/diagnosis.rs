//! Recognizes wrong setups, and says what to set.

use super::Scheme;
use crate::credentials::Credential;
use crate::keyring::{Keys, Sources};
use rustls::CertificateError;
use std::error::Error;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};
use tower::ServiceExt as _;

/// Reason of the errors that this module detects.
const SETUP: &str = "SETUP";
/// Time within which a server must show that it uses TLS.
const PROBE_WITHIN: Duration = Duration::from_millis(700);

pub(super) fn wrong_setup(code: Code, message: &str) -> Status {
    Status::with_error_details(code, message, ErrorDetails::with_error_info(SETUP, "weir.dev", []))
}

/// Returns the reason for which a token or a password must not be sent to an address.
pub(super) fn exposure(scheme: Scheme, address: &str, sources: &Sources) -> Option<String> {
    let uri = format!("http://{address}").parse::<tonic::transport::Uri>().unwrap_or_default();
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_loopback = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let is_safe = scheme != Scheme::Http || is_loopback || sources.allows_plaintext;
    (sources.credentials.is_some() && !is_safe).then(|| {
        "refusing to send a credential to another machine without TLS; set WEIR_CA_FILE and omit \
         http://, or set WEIR_ALLOW_PLAINTEXT_CREDENTIALS=true if a service mesh encrypts"
            .to_owned()
    })
}

/// Returns an error and its causes.
fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    // The `source` of an I/O error skips the error that it wraps.
    std::iter::successors(Some(error), |&error| match error.downcast_ref::<std::io::Error>() {
        Some(io) => io.get_ref().map(|inner| inner as _),
        None => error.source(),
    })
}

/// Adds the remedy to the error of a connection with TLS. It remains transient, because
/// certificates are replaced while clients run.
pub(super) fn of_handshake(status: Status) -> Status {
    use CertificateError::{BadSignature, NotValidForName, NotValidForNameContext, UnknownIssuer};
    use rustls::Error::{InvalidCertificate, InvalidMessage};
    // TLS 1.3 refuses a client certificate after the handshake, and HTTP/2 keeps only the text.
    let alert =
        causes(&status).last().map(ToString::to_string).filter(|text| text.contains("fatal alert"));
    let error = causes(&status).find_map(|cause| cause.downcast_ref());
    let message = match (error, alert) {
        (Some(InvalidCertificate(UnknownIssuer | BadSignature)), _) => {
            "the certificate of the broker is from an unknown CA; set WEIR_CA_FILE to the ca.crt \
             of this cluster"
                .to_owned()
        }
        (Some(InvalidCertificate(e @ (NotValidForName | NotValidForNameContext { .. }))), _) => {
            format!("{e}; use one of its names in the address, or set WEIR_TLS_SERVER_NAME")
        }
        (Some(InvalidCertificate(error)), _) => {
            format!("the certificate of the broker is invalid: {error}; check it and the clocks")
        }
        (Some(InvalidMessage(_)), _) => {
            "this port does not use TLS; write the address with http://".to_owned()
        }
        (_, Some(alert)) => format!(
            "the broker refused the connection ({alert}); check the port, and that WEIR_CERT_FILE \
             is from one of the cluster's clientCAs"
        ),
        _ => return status,
    };
    wrong_setup(Code::Unavailable, &message)
}

/// Adds the remedy to UNAUTHENTICATED. Brokers do not reveal the cause to the caller.
pub(super) fn of_refusal(status: &Status, keys: &Keys) -> Status {
    let remedy = match (&keys.credential, &keys.identity) {
        (Some((_, Credential::Token(_))), _) => {
            "check that the token (WEIR_TOKEN_FILE) is current and has the audience of this cluster"
        }
        (Some(_), _) => "check WEIR_USER, which is namespace/name, and WEIR_PASSWORD_FILE",
        (None, Some(_)) => "check that the listener accepts the certificate of WEIR_CERT_FILE",
        (None, None) => {
            "this client has no credential: set WEIR_TOKEN_FILE, WEIR_USER or WEIR_CERT_FILE, or \
             mount the weir volume at /var/run/secrets/weir.dev"
        }
    };
    let message = format!("{}; {remedy}", status.message());
    Status::with_details(status.code(), message, status.details().to_vec().into())
}

/// Returns the cause and the remedy if the first call to an address failed because of the setup.
pub(crate) async fn of_first_call(
    scheme: Scheme,
    address: &str,
    status: &Status,
) -> Option<String> {
    if status.get_details_error_info().is_some_and(|info| info.reason == SETUP) {
        return Some(format!("{address}: {}", status.message()));
    }
    let was_closed =
        status.source().is_some() && !causes(status).any(|cause| cause.is::<tonic::ConnectError>());
    (scheme == Scheme::Http && was_closed && speaks_tls(address).await).then(|| {
        format!(
            "{address} requires TLS; set WEIR_CA_FILE to the ca.crt of this cluster or mount the \
             weir volume at /var/run/secrets/weir.dev, and omit http://"
        )
    })
}

/// Returns true if a server presents a certificate. No CA is trusted, so nothing else is exchanged.
async fn speaks_tls(address: &str) -> bool {
    let Ok(uri) = format!("http://{address}").parse() else { return false };
    let connector = weir_tls::dial::connector(None, || {
        Ok(Some(Arc::new(weir_tls::config::client(rustls::RootCertStore::empty(), None)?)))
    });
    let probe = tokio::time::timeout(PROBE_WITHIN, connector.oneshot(uri));
    let Ok(Err(error)) = probe.await else { return false };
    causes(&*error).any(|e| matches!(e.downcast_ref(), Some(rustls::Error::InvalidCertificate(_))))
}
