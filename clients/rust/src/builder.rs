//! Configuration of a client: in code, by environment variables, and by the volume of a pod.

use crate::connection::Client;
use crate::credentials::{Credentials, PasswordFile, TokenFile};
use crate::error::Error;
use crate::keyring::{Keyring, Sources};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Folder in which a pod mounts its projected `token` and the `ca.crt` of the cluster.
pub const POD_VOLUME: &str = "/var/run/secrets/weir.dev";

/// Configures the encryption and the identity of a [`Client`]. All files are read again every
/// 30 seconds and after a refusal. If one cannot be used then, its last content stays in use.
#[derive(Clone, Default)]
pub struct Builder {
    sources: Sources,
    uses_environment: bool,
}

impl Client {
    /// Creates a client that takes its CA and credential from the
    /// [environment](Builder::environment). See [`Builder::build`] for `servers` and the errors.
    pub fn new(servers: &str) -> Result<Self, Error> {
        Self::builder().environment().build(servers)
    }

    /// Returns a builder without a CA and without a credential.
    pub fn builder() -> Builder {
        Builder::default()
    }
}

impl Builder {
    /// Sets the name by which brokers show the connections of this client. The default is
    /// `WEIR_CLIENT_NAME`, or else the host name. Characters outside of visible ASCII become `_`.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.sources.client_name = Some(name.into());
        self
    }

    /// Names the zone of this client, so that [`read_partition`](crate::consumer::read_partition)
    /// and [`Client::subscribe`] use a replica there. An empty name means no zone.
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.sources.zone = Some(zone.into());
        self
    }

    /// Trusts the CAs of a PEM file instead of those of the system.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.sources.ca = Some(path.into());
        self
    }

    /// Expects this name in the certificates of brokers, instead of the host of their address.
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.sources.server_name = Some(name.into());
        self
    }

    /// Connects to `address`, such as a forwarded port, instead of the broker that advertises
    /// `host`. The host may omit its domain. With TLS, also set [`Self::server_name`].
    pub fn tunnel(mut self, host: impl Into<String>, address: impl Into<String>) -> Self {
        self.sources.tunnels.push((host.into(), address.into()));
        self
    }

    /// Presents a client certificate from PEM files. If there is also a token or a password, that
    /// is the identity.
    pub fn certificate_files(mut self, chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.sources.certificate = Some((chain.into(), key.into()));
        self
    }

    /// Authenticates with the token in a file.
    pub fn token_file(self, path: impl Into<PathBuf>) -> Self {
        self.credentials(TokenFile(path.into()))
    }

    /// Authenticates as the StreamUser `namespace/name`, with the password in a file.
    pub fn user(self, name: impl Into<String>, password_file: impl Into<PathBuf>) -> Self {
        self.credentials(PasswordFile(name.into(), password_file.into()))
    }

    /// Authenticates with a fixed [`Credential`](crate::Credential), or one from any other source.
    pub fn credentials(mut self, source: impl Credentials + 'static) -> Self {
        self.sources.credentials = Some(Arc::new(source));
        self
    }

    /// Allows tokens and passwords to leave this machine without TLS. Use it only if a service mesh
    /// encrypts the connections.
    pub fn allow_plaintext_credentials(mut self) -> Self {
        self.sources.allows_plaintext = true;
        self
    }

    /// Reads files at another interval, for credentials that are valid for less than five minutes.
    pub fn reload_interval(mut self, interval: Duration) -> Self {
        self.sources.interval = Some(interval);
        self
    }

    /// Takes the settings that are not made in code from `WEIR_CA_FILE`, `WEIR_TLS_SERVER_NAME`,
    /// `WEIR_TOKEN_FILE`, `WEIR_CERT_FILE` with `WEIR_KEY_FILE`, `WEIR_USER` with
    /// `WEIR_PASSWORD_FILE`, `WEIR_ZONE`, and `WEIR_ALLOW_PLAINTEXT_CREDENTIALS=true`. The files in
    /// [`POD_VOLUME`] are the defaults for the CA and the identity.
    pub fn environment(self) -> Self {
        Self { uses_environment: true, ..self }
    }

    /// Creates a client, which connects when it is first used. `servers` is a comma-separated list
    /// of addresses: `host:port`, optionally with `http://` or `https://`; `unix:PATH` for the
    /// socket of a broker; `inproc:NAME` for a broker in this process. Without a prefix, TLS is
    /// used if there is a CA or a client certificate.
    ///
    /// # Errors
    /// [`Error::Address`], or [`Error::Setup`] if a file cannot be used or settings conflict.
    pub fn build(mut self, servers: &str) -> Result<Client, Error> {
        if self.uses_environment {
            let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
            self = self.complete(variable, Path::new(POD_VOLUME)).map_err(Error::Setup)?;
        }
        if self.sources.zone.iter().flat_map(|zone| zone.chars()).any(|c| !matches!(c, ' '..='~')) {
            return Err(Error::Setup("the zone must be printable ASCII; check WEIR_ZONE".into()));
        }
        Client::open(servers, Keyring::load(self.sources).map_err(Error::Setup)?)
    }

    fn complete(
        mut self,
        variable: impl Fn(&str) -> Option<OsString>,
        volume: &Path,
    ) -> Result<Self, String> {
        let mounted = |name| Some(volume.join(name)).filter(|path| path.exists());
        let text = |value: OsString| value.to_string_lossy().into_owned();
        let pair = |first, second| match (variable(first), variable(second)) {
            (Some(_), None) | (None, Some(_)) => Err(format!("set both {first} and {second}")),
            (first, second) => Ok(first.zip(second)),
        };
        let Sources { ca, server_name, allows_plaintext, zone, .. } = &mut self.sources;
        *zone = zone.take().or(variable("WEIR_ZONE").map(text));
        *ca = ca.take().or(variable("WEIR_CA_FILE").map(Into::into)).or_else(|| mounted("ca.crt"));
        *server_name = server_name.take().or(variable("WEIR_TLS_SERVER_NAME").map(text));
        *allows_plaintext |= variable("WEIR_ALLOW_PLAINTEXT_CREDENTIALS") == Some("true".into());
        // An identity comes from one place, because a token from another would replace it.
        if self.sources.has_identity() {
            return Ok(self);
        }
        if let Some((chain, key)) = pair("WEIR_CERT_FILE", "WEIR_KEY_FILE")? {
            self = self.certificate_files(chain, key);
        }
        match (variable("WEIR_TOKEN_FILE"), pair("WEIR_USER", "WEIR_PASSWORD_FILE")?) {
            (Some(_), Some(_)) => Err("set either WEIR_TOKEN_FILE or WEIR_USER".to_owned()),
            (Some(path), None) => Ok(self.token_file(path)),
            (None, Some((name, path))) => Ok(self.user(text(name), path)),
            (None, None) => Ok(match mounted("token") {
                Some(path) if !self.sources.has_identity() => self.token_file(path),
                _ => self,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::credentials::Credential;

    #[test]
    fn code_precedes_variables_and_variables_precede_the_volume_of_the_pod() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        for name in ["token", "ca.crt", "WEIR_TOKEN_FILE", "own"] {
            std::fs::write(path(name), name).unwrap();
        }
        let chosen = |builder: Builder, set: &[&str]| {
            let variable = |name: &str| set.contains(&name).then(|| path(name).into());
            let sources = builder.complete(variable, folder.path())?.sources;
            let token = match sources.credentials.map(|source| source.load()) {
                Some(Ok(Credential::Token(token))) => token,
                _ => "no token".to_owned(),
            };
            Ok::<_, String>(format!(
                "{} {token}",
                sources.ca.unwrap().file_name().unwrap().display()
            ))
        };
        let both = ["WEIR_CA_FILE", "WEIR_TOKEN_FILE"];
        let own = Client::builder().ca_file("own").token_file(path("own"));
        assert_eq!(chosen(own, &both).unwrap(), "own own");
        for (set, expected) in [
            (&[][..], "ca.crt token"),
            (&both, "WEIR_CA_FILE WEIR_TOKEN_FILE"),
            (&["WEIR_CERT_FILE", "WEIR_KEY_FILE"], "ca.crt no token"),
            (&["WEIR_USER"], "set both WEIR_USER and WEIR_PASSWORD_FILE"),
        ] {
            assert_eq!(chosen(Client::builder(), set).unwrap_or_else(|error| error), expected);
        }
    }

    #[test]
    fn a_tunnel_replaces_only_the_address_of_its_host() {
        let sources = Client::builder().tunnel("b-1", "localhost:1").sources;
        let routes = ["b-1:7420", "b-1.weir.svc:7420", "b-10:7420"].map(|to| sources.route(to));
        assert_eq!(routes, ["localhost:1", "localhost:1", "b-10:7420"]);
    }
}
