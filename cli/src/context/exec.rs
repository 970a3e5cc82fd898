//! Tokens from a program, such as a credential plugin of kubectl.

use anyhow::Context as _;
use base64::Engine as _;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use weir_client::{Credential, Credentials};

/// Shortest time for which a token is used, also if it has expired or has no known end.
const KEPT_MIN: Duration = Duration::from_secs(20);

/// A program that prints a token or an ExecCredential of Kubernetes. Further fields of kubeconfig's
/// `exec` are ignored.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Exec {
    pub(super) command: String,
    #[serde(default)]
    args: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    env: Vec<Variable>,
    #[serde(skip_serializing_if = "Option::is_none")]
    api_version: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Variable {
    name: String,
    value: String,
}

impl Exec {
    pub(crate) fn new(command: &str, args: Vec<String>) -> Self {
        Self { command: command.to_owned(), args, ..Default::default() }
    }

    /// Returns a source that runs the program again after half of a token's time.
    pub(super) fn into_source(self) -> impl Credentials {
        Cached { exec: self, token: Mutex::new((String::new(), UNIX_EPOCH)) }
    }

    fn run(&self) -> anyhow::Result<(String, Option<SystemTime>)> {
        let version = self.api_version.as_deref().unwrap_or("client.authentication.k8s.io/v1");
        let info = json!({"apiVersion": version, "kind": "ExecCredential",
            "spec": {"interactive": false}});
        let output = Command::new(&self.command)
            .args(&self.args)
            .envs(self.env.iter().map(|variable| (&variable.name, &variable.value)))
            .env("KUBERNETES_EXEC_INFO", info.to_string())
            .stderr(Stdio::inherit())
            .output()?;
        anyhow::ensure!(output.status.success(), "{}", output.status);
        parse(String::from_utf8_lossy(&output.stdout).trim()).context("it printed no token")
    }
}

/// Returns the token in the output of a program, with its end if that is known.
fn parse(output: &str) -> Option<(String, Option<SystemTime>)> {
    let credential: Value = serde_json::from_str(output).unwrap_or_default();
    let status = &credential["status"];
    let token = if output.starts_with('{') { status["token"].as_str()? } else { output };
    let stated = status["expirationTimestamp"].as_str().map(humantime::parse_rfc3339);
    let claimed = || {
        let claims = base64::prelude::BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?);
        let seconds = serde_json::from_slice::<Value>(&claims.ok()?).ok()?["exp"].as_u64()?;
        UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
    };
    (!token.is_empty()).then(|| (token.to_owned(), stated.and_then(Result::ok).or_else(claimed)))
}

struct Cached {
    exec: Exec,
    /// The last token, and the time at which it is replaced.
    token: Mutex<(String, SystemTime)>,
}

impl Credentials for Cached {
    fn load(&self) -> Result<Credential, String> {
        let mut cached = self.token.lock();
        if SystemTime::now() >= cached.1 {
            let (token, end) = self.exec.run().map_err(|error| {
                format!("'{}' failed: {error:#}; check exec in the context", self.exec.command)
            })?;
            let now = SystemTime::now();
            let left = end.and_then(|end| end.duration_since(now).ok()).unwrap_or_default();
            *cached = (token, now + KEPT_MIN.max(left / 2));
        }
        Ok(Credential::Token(cached.0.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_prints_a_token_or_an_exec_credential() {
        let end = Some(UNIX_EPOCH + Duration::from_secs(60));
        let token = "a.eyJleHAiOjYwfQ.b"; // {"exp":60}
        assert_eq!(parse(token), Some((token.to_owned(), end)));
        let status = json!({"token": "t", "expirationTimestamp": "1970-01-01T00:01:00Z"});
        assert_eq!(parse(&json!({"status": status}).to_string()), Some(("t".to_owned(), end)));
        assert_eq!((parse(""), parse("{}")), (None, None));
    }

    #[test]
    fn a_token_is_kept_instead_of_running_the_program_again() {
        let source = Exec::new("sh", vec!["-c".into(), "echo $$".into()]).into_source();
        assert!(source.load().unwrap() == source.load().unwrap());
    }
}
