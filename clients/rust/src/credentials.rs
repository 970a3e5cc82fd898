//! Tokens and passwords, and their sources.

use std::io::Read as _;
use std::path::{Path, PathBuf};

/// Largest file of certificates or credentials.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// A secret that proves the identity of a client.
#[derive(Clone, PartialEq, Eq)]
pub enum Credential {
    /// A token of a ServiceAccount or of an OpenID Connect issuer.
    Token(String),
    /// The password of a StreamUser. It is proved with SCRAM, and sent only to a listener that does
    /// not offer SCRAM.
    Password {
        /// Name of the user, `namespace/name`.
        user: String,
        /// Its password.
        password: String,
    },
}

/// A source of credentials, such as a file or a secret store.
pub trait Credentials: Send + Sync {
    /// Returns the current credential, or a sentence that says why it is not available. The client
    /// calls it when it is built, every 30 seconds, and after a refusal. It may block.
    ///
    /// Return the same credential until it is about to expire: the client renews its sessions after
    /// each change, and repeats a refused call if the credential has changed since.
    fn load(&self) -> Result<Credential, String>;
}

impl Credentials for Credential {
    fn load(&self) -> Result<Credential, String> {
        Ok(self.clone())
    }
}

/// A file with a token.
pub(crate) struct TokenFile(pub(crate) PathBuf);

impl Credentials for TokenFile {
    fn load(&self) -> Result<Credential, String> {
        Ok(Credential::Token(read(&self.0, "token", "WEIR_TOKEN_FILE")?.trim().to_owned()))
    }
}

/// A user with the file of its password.
pub(crate) struct PasswordFile(pub(crate) String, pub(crate) PathBuf);

impl Credentials for PasswordFile {
    fn load(&self) -> Result<Credential, String> {
        let line = read(&self.1, "password", "WEIR_PASSWORD_FILE")?;
        let password = line.trim_end_matches(['\r', '\n']).to_owned();
        Ok(Credential::Password { user: self.0.clone(), password })
    }
}

/// Reads a file. An empty one is an error, because it may be in the middle of a replacement.
pub(crate) fn read(path: &Path, content: &str, variable: &str) -> Result<String, String> {
    let mut text = String::new();
    let file = std::fs::File::open(path);
    let cause = match file.and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut text)) {
        Ok(_) if text.trim().is_empty() => "the file is empty".to_owned(),
        Ok(bytes) if bytes as u64 == FILE_BYTES_MAX => "the file is too large".to_owned(),
        Ok(_) => return Ok(text),
        Err(error) => error.to_string(),
    };
    Err(format!("cannot read the {content} from {}: {cause}; check {variable}", path.display()))
}
