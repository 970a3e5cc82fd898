//! The way to one address, step by step: its name, a connection, and the certificate there.

use super::check::{Check, Verdict, expiry};
use parking_lot::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, SignatureScheme};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::{TcpStream, lookup_host};
use weir_admin::words::listed;
use weir_tls::Certificate;

/// Time limit of each step.
const STEP_WITHIN: Duration = Duration::from_secs(3);

/// Keeps the certificate of a server and refuses it, so that nothing else is exchanged.
#[derive(Debug, Default)]
struct Recorder(Mutex<Option<Certificate>>);

fn refuse<T>() -> Result<T, rustls::Error> {
    Err(rustls::CertificateError::ApplicationVerificationFailure.into())
}

impl ServerCertVerifier for Recorder {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        *self.0.lock() = Certificate::from_der(certificate).ok();
        refuse()
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        refuse()
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        refuse()
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        weir_tls::config::provider().signature_verification_algorithms.supported_schemes()
    }
}

async fn in_time<T>(step: impl Future<Output = std::io::Result<T>>) -> std::io::Result<T> {
    let late = |_| Err(ErrorKind::TimedOut.into());
    tokio::time::timeout(STEP_WITHIN, step).await.unwrap_or_else(late)
}

/// Returns the certificate that a server presents, whoever has issued it.
async fn certificate(host: &str, stream: TcpStream) -> Option<Certificate> {
    let recorder = Arc::new(Recorder::default());
    let mut config = weir_tls::config::client(rustls::RootCertStore::empty(), None).ok()?;
    config.dangerous().set_certificate_verifier(recorder.clone());
    let name = ServerName::try_from(host.to_owned()).ok()?;
    let _ = in_time(tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, stream)).await;
    recorder.0.lock().take()
}

/// Checks an address as `--server` takes it, up to the first step that fails.
pub(super) async fn checks(address: &str) -> Vec<Check> {
    if address.starts_with("unix:") || address.starts_with("inproc:") {
        return Vec::new();
    }
    let address = address.rsplit("://").next().unwrap_or(address).trim_end_matches('/');
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let found: Vec<SocketAddr> = match in_time(lookup_host(address.to_owned())).await {
        Ok(found) => found.collect(),
        Err(error) => {
            let remedy = match host.contains(".svc") {
                true => "outside Kubernetes, use `kubectl weir port-forward -- doctor`",
                false => "check the name, and the DNS server of this machine",
            };
            return vec![Verdict::Failed.of("dns", format!("{host}: {error}; {remedy}"))];
        }
    };
    let mut all = Vec::new();
    if address.parse::<SocketAddr>().is_err() {
        let ips = Vec::from_iter(found.iter().map(|at| at.ip().to_string()));
        all.push(Verdict::Ok.of("dns", format!("{host} is {}", listed(&ips))));
    }
    let begun = Instant::now();
    let stream = match in_time(TcpStream::connect(&found[..])).await {
        Ok(stream) => stream,
        Err(error) => {
            let remedy = match error.kind() {
                ErrorKind::ConnectionRefused => "start the broker, or correct the port",
                _ => "check routes, firewalls and NetworkPolicies",
            };
            all.push(Verdict::Failed.of("connection", format!("{address}: {error}; {remedy}")));
            return all;
        }
    };
    let ms = begun.elapsed().as_millis();
    all.push(Verdict::Ok.of("connection", format!("{address} accepts after {ms} ms")));
    all.push(match certificate(host, stream).await {
        Some(certificate) => expiry(address, &certificate, weir_proto::now_ms()),
        None => Verdict::Ok.of("tls", format!("{address} does not offer TLS")),
    });
    all
}
