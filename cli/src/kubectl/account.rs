//! The cluster and the ServiceAccount that the flags name, and the calls of kubectl about them.

use crate::args;
use crate::context::{Connection, Contexts, Exec};
use anyhow::Context as _;
use clap::Args;
use std::process::Stdio;
use tokio::process::Command;
use weir_stderr::outln;

#[derive(Args)]
pub(super) struct Flags {
    /// Namespace of the ServiceAccount. Default: that of kubectl's context.
    #[arg(short, long, global = true, value_parser = args::part)]
    pub(super) namespace: Option<String>,
    /// ServiceAccount, as name or namespace/name.
    #[arg(long, global = true, default_value = "default", value_parser = args::resource)]
    pub(super) service_account: String,
    /// StreamCluster, namespace/name.
    #[arg(long, global = true, default_value = "weir/default", value_parser = args::qualified)]
    pub(super) cluster: (String, String),
    /// Context of kubectl.
    #[arg(long, global = true)]
    pub(super) context: Option<String>,
    /// Address of the brokers. Default: status.address of the StreamCluster.
    #[arg(long, global = true)]
    pub(super) server: Option<String>,
    /// Image of the pod of run and can-i. Default: that of the brokers.
    #[arg(long, global = true)]
    pub(super) image: Option<String>,
    /// Label of that pod, such as sidecar.istio.io/inject=false. Can be repeated.
    #[arg(long, global = true, value_name = "KEY=VALUE", value_parser = entry)]
    pub(super) pod_label: Vec<(String, String)>,
    /// Annotation of that pod, such as linkerd.io/inject=disabled. Can be repeated.
    #[arg(long, global = true, value_name = "KEY=VALUE", value_parser = entry)]
    pub(super) pod_annotation: Vec<(String, String)>,
}

/// A ServiceAccount that uses a cluster.
pub(super) struct Account {
    pub(super) flags: Flags,
    pub(super) namespace: String,
    pub(super) name: String,
}

/// Runs kubectl, which prints its own errors, and returns its output.
pub(super) async fn output_of(kubectl: &mut Command) -> anyhow::Result<String> {
    let child = kubectl.stdout(Stdio::piped()).spawn().context("cannot run kubectl")?;
    let output = child.wait_with_output().await?;
    anyhow::ensure!(output.status.success(), "kubectl failed");
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

impl Flags {
    pub(super) fn kubectl(&self, arguments: &[&str]) -> Command {
        let mut kubectl = Command::new("kubectl");
        kubectl.args(arguments).args(self.context.iter().map(|name| format!("--context={name}")));
        kubectl.stdin(Stdio::null()).kill_on_drop(true);
        kubectl
    }

    /// Returns a field of an object, such as `pod/NAME`.
    pub(super) async fn field(
        &self,
        namespace: &str,
        object: &str,
        path: &str,
    ) -> anyhow::Result<String> {
        let format = format!("jsonpath={{{path}}}");
        output_of(&mut self.kubectl(&["get", object, "-n", namespace, "-o", &format])).await
    }

    pub(super) async fn server(&self) -> anyhow::Result<String> {
        if let Some(server) = &self.server {
            return Ok(server.clone());
        }
        let (namespace, name) = &self.cluster;
        let object = format!("streamclusters.weir.dev/{name}");
        let address = self.field(namespace, &object, ".status.address").await;
        address.ok().filter(|address| !address.is_empty()).with_context(|| {
            format!("cannot read the address of {namespace}/{name}; set --cluster or --server")
        })
    }

    pub(super) fn audience(&self) -> String {
        format!("weir.dev/{}/{}", self.cluster.0, self.cluster.1)
    }

    pub(super) fn ca_config_map(&self) -> String {
        format!("weir-{}-ca", self.cluster.1)
    }
}

impl Account {
    pub(super) async fn find(flags: Flags) -> anyhow::Result<Self> {
        let given = flags.service_account.as_str();
        let (namespace, name) = match (given.split_once('/'), &flags.namespace) {
            (Some((namespace, name)), _) => (namespace.to_owned(), name),
            (None, Some(namespace)) => (namespace.clone(), given),
            (None, None) => {
                let view = ["config", "view", "--minify", "-o", "jsonpath={..namespace}"];
                let current = output_of(&mut flags.kubectl(&view)).await?;
                (if current.is_empty() { "default".to_owned() } else { current }, given)
            }
        };
        Ok(Self { namespace, name: name.to_owned(), flags })
    }

    pub(super) fn token_arguments(&self) -> Vec<String> {
        let audience = self.flags.audience();
        let words = ["create", "token", &self.name, "-n", &self.namespace, "--audience", &audience];
        words.map(str::to_owned).into()
    }

    /// Returns the CAs of the cluster from a namespace; they are empty if it has no copy.
    pub(super) async fn ca_in(&self, namespace: &str) -> anyhow::Result<String> {
        let name = self.flags.ca_config_map();
        let mut get = self.flags.kubectl(&["get", "configmap", &name, "-n", namespace]);
        output_of(get.args(["--ignore-not-found", "-o", r"jsonpath={.data.ca\.crt}"])).await
    }

    /// Returns the CAs of the cluster. Only namespaces with a resource of the cluster have a copy.
    pub(super) async fn ca(&self) -> anyhow::Result<String> {
        for namespace in [&self.namespace, &self.flags.cluster.0] {
            let ca = self.ca_in(namespace).await?;
            if !ca.is_empty() {
                return Ok(ca + "\n");
            }
        }
        let name = self.flags.ca_config_map();
        anyhow::bail!("the ConfigMap {name} was not found; check --cluster, and that it uses TLS")
    }

    /// Returns the program that prints a token.
    pub(super) async fn exec(&self) -> anyhow::Result<Exec> {
        // The tokens must come from this Kubernetes, whichever context is current later.
        let kubernetes = match &self.flags.context {
            Some(named) => named.clone(),
            None => output_of(&mut self.flags.kubectl(&["config", "current-context"])).await?,
        };
        let arguments = [self.token_arguments(), vec![format!("--context={kubernetes}")]].concat();
        Ok(Exec::new("kubectl", arguments))
    }

    pub(super) async fn write_context(&self, name: String) -> anyhow::Result<()> {
        let path = Contexts::path();
        let ca_file = format!("{name}-ca.crt");
        let context = Connection {
            server: Some(self.flags.server().await?),
            ca_file: Some(ca_file.clone().into()),
            exec: Some(self.exec().await?),
            ..Default::default()
        };
        let ca = self.ca().await?;
        Contexts::edit(&path, |_, file| {
            crate::private::write(&path.with_file_name(ca_file), ca)?;
            file.set_current(Some(&name));
            file.insert(&name, &context)
        })?;
        Ok(outln!("{name} is the current context of {}", path.display())?)
    }
}

/// Parses a label or an annotation. The API server checks its characters.
pub(super) fn entry(text: &str) -> Result<(String, String), String> {
    let parts = text.split_once('=').filter(|(key, _)| !key.is_empty());
    let (key, value) = parts.ok_or("use KEY=VALUE, such as sidecar.istio.io/inject=false")?;
    Ok((key.to_owned(), value.to_owned()))
}
