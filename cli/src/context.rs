//! The cluster that a command calls, and the identity that it uses: flags, then either a context of
//! the configuration file or the environment.

pub(crate) mod command;
mod exec;

pub(crate) use self::exec::Exec;

use anyhow::Context as _;
use clap::Args;
use serde::{Deserialize, Serialize};
use serde_yaml_ng::{Mapping, Value};
use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use weir_client::{Client, Error};

/// Address of `weir serve`.
const SERVER_DEFAULT: &str = "127.0.0.1:7420";

// The global flags, which are also the fields of a context. A doc comment would replace the help.
#[derive(Args, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Connection {
    /// Addresses of brokers to connect to, host:port, separated by commas. Default: WEIR_SERVER,
    /// the current context, or 127.0.0.1:7420.
    #[arg(long, global = true, allow_negative_numbers = true)]
    pub(crate) server: Option<String>,
    /// Context of ~/.config/weir/config.yaml (WEIR_CONFIG). It replaces the other variables.
    #[arg(long, global = true, env = "WEIR_CONTEXT")]
    #[serde(skip)]
    pub(crate) context: Option<String>,
    /// CAs of the brokers, PEM; turns TLS on. Default: WEIR_CA_FILE, or
    /// /var/run/secrets/weir.dev/ca.crt.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Name in the certificates of the brokers. Default: WEIR_TLS_SERVER_NAME, or their host.
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) tls_server_name: Option<String>,
    /// File with a token. Default: WEIR_TOKEN_FILE, or /var/run/secrets/weir.dev/token.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// Client certificate, PEM. Default: WEIR_CERT_FILE.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) cert_file: Option<PathBuf>,
    /// Private key of that certificate, PEM. Default: WEIR_KEY_FILE.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// StreamUser, namespace/name. Default: WEIR_USER.
    #[arg(long, global = true)]
    pub(crate) user: Option<String>,
    /// File with the password of that user. Default: WEIR_PASSWORD_FILE.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// Send a token or a password without TLS, because a service mesh encrypts it.
    #[arg(long, global = true)]
    pub(crate) allow_plaintext_credentials: bool,
    /// Program that prints a token.
    #[arg(skip)]
    pub(crate) exec: Option<Exec>,
    /// Hosts of brokers, each with its forwarded address.
    #[arg(skip)]
    #[serde(skip)]
    pub(crate) tunnels: Vec<(String, String)>,
}

/// The configuration file.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct Contexts {
    pub(crate) current_context: Option<String>,
    pub(crate) contexts: BTreeMap<String, Connection>,
}

fn variable(name: &str) -> Option<String> {
    std::env::var_os(name).map(|value| value.to_string_lossy().into_owned())
}

impl Contexts {
    pub(crate) fn path() -> PathBuf {
        let home = || std::env::home_dir().unwrap_or_else(|| "/".into()).join(".config");
        let folder = variable("XDG_CONFIG_HOME").map(PathBuf::from).filter(|f| f.is_absolute());
        let default = || folder.unwrap_or_else(home).join("weir/config.yaml");
        variable("WEIR_CONFIG").map_or_else(default, PathBuf::from)
    }

    /// Reads the file. One that does not exist has no contexts.
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        if !path.exists() {
            return Ok(Self::default());
        }
        let read = || anyhow::Ok(serde_yaml_ng::from_slice(&std::fs::read(path)?)?);
        read().with_context(|| format!("cannot read the contexts of {}", path.display()))
    }

    /// Changes the file as a document, so that other contexts keep their order and the fields that
    /// this program ignores. Of the comments, those at the top are kept.
    pub(crate) fn edit(
        path: &Path,
        change: impl FnOnce(&Self, &mut Document) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        // a link stays a link
        let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
        let lock = || {
            let folder = path.parent().unwrap_or(&path);
            DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
            let lock = File::create(path.with_added_extension("lock"))?;
            lock.lock().map(|()| lock)
        };
        let _lock = lock().with_context(|| format!("cannot write {}", path.display()))?;
        let before = Self::read(&path)?;
        let text = if path.exists() { std::fs::read_to_string(&path)? } else { String::new() };
        let fields: Option<Mapping> = serde_yaml_ng::from_str(&text)?;
        let mut document = Document(fields.unwrap_or_default());
        change(&before, &mut document)?;
        let comments = text.lines().take_while(|line| line.is_empty() || line.starts_with('#'));
        let comments = String::from_iter(comments.flat_map(|line| [line, "\n"]));
        crate::private::write(&path, comments + &serde_yaml_ng::to_string(&document.0)?)
    }

    fn find(&self, name: &str, path: &Path) -> Result<&Connection, Error> {
        self.contexts.get(name).ok_or_else(|| {
            let names = Vec::from_iter(self.contexts.keys().cloned()).join(", ");
            Error::Setup(format!("{} has no context '{name}'; it has [{names}]", path.display()))
        })
    }
}

/// The configuration file while it is changed.
pub(crate) struct Document(Mapping);

impl Document {
    /// Adds or replaces a context, and omits the fields that are not set.
    pub(crate) fn insert(&mut self, name: &str, context: &Connection) -> anyhow::Result<()> {
        let mut fields: Mapping = serde_yaml_ng::from_value(serde_yaml_ng::to_value(context)?)?;
        fields.retain(|_, value| !value.is_null() && *value != false);
        self.0.entry("contexts".into()).or_insert(Value::Null)[name] = Value::Mapping(fields);
        Ok(())
    }

