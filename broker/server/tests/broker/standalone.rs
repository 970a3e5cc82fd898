//! The page "Security without Kubernetes": its commands and settings, with brokers in this process.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;
use weir_harness::{Addresses, eventually, eventually_is, program};
use weir_proto::now_ms;
use weir_security::jwt::{Claims, Signer};

const PAGE: &str = include_str!("../../../../docs/security/standalone.md");

/// Returns the first code block of the page that contains `part`.
fn block(part: &str) -> &'static str {
    let found = PAGE.split("```").skip(1).step_by(2).find(|block| block.contains(part));
    found.unwrap_or_else(|| panic!("no block has {part}")).split_once('\n').unwrap().1
}

/// The administrator's shell.
struct Shell {
    folder: tempfile::TempDir,
    server: String,
}

impl Shell {
    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Runs commands until one fails. Returns whether all succeeded, and their output.
    fn run(&self, commands: &str) -> (bool, String) {
        let exports = block("export WEIR_SERVER").replace("b1.example.org:7420", &self.server);
        let script = format!("weir() {{ \"$WEIR\" \"$@\" 2>&1; }}\n{exports}\n{commands}");
        let mut shell = Command::new("sh");
        shell.current_dir(&self.folder).env("WEIR", program()).args(["-ec", &script]);
        let output = shell.output().unwrap();
        (output.status.success(), String::from_utf8(output.stdout).unwrap())
    }

    #[track_caller]
    fn expect(&self, commands: &str, succeeds: bool, part: &str) {
        let (succeeded, text) = self.run(commands);
        assert!(succeeded == succeeds && text.contains(part), "{commands}: {text}");
    }

    async fn says(&self, commands: &str, part: &str) {
        eventually(commands, async || match self.run(commands) {
            (_, text) if text.contains(part) => Ok(()),
            other => Err(other),
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_without_an_operator_get_certificates_users_policies_and_issuers() {
    let [one, two] = [Addresses::free(), Addresses::free()];
    let shell = Shell { folder: tempfile::tempdir().unwrap(), server: one.client.to_string() };
    let issue = block("weir certificates").replace("--host ", "--host 127.0.0.1,");
    shell.expect(&issue, true, "pki/admin.crt issued by client-ca");
    std::fs::write(shell.path("pki/broker.yaml"), block("trustDomain")).unwrap();
    let peers = format!("--peers=b1={},b2={}", one.peer, two.peer);
    let settings = format!("--settings={}", shell.path("pki/broker.yaml").display());
    let start = |name: &str, at: Addresses| {
        weir_broker::start(at.config(&shell.path(name), &["--name", name, &peers, &settings]))
    };
    let (first, second) = tokio::try_join!(start("b1", one), start("b2", two)).unwrap();
    tokio::join!(first.ready(), second.ready());
    shell.says("weir policy list", "DECLARED").await;

    let as_user = "unset WEIR_CERT_FILE WEIR_KEY_FILE
        export WEIR_USER=shop/erp WEIR_PASSWORD_FILE=erp.password";
    shell.expect(block("weir user apply"), true, "user shop/erp created");
    shell.says(&format!("{as_user}; weir whoami"), "user:shop/erp").await;
    shell.says(block("weir user apply"), "user shop/erp unchanged").await;
    let password = shell.path("erp.password");
    assert_eq!(password.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    std::fs::write(password, "another password\n").unwrap();
    shell.expect(block("weir user apply"), true, "user shop/erp changed");
    shell.says(&format!("{as_user}; weir user list"), "may not Administer").await;

    let question = format!("{as_user}; weir access can i Publish orders");
    std::fs::write(shell.path("erp.yaml"), block("kind: AccessPolicy")).unwrap();
    shell.expect(block("weir policy apply"), true, "policy shop/erp created");
    shell.says(&question, "yes: ").await;
    shell.says(block("weir policy apply"), "policy shop/erp unchanged").await;
    shell.expect("sed s/Publish/Pub/ erp.yaml | weir policy apply -f -", false, "input:");
    shell.says("weir policy list -o json", r#""name":"shop/erp""#).await;
    shell.expect("weir policy delete shop/erp", true, "policy shop/erp deleted");
    shell.says(&question, "no: ").await;
    shell.expect("weir user delete shop/erp", true, "user shop/erp deleted");
    shell.says(&format!("{as_user}; weir whoami"), "check WEIR_USER").await;

    let signer = Signer::generate();
    std::fs::write(shell.path("keys.json"), format!(r#"{{"keys": [{}]}}"#, signer.key().jwk))
        .unwrap();
    let issued_ms = now_ms();
    let expires_ms = issued_ms + 3_600_000;
    let issuer = "https://login.example.org";
    let claims = Claims { issuer, audience: "weir", issued_ms, expires_ms };
    std::fs::write(shell.path("token"), signer.sign(&claims.service_account("a", "b", "c")))
        .unwrap();
    shell.expect(block("weir issuer apply"), true, "issuer corp created");
    shell.says("weir whoami --token-file token", "oidc:corp:").await;
    shell.says(block("weir issuer apply"), "issuer corp unchanged").await;
    shell.says("weir issuer list", issuer).await;
    shell.expect("weir issuer delete corp", true, "issuer corp deleted");

    // a renewal keeps the CAs, and no name replaces the files of another holder
    let ca = std::fs::read(shell.path("pki/ca.crt")).unwrap();
    let serving = || first.report().listeners[0].certificate.clone().unwrap().fingerprint;
    let before = serving();
    shell.expect(&issue, true, "pki/b1.crt issued by internal-ca");
    eventually_is("the new certificate is in use", true, async || serving() != before).await;
    assert_eq!(std::fs::read(shell.path("pki/ca.crt")).unwrap(), ca);
    shell.says("weir whoami", "cert:CN=admin").await;
    shell.expect("weir certificates --folder pki --client ca", false, "are reserved");
    shell.expect("weir certificates --folder pki --client b1", false, "not a certificate of");
    tokio::join!(first.stop(), second.stop());
}
