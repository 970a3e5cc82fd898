//! `kubectl weir`: this program under the name `kubectl-weir`. It calls kubectl for everything, and
//! so has the user's configuration and rights.

mod forward;
mod pod;

use crate::access::{self, Permission};
use crate::context::{Connection, Contexts, Exec};
use crate::{Output, args};
use anyhow::Context as _;
use clap::{Args, Parser, Subcommand};
use std::process::Stdio;
use tokio::process::Command;
use weir_stderr::outln;

/// Name of the program by which kubectl finds the plugin.
pub(crate) const PROGRAM: &str = "kubectl-weir";

/// Uses a Weir cluster as a ServiceAccount.
#[derive(Parser)]
#[command(name = PROGRAM, bin_name = "kubectl weir", version, after_help = "Examples:
  kubectl weir -n shop run -- bench verify --topic orders --seconds 30
  echo hello | kubectl weir -n shop run -- publish orders
  kubectl weir -n shop port-forward -- consume --topic orders
  kubectl weir port-forward --listener laptop
  kubectl weir can-i Publish shop/orders --service-account billing/job
  kubectl weir access request Publish shop/orders --service-account billing/job
  kubectl weir token --service-account shop/checkout > token
  kubectl weir context prod --service-account shop/checkout --server weir.example.org:7420")]
pub(crate) struct Plugin {
    #[command(flatten)]
    flags: Flags,
    #[command(subcommand)]
    command: PluginCommand,
}

#[derive(Args)]
struct Flags {
    /// Namespace of the ServiceAccount. Default: that of kubectl's context.
    #[arg(short, long, global = true, value_parser = args::part)]
    namespace: Option<String>,
    /// ServiceAccount, as name or namespace/name.
    #[arg(long, global = true, default_value = "default", value_parser = args::resource)]
    service_account: String,
    /// StreamCluster, namespace/name.
    #[arg(long, global = true, default_value = "weir/default", value_parser = args::qualified)]
    cluster: (String, String),
    /// Context of kubectl.
    #[arg(long, global = true)]
    context: Option<String>,
    /// Address of the brokers. Default: status.address of the StreamCluster.
    #[arg(long, global = true)]
    server: Option<String>,
    /// Image of the pod of run and can-i. Default: that of the brokers.
    #[arg(long, global = true)]
    image: Option<String>,
    /// Label of that pod, such as sidecar.istio.io/inject=false. Can be repeated.
    #[arg(long, global = true, value_name = "KEY=VALUE", value_parser = pod::entry)]
    pod_label: Vec<(String, String)>,
    /// Annotation of that pod, such as linkerd.io/inject=disabled. Can be repeated.
    #[arg(long, global = true, value_name = "KEY=VALUE", value_parser = pod::entry)]
    pod_annotation: Vec<(String, String)>,
}

#[derive(Subcommand)]
enum PluginCommand {
    /// Prints a token for the cluster, which is valid for an hour.
    Token,
    /// Writes a context for `weir` that gets its tokens from kubectl, and makes it the current one.
    Context {
        /// Name of the context.
        #[arg(default_value = "kubernetes", value_parser = args::part)]
        name: String,
    },
    /// Asks the brokers, from a pod, whether the ServiceAccount may take an action.
    CanI(Permission),
    /// Prepares grants.
    #[command(subcommand)]
    Access(AccessCommand),
    /// Runs `weir` in a pod that has a token and the CA, and deletes the pod afterwards.
    Run {
        /// Arguments of `weir`.
        #[arg(last = true, required = true)]
        arguments: Vec<String>,
    },
    /// Runs `weir` on this machine, through a forwarded port to each broker.
    PortForward {
        /// Runs no command, but forwards the ports of this listener for other clients, such as
        /// Kafka's, until it is interrupted. Its exposure must have the type PortForward.
        #[arg(long, conflicts_with = "arguments", value_parser = args::part)]
        listener: Option<String>,
        /// Arguments of `weir`, without those for the connection.
        #[arg(last = true, required_unless_present = "listener")]
        arguments: Vec<String>,
    },
}

#[derive(Subcommand)]
enum AccessCommand {
    /// Prints the AccessPolicy that allows an action to the ServiceAccount.
    Request(Permission),
}

/// A ServiceAccount that uses a cluster.
struct Account {
    flags: Flags,
    namespace: String,
    name: String,
}

