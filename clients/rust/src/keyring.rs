//! The certificates and the credential that a client uses at present, and their reloading.

use crate::credentials::{Credential, Credentials, read};
use base64::Engine as _;
use rustls::{ClientConfig, RootCertStore};
use std::path::PathBuf;
use std::sync::{Arc, LazyLock, Once};
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, watch};
use tonic::codegen::http::HeaderValue;
use weir_tls::{Identity, config};

/// Default interval at which the sources are read.
const RELOAD_INTERVAL: Duration = Duration::from_secs(30);
/// Shortest such interval.
const RELOAD_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The settings of a builder.
#[derive(Clone, Default)]
pub(crate) struct Sources {
    pub(crate) ca: Option<PathBuf>,
    pub(crate) server_name: Option<String>,
    pub(crate) client_name: Option<String>,
    pub(crate) zone: Option<String>,
    /// Files of the chain and of the key.
    pub(crate) certificate: Option<(PathBuf, PathBuf)>,
    pub(crate) credentials: Option<Arc<dyn Credentials>>,
    pub(crate) allows_plaintext: bool,
    pub(crate) interval: Option<Duration>,
    /// Hosts of brokers, each with the address to connect to instead.
    pub(crate) tunnels: Vec<(String, String)>,
}

impl Sources {
    /// Returns the address to connect to for `host:port` of a broker.
    pub(crate) fn route<'a>(&'a self, address: &'a str) -> &'a str {
        let is_of =
            |host: &str| address.strip_prefix(host).is_some_and(|r| r.starts_with(['.', ':']));
        self.tunnels.iter().find(|(host, _)| is_of(host)).map_or(address, |(_, to)| to)
    }

    pub(crate) fn has_identity(&self) -> bool {
        self.certificate.is_some() || self.credentials.is_some()
    }

    /// Reads all sources into `keys`. Returns the errors of those whose content is not replaced.
    fn read_into(&self, keys: &mut Keys) -> Vec<String> {
        let roots = self.ca.as_ref().map(|path| {
            let roots = config::roots(&read(path, "CA", "WEIR_CA_FILE")?);
            let invalid = |error| format!("{}: {error}; check WEIR_CA_FILE", path.display());
            keys.roots = Some(roots.map_err(invalid)?);
            Ok(())
        });
        let identity = self.certificate.as_ref().map(|(path, key)| {
            let chain = read(path, "certificate", "WEIR_CERT_FILE")?;
            let identity = Identity { chain, key: read(key, "private key", "WEIR_KEY_FILE")? };
            let now_ms = rustls::pki_types::UnixTime::now().as_secs() * 1_000;
            identity.check(&[], now_ms).map_err(|error| {
                format!("{}: {error}; check WEIR_CERT_FILE and WEIR_KEY_FILE", path.display())
            })?;
            keys.identity = Some(identity);
            Ok(())
        });
        let credential = self.credentials.as_ref().map(|source| {
            let credential = source.load()?;
            keys.credential = Some((authorization(&credential)?, credential));
            Ok(())
        });
        [roots, identity, credential].into_iter().flatten().filter_map(Result::err).collect()
    }
}

/// Returns the value of the header `authorization` that carries a credential.
pub(crate) fn authorization(credential: &Credential) -> Result<HeaderValue, String> {
    let text = match credential {
        Credential::Token(token) => format!("Bearer {token}"),
        Credential::Password { user, password } => {
            let encoded = base64::prelude::BASE64_STANDARD.encode(format!("{user}:{password}"));
            format!("Basic {encoded}")
        }
    };
    let mut value = HeaderValue::try_from(text)
        .map_err(|_| "the token is not a single line of text; check WEIR_TOKEN_FILE")?;
    value.set_sensitive(true);
    Ok(value)
}

/// The last good content of each source.
#[derive(Clone, Default)]
pub(crate) struct Keys {
    /// Increases when the client certificate or the credential changes.
    pub(crate) generation: u64,
    roots: Option<RootCertStore>,
    pub(crate) identity: Option<Identity>,
    pub(crate) credential: Option<(HeaderValue, Credential)>,
}

