//! Installation from a release, by the commands of the documents as they are printed. Each test has
//! an empty cluster, an empty registry, and a folder outside the checkout with the files of
//! `make dist`. `make e2e-install` runs them.

use anyhow::{Context as _, ensure};
use serde_json::json;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use weir_crds::{Subscription, Topic};
use weir_e2e::dashboards::Watch;
use weir_e2e::{Kubernetes, LONG, NAMESPACE, notes, repository, tool};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Languages of the example services.
const LANGUAGES: [&str; 5] = ["go", "java", "node", "python", "rust"];

fn variable(name: &str) -> anyhow::Result<String> {
    std::env::var(name).with_context(|| format!("{name} is not set; run `make e2e-install`"))
}

/// Returns the commands in the blocks of the language `sh` below a heading, or in the whole page.
fn commands(page: &Path, heading: Option<&str>) -> anyhow::Result<String> {
    let text = std::fs::read_to_string(page).with_context(|| page.display().to_string())?;
    let is_wanted = |section: &&str| heading.is_none_or(|h| section.lines().next() == Some(h));
    let sections = text.split("\n## ").filter(is_wanted);
    let blocks = sections.flat_map(|section| section.split("```").skip(1).step_by(2));
    let commands: String = blocks.filter_map(|block| block.strip_prefix("sh\n")).collect();
    ensure!(!commands.is_empty(), "{} has no commands below {heading:?}", page.display());
    Ok(commands)
}

/// A user's terminal in a copy of the release, and the user's registry.
struct Terminal {
    home: PathBuf,
    registry: String,
    _server: Child,
}

impl Terminal {
    /// Opens it with this program of `e2e/cluster/install.sh` as `helm`.
    async fn open(k: &Kubernetes, helm: &str) -> anyhow::Result<Self> {
        let home = k.home.as_ref().context("these tests need a local cluster")?.join("user");
        std::fs::create_dir_all(home.join("bin"))?;
        std::os::unix::fs::symlink(tool(helm), home.join("bin/helm"))?;
        std::os::unix::fs::symlink(tool("kubectl"), home.join("bin/kubectl"))?;
        let mut copy = Command::new("cp");
        copy.arg("-r").arg(variable("WEIR_DIST")?).arg(home.join("dist"));
        ensure!(copy.status().await?.success(), "cannot copy the release");

        let address = variable("WEIR_E2E_REGISTRY")?;
        let _server = start_registry(&address, &home)?;
        let listens = async || TcpStream::connect(&address).await.ok();
        k.until("the registry listens", LONG, listens).await?;
        Ok(Self { home, registry: format!("{address}/team"), _server })
    }

    /// Runs commands until one fails, and returns the lines of their output.
    async fn run(&self, commands: impl AsRef<OsStr>) -> anyhow::Result<Vec<String>> {
        let mut shell = Command::new("bash");
        shell.args(["-euxo", "pipefail", "-c"]).arg(commands).current_dir(self.home.join("dist"));
        shell.env_clear().env("HOME", &self.home).env("REGISTRY", &self.registry);
        shell.env("PATH", format!("{}/bin:/usr/bin:/bin", self.home.display()));
        for name in ["KUBECONFIG", "SSL_CERT_FILE"] {
            shell.env(name, variable(name)?);
        }
        let mut shell =
            shell.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let mut output = BufReader::new(shell.stdout.take().context("a pipe")?).lines();
        let mut lines = Vec::new();
        let read = async {
            while let Some(line) = output.next_line().await? {
                println!("{line}");
                lines.push(line);
            }
            shell.wait().await
        };
        let status =
            tokio::time::timeout(2 * LONG, read).await.context("the last command hangs")??;
        ensure!(status.success(), "the last command failed: {status}");
        Ok(lines)
    }
}