pub(crate) async fn run(Plugin { flags, command }: Plugin) -> anyhow::Result<()> {
    let account = Account::find(flags).await?;
    match command {
        PluginCommand::Token => {
            let token =
                output_of(account.flags.kubectl(&[]).args(account.token_arguments())).await?;
            Ok(outln!("{token}")?)
        }
        PluginCommand::Context { name } => account.write_context(name).await,
        PluginCommand::CanI(permission) => {
            let can = ["access", "can", "i"].map(str::to_owned).into_iter();
            pod::run(&account, can.chain(permission.arguments()).collect()).await
        }
        PluginCommand::Access(AccessCommand::Request(permission)) => {
            let Account { flags, namespace, name } = account;
            let principal = weir_security::Principal::service_account(&namespace, &name);
            let permission = permission.within(&namespace);
            access::request(principal.to_string(), permission, flags.cluster, Output::Text)
        }
        PluginCommand::Run { arguments } => pod::run(&account, arguments).await,
        PluginCommand::PortForward { listener: Some(name), .. } => {
            forward::keep_open(&account.flags, &name).await
        }
        PluginCommand::PortForward { arguments, .. } => forward::run(&account, arguments).await,
    }
}

/// Runs kubectl, which prints its own errors, and returns its output.
async fn output_of(kubectl: &mut Command) -> anyhow::Result<String> {
    let child = kubectl.stdout(Stdio::piped()).spawn().context("cannot run kubectl")?;
    let output = child.wait_with_output().await?;
    anyhow::ensure!(output.status.success(), "kubectl failed");
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

impl Flags {
    fn kubectl(&self, arguments: &[&str]) -> Command {
        let mut kubectl = Command::new("kubectl");
        kubectl.args(arguments).args(self.context.iter().map(|name| format!("--context={name}")));
        kubectl.stdin(Stdio::null()).kill_on_drop(true);
        kubectl
    }

    /// Returns a field of an object, such as `pod/NAME`.
    async fn field(&self, namespace: &str, object: &str, path: &str) -> anyhow::Result<String> {
        let format = format!("jsonpath={{{path}}}");
        output_of(&mut self.kubectl(&["get", object, "-n", namespace, "-o", &format])).await
    }

    async fn server(&self) -> anyhow::Result<String> {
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

    fn audience(&self) -> String {
        format!("weir.dev/{}/{}", self.cluster.0, self.cluster.1)
    }

    fn ca_config_map(&self) -> String {
        format!("weir-{}-ca", self.cluster.1)
    }
}

impl Account {
    async fn find(flags: Flags) -> anyhow::Result<Self> {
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

    fn token_arguments(&self) -> Vec<String> {
        let audience = self.flags.audience();
        let words = ["create", "token", &self.name, "-n", &self.namespace, "--audience", &audience];
        words.map(str::to_owned).into()
    }

    /// Returns the CAs of the cluster from a namespace; they are empty if it has no copy.
    async fn ca_in(&self, namespace: &str) -> anyhow::Result<String> {
        let name = self.flags.ca_config_map();
        let mut get = self.flags.kubectl(&["get", "configmap", &name, "-n", namespace]);
        output_of(get.args(["--ignore-not-found", "-o", r"jsonpath={.data.ca\.crt}"])).await
    }

    /// Returns the CAs of the cluster. Only namespaces with a resource of the cluster have a copy.
    async fn ca(&self) -> anyhow::Result<String> {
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
    async fn exec(&self) -> anyhow::Result<Exec> {
        // The tokens must come from this Kubernetes, whichever context is current later.
        let kubernetes = match &self.flags.context {
            Some(named) => named.clone(),
            None => output_of(&mut self.flags.kubectl(&["config", "current-context"])).await?,
        };
        let arguments = [self.token_arguments(), vec![format!("--context={kubernetes}")]].concat();
        Ok(Exec::new("kubectl", arguments))
    }

    async fn write_context(&self, name: String) -> anyhow::Result<()> {
        let path = Contexts::path();
        let ca_file = format!("{name}-ca.crt");
        let mut file = Contexts::read(&path)?;
        let context = Connection {
            server: Some(self.flags.server().await?),
            ca_file: Some(ca_file.clone().into()),
            exec: Some(self.exec().await?),
            ..Default::default()
        };
        crate::private::write(&path.with_file_name(ca_file), self.ca().await?)?;
        file.contexts.insert(name.clone(), context);
        file.current_context = Some(name.clone());
        file.write(&path)?;
        Ok(outln!("{name} is the current context of {}", path.display())?)
    }
}