impl Keys {
    /// Configures TLS for one connection.
    pub(crate) fn tls(&self) -> Result<ClientConfig, weir_tls::Error> {
        static SYSTEM: LazyLock<RootCertStore> = LazyLock::new(|| {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            roots
        });
        config::client(self.roots.clone().unwrap_or_else(|| SYSTEM.clone()), self.identity.as_ref())
    }
}

/// The sources of a client with their content.
pub(crate) struct Keyring {
    pub(crate) sources: Sources,
    keys: watch::Sender<Arc<Keys>>,
    /// Start of the last reload.
    reloaded: Arc<Mutex<Instant>>,
    following: Once,
}

impl Keyring {
    /// Reads all sources. Fails if one of them cannot be used.
    pub(crate) fn load(sources: Sources) -> Result<Arc<Self>, String> {
        let mut keys = Keys::default();
        let reloaded = Arc::new(Instant::now().into());
        if let Some(error) = sources.read_into(&mut keys).into_iter().next() {
            return Err(error);
        }
        let keys = watch::Sender::new(keys.into());
        Ok(Arc::new(Self { sources, keys, reloaded, following: Once::new() }))
    }

    pub(crate) fn keys(&self) -> Arc<Keys> {
        self.keys.borrow().clone()
    }

    /// Returns a receiver that is notified of each new generation.
    pub(crate) fn changes(&self) -> watch::Receiver<Arc<Keys>> {
        self.keys.subscribe()
    }

    pub(crate) fn interval(&self) -> Duration {
        self.sources.interval.unwrap_or(RELOAD_INTERVAL).max(RELOAD_INTERVAL_MIN)
    }

    /// Starts to reload at intervals, until the keyring is dropped.
    pub(crate) fn follow(self: &Arc<Self>) {
        if !self.sources.has_identity() && self.sources.ca.is_none() {
            return;
        }
        let keyring = Arc::downgrade(self);
        let interval = self.interval();
        let follow = async move {
            loop {
                tokio::time::sleep(interval).await;
                let Some(keyring) = keyring.upgrade() else { return };
                keyring.reload(Duration::ZERO).await;
            }
        };
        self.following.call_once(|| drop(tokio::spawn(follow)));
    }

    /// Reads the sources unless their content is at most `age` old. Concurrent calls share a read.
    pub(crate) async fn reload(self: Arc<Self>, age: Duration) {
        let called = Instant::now();
        let mut reloaded = self.reloaded.clone().lock_owned().await;
        if called.saturating_duration_since(*reloaded) <= age {
            return;
        }
        let reload = move || {
            *reloaded = Instant::now();
            let mut keys = Keys::clone(&self.keys());
            for error in self.sources.read_into(&mut keys) {
                tracing::warn!(error, "the previous content stays in use");
            }
            self.keys.send_if_modified(|old| {
                let is_new = keys.identity != old.identity || keys.credential != old.credential;
                keys.generation += u64::from(is_new);
                *old = keys.into();
                is_new
            });
        };
        let _ = tokio::task::spawn_blocking(reload).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::credentials::TokenFile;

    #[tokio::test]
    async fn the_last_good_token_stays_in_use() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "one\n").unwrap();
        let source = Arc::new(TokenFile(file.path().into()));
        let keyring = Keyring::load(Sources { credentials: Some(source), ..Default::default() });
        let keyring = keyring.unwrap();
        for (content, token, generation) in [("", "one", 0), ("a\nb", "one", 0), ("two", "two", 1)]
        {
            std::fs::write(&file, content).unwrap();
            keyring.clone().reload(Duration::ZERO).await;
            assert_eq!(keyring.keys().credential.as_ref().unwrap().0, format!("Bearer {token}"));
            assert_eq!(keyring.keys().generation, generation);
        }
    }
}
