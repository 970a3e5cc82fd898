//! `kubectl weir`: this program under the name `kubectl-weir`. It calls kubectl for everything, and
//! so has the user's configuration and rights.

mod account;
mod bundle;
mod forward;
mod objects;
mod pod;
mod redact;
mod repair;
mod status;
mod trouble;

use self::account::{Account, Flags, output_of};
use crate::access::{self, Permission};
use crate::context::Connection;
use crate::{Output, args};
use clap::{Parser, Subcommand};
use weir_stderr::outln;

/// Name of the program by which kubectl finds the plugin.
pub(crate) const PROGRAM: &str = "kubectl-weir";

/// Inspects a Weir cluster, and uses it as a ServiceAccount.
#[derive(Parser)]
#[command(name = PROGRAM, bin_name = "kubectl weir", version, after_help = "Examples:
  kubectl weir status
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

#[derive(Subcommand)]
enum PluginCommand {
    /// Prints the cause of any trouble, and the state of the cluster. No broker or operator needs
    /// to run.
    #[command(after_help = "Example: kubectl weir status --cluster weir/default
The exit code is 1 if the cluster needs attention.")]
    Status,
    /// Writes resources, events, logs and metrics into an archive, without secrets.
    #[command(after_help = "Example: kubectl weir support-bundle --file weir.tar.gz")]
    SupportBundle {
        /// Archive to create. Default: weir-NAMESPACE-NAME-TIME.tar.gz.
        #[arg(long)]
        file: Option<std::path::PathBuf>,
    },
    /// Prints a token for the cluster, which is valid for an hour.
    #[command(after_help = "Example: kubectl weir token --service-account shop/checkout > token")]
    Token,
    /// Writes a context for `weir` that gets its tokens from kubectl, and makes it the current one.
    #[command(after_help = "Example: kubectl weir context prod --service-account shop/checkout")]
    Context {
        /// Name of the context.
        #[arg(default_value = "kubernetes", value_parser = args::part)]
        name: String,
    },
    /// Asks the brokers, from a pod, whether the ServiceAccount may take an action.
    #[command(after_help = "Example: kubectl weir can-i Publish shop/orders")]
    CanI(Permission),
    /// Prepares grants.
    #[command(subcommand)]
    Access(AccessCommand),
    /// Runs `weir` in a pod that has a token and the CA, and deletes the pod afterwards.
    #[command(after_help = "Example: kubectl weir -n shop run -- topic list")]
    Run {
        /// Arguments of `weir`.
        #[arg(last = true, required = true)]
        arguments: Vec<String>,
    },
    /// Serves the console on this machine, through a forwarded port to each broker.
    #[command(after_help = "Example: kubectl weir -n shop console --allow-changes")]
    Console {
        /// Address of the console. Default: a free port of loopback.
        #[arg(long)]
        listen: Option<std::net::SocketAddr>,
        /// Let the console publish, seek and redrive.
        #[arg(long)]
        allow_changes: bool,
    },
    /// Runs `weir backup` on this machine, through forwarded ports. The ServiceAccount must be an
    /// administrator.
    #[command(
        after_help = "Example: kubectl weir -n weir --service-account ops backup > monday.backup"
    )]
    Backup(Passed),
    /// Runs `weir restore` in the same way.
    #[command(
        after_help = "Example: kubectl weir -n weir --service-account ops restore monday.backup"
    )]
    Restore(Passed),
    /// Runs `weir` on this machine, through a forwarded port to each broker.
    #[command(after_help = "Example: kubectl weir -n shop port-forward -- consume --topic orders")]
    PortForward {
        /// Runs no command, but forwards the ports of this listener for other clients, such as
        /// Kafka's, until it is interrupted. Its exposure must have the type PortForward.
        #[arg(long, conflicts_with = "arguments", value_parser = args::part)]
        listener: Option<String>,
        /// Arguments of `weir`, without those for the connection.
        #[arg(last = true, required_unless_present = "listener")]
        arguments: Vec<String>,
    },
    /// Moves all replicas off a broker, deletes its pod and its volume, and lets it join anew.
    #[command(after_help = "Example: kubectl weir replace default-broker-1")]
    Replace(repair::Target),
    /// Restarts a broker with its volume, once the cluster can do without it.
    #[command(after_help = "Example: kubectl weir restart default-broker-1 --yes")]
    Restart(repair::Target),
}

#[derive(clap::Args)]
struct Passed {
    /// Arguments of that command.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

impl Passed {
    fn after(self, command: &str) -> Vec<String> {
        [command.to_owned()].into_iter().chain(self.arguments).collect()
    }
}

#[derive(Subcommand)]
enum AccessCommand {
    /// Prints the AccessPolicy that allows an action to the ServiceAccount.
    #[command(after_help = "Example: kubectl weir -n billing access request Publish shop/orders")]
    Request(Permission),
}

/// `weir` runs a command line of this program with a connection.
pub(crate) async fn run<C: Parser>(
    Plugin { flags, command }: Plugin,
    weir: impl AsyncFnOnce(C, Connection) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    use PluginCommand::{Replace, Restart, Status, SupportBundle};
    if matches!(command, Status | SupportBundle { .. } | Replace(_) | Restart(_)) {
        objects::check_cluster_is_meant(&flags).await?;
    }

    let account = Account::find(flags).await?;
    match command {
        PluginCommand::Status => status::status(&account.flags).await,
        PluginCommand::SupportBundle { file } => bundle::write(&account.flags, file).await,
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
        PluginCommand::Replace(target) => repair::replace(&account.flags, target).await,
        PluginCommand::Restart(target) => repair::restart(&account.flags, target).await,
        PluginCommand::Run { arguments } => pod::run(&account, arguments).await,
        PluginCommand::Console { listen, allow_changes } => {
            let mut arguments = vec!["console".to_owned()];
            arguments.extend(listen.map(|address| format!("--listen={address}")));
            arguments.extend(allow_changes.then(|| "--allow-changes".to_owned()));
            forward::run(&account, arguments, weir).await
        }
        PluginCommand::Backup(passed) => forward::run(&account, passed.after("backup"), weir).await,
        PluginCommand::Restore(passed) => {
            forward::run(&account, passed.after("restore"), weir).await
        }
        PluginCommand::PortForward { listener: Some(name), .. } => {
            forward::keep_open(&account.flags, &name).await
        }
        PluginCommand::PortForward { arguments, .. } => {
            forward::run(&account, arguments, weir).await
        }
    }
}