fn start_registry(address: &str, home: &Path) -> anyhow::Result<Child> {
    let prepared = PathBuf::from(variable("WEIR_E2E_PREPARED")?);
    let tls =
        json!({"certificate": prepared.join("registry.crt"), "key": prepared.join("registry.key")});
    let settings = json!({
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": home.join("registry")}},
        "http": {"addr": address, "tls": tls},
    });
    let file = home.join("registry.yaml");
    std::fs::write(&file, settings.to_string())?;
    let log = std::fs::File::create(home.join("registry.log"))?;
    let mut server = Command::new("docker-registry");
    server.arg("serve").arg(file).stdout(log.try_clone()?).stderr(log).kill_on_drop(true);
    server.spawn().context("cannot start docker-registry")
}

/// Deploys the example services, and waits until each consumer has messages of each publisher.
async fn deploy_examples(k: &Kubernetes, terminal: &Terminal) -> anyhow::Result<()> {
    let prepared = variable("WEIR_E2E_PREPARED")?;
    for language in LANGUAGES {
        let name = format!("weir-example-{language}");
        let archive = format!("oci-archive:{prepared}/images/{name}.tar");
        terminal
            .run(format!("skopeo copy -q {archive} docker://$REGISTRY/{name}:{VERSION}"))
            .await?;
    }
    let page = terminal.home.join("dist/examples/services/README.md");
    terminal.run(commands(&page, Some("Deploy"))?).await?;
    for consumer in LANGUAGES {
        let deployment = format!("deployment/consumer-{consumer}");
        let has_all = async || {
            let log = k.kubectl(&["-n", "billing", "logs", &deployment]).await?;
            for publisher in LANGUAGES {
                let end = format!(" from {publisher}");
                let is_billed = |line: &str| line.contains("billed order") && line.ends_with(&end);
                ensure!(log.lines().any(is_billed), "no order{end} in: {log}");
            }
            Ok(())
        };
        k.until_ok(&format!("{deployment} has orders of all publishers"), LONG, has_all).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a release and Kubernetes: make e2e-install"]
async fn the_readme_and_the_notes_lead_to_messages_in_every_panel() -> anyhow::Result<()> {
    let k = Kubernetes::connect().await?;
    let terminal = Terminal::open(&k, "helm").await?;
    let readme = commands(&repository().join("README.md"), Some("Install on Kubernetes"))?;
    let output = terminal.run(readme).await?;
    ensure!(output.last().is_some_and(|line| line.ends_with("hello")), "hello was not consumed");
    for pod in k.brokers().await? {
        let image = pod.spec.and_then(|mut spec| spec.containers.remove(0).image);
        assert_eq!(image, Some(format!("{}/weir:{VERSION}", terminal.registry)));
    }

    notes::run(&k).await?;
    k.ready::<Topic>("orders").await?;
    k.ready::<Subscription>("mail").await?;

    deploy_examples(&k, &terminal).await?;
    Watch::start(NAMESPACE)?.shows_messages_of("shop/orders")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a release and Kubernetes: make e2e-install"]
async fn the_manual_installs_upgrades_and_removes_a_release_with_helm_4() -> anyhow::Result<()> {
    let k = Kubernetes::connect().await?;
    let terminal = Terminal::open(&k, "helm4").await?;
    let page = repository().join("docs/operations/install.md");
    let output = terminal.run(commands(&page, None)?).await?;
    for result in ["condition met", "Succeeded", "has been upgraded", "uninstalled"] {
        ensure!(output.iter().any(|line| line.contains(result)), "no command printed '{result}'");
    }
    Ok(())
}

#[test]
fn the_commands_of_the_documents_name_this_version() -> anyhow::Result<()> {
    for page in ["README.md", "docs/operations/install.md"] {
        let commands = commands(&repository().join(page), None)?;
        let versions: Vec<_> = commands.split("--version ").skip(1).collect();
        ensure!(!versions.is_empty(), "{page} installs no version");
        ensure!(versions.iter().all(|rest| rest.starts_with(VERSION)), "{page}: not {VERSION}");
    }
    Ok(())
}