    fn remove(&mut self, name: &str) {
        if let Some(contexts) = self.0.get_mut("contexts").and_then(Value::as_mapping_mut) {
            // YAML reads a name such as 2027 as a number
            let plain: Option<Value> = serde_yaml_ng::from_str(name).ok();
            contexts.retain(|key, _| *key != name && Some(key) != plain.as_ref());
        }
    }

    pub(crate) fn set_current(&mut self, name: Option<&str>) {
        match name {
            Some(name) => self.0.insert("current-context".into(), name.into()),
            None => self.0.shift_remove("current-context"),
        };
    }
}

impl Connection {
    /// Returns the names of the flags that are set, except `context`, which may be a variable.
    pub(crate) fn flags(&self) -> Vec<String> {
        let Ok(serde_json::Value::Object(fields)) = serde_json::to_value(self) else {
            return Vec::new();
        };
        let set = fields.into_iter().filter(|(_, value)| !value.is_null() && *value != false);
        set.map(|(name, _)| name).collect()
    }

    /// Creates the client, which has not connected yet.
    pub(crate) fn client(self) -> anyhow::Result<Client> {
        let (builder, server) = match self.chosen_context()? {
            Some(context) => {
                let merged = self.over(context);
                (merged.builder()?, merged.server)
            }
            None => (self.builder()?.environment(), self.server.or(variable("WEIR_SERVER"))),
        };
        Ok(builder.build(server.as_deref().unwrap_or(SERVER_DEFAULT))?)
    }

    /// Returns the named context. The current one applies only if no server is named, so that its
    /// credential is not sent to another cluster.
    fn chosen_context(&self) -> anyhow::Result<Option<Self>> {
        if self.context.is_none() && (self.server.is_some() || variable("WEIR_SERVER").is_some()) {
            return Ok(None);
        }
        let path = Contexts::path();
        let file = Contexts::read(&path)?;
        let Some(name) = self.context.as_ref().or(file.current_context.as_ref()) else {
            return Ok(None);
        };
        let mut context = file.find(name, &path)?.clone();
        for file in context.files() {
            *file = path.with_file_name(&file);
        }
        Ok(Some(context))
    }

    fn files(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let Self { ca_file, token_file, cert_file, key_file, password_file, .. } = self;
        [ca_file, token_file, cert_file, key_file, password_file].into_iter().flatten()
    }

    /// Completes flags with a context. The identity comes from only one of them.
    fn over(self, context: Self) -> Self {
        let files = [&self.token_file, &self.cert_file, &self.key_file, &self.password_file];
        let has_identity = self.user.is_some() || files.into_iter().any(Option::is_some);
        let identity = if has_identity { self.clone() } else { context.clone() };
        Self {
            server: self.server.or(context.server),
            ca_file: self.ca_file.or(context.ca_file),
            tls_server_name: self.tls_server_name.or(context.tls_server_name),
            allow_plaintext_credentials: self.allow_plaintext_credentials
                || context.allow_plaintext_credentials,
            ..identity
        }
    }

    /// Returns the addresses that [`Self::client`] connects to, and the setting that has them.
    pub(crate) fn servers(&self) -> anyhow::Result<(String, String)> {
        let (server, origin) = match (&self.server, self.chosen_context()?) {
            (Some(server), _) => (Some(server.clone()), "--server".to_owned()),
            (None, Some(context)) => {
                let path = Contexts::path();
                let name = self.context.clone().or(Contexts::read(&path)?.current_context);
                let name = name.unwrap_or_default();
                (context.server, format!("the context {name} of {}", path.display()))
            }
            (None, None) => (variable("WEIR_SERVER"), "WEIR_SERVER".to_owned()),
        };
        let default = || (SERVER_DEFAULT.to_owned(), "the default".to_owned());
        Ok(server.map_or_else(default, |server| (server, origin)))
    }

    fn builder(&self) -> Result<weir_client::Builder, Error> {
        let wrong = |text: &str| Err(Error::Setup(text.to_owned()));
        let mut builder = Client::builder();
        for (host, address) in &self.tunnels {
            builder = builder.tunnel(host, address);
        }
        if let Some(path) = &self.ca_file {
            builder = builder.ca_file(path);
        }
        if let Some(name) = &self.tls_server_name {
            builder = builder.server_name(name);
        }
        if self.allow_plaintext_credentials {
            builder = builder.allow_plaintext_credentials();
        }
        match (&self.cert_file, &self.key_file) {
            (Some(chain), Some(key)) => builder = builder.certificate_files(chain, key),
            (None, None) => {}
            _ => return wrong("set both --cert-file and --key-file"),
        }
        match (&self.token_file, &self.exec, &self.user, &self.password_file) {
            (None, None, None, None) => Ok(builder),
            (Some(path), None, None, None) => Ok(builder.token_file(path)),
            (None, Some(exec), None, None) => Ok(builder.credentials(exec.clone().into_source())),
            (None, None, Some(user), Some(path)) => Ok(builder.user(user, path)),
            (None, None, ..) => wrong("set both --user and --password-file"),
            _ => wrong("set only one of --token-file, --user, and exec in a context"),
        }
    }
}
