//! `weir-operator` reconciles the StreamClusters, Topics and Subscriptions of a Kubernetes cluster.

use anyhow::Context as _;
use clap::Parser;
use kube::Api;
use kube::runtime::events::Reporter;
use kube_lease_manager::LeaseManagerBuilder;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use weir_operator::context::{Context, MANAGER, Settings};
use weir_operator::events::Recorder;
use weir_operator::health::{self, Health};
use weir_operator::watched::Namespaces;
use weir_operator::{fence, retire, serve};
use weir_proto::log_filter;
use weir_proto::names;
use weir_tls::listen;

/// Reconciles StreamClusters, Topics and Subscriptions. Run two replicas; one of them leads.
#[derive(Parser)]
#[command(name = "weir-operator", version)]
// -1 is an invalid value, not an unknown argument
#[command(mut_args(|arg| {
    let takes_value = arg.get_action().takes_values();
    arg.allow_negative_numbers(takes_value)
}))]
struct Options {
    /// Image of the brokers if a StreamCluster does not set one.
    #[arg(long, env = "WEIR_BROKER_IMAGE", default_value = "weir:latest", value_parser = image)]
    image: String,
    /// Pull policy of this image.
    #[arg(long, env = "WEIR_BROKER_IMAGE_PULL_POLICY", default_value = "IfNotPresent")]
    #[arg(value_parser = ["Always", "IfNotPresent", "Never"])]
    image_pull_policy: String,
    /// Namespace of the operator and of its Lease, which elects the leader.
    #[arg(long, env = "WEIR_NAMESPACE", default_value = "default", value_parser = names::part)]
    namespace: String,
    /// Namespaces whose resources are reconciled, separated by commas. Default: all.
    #[arg(long, env = "WEIR_WATCH_NAMESPACES", value_delimiter = ',', value_parser = names::part)]
    watch_namespaces: Vec<String>,
    /// Identity of this replica in the Lease.
    #[arg(long, env = "WEIR_POD_NAME", default_value = "weir-operator", value_parser = names::part)]
    name: String,
    /// ServiceAccount of the operator, for messages that say how to give it access to Secrets.
    #[arg(long, env = "WEIR_SERVICE_ACCOUNT", default_value = "weir-operator")]
    #[arg(value_parser = names::part)]
    service_account: String,
    /// DNS domain of the Kubernetes cluster.
    #[arg(long, env = "WEIR_DOMAIN", default_value = "cluster.local", value_parser = names::part)]
    domain: String,
    /// Whether the platform assigns users to pods, as OpenShift does; `auto` detects OpenShift.
    #[arg(long, env = "WEIR_OPENSHIFT", default_value = "auto")]
    openshift: OpenShift,
    /// Prepare the removal of the operator: scale this Deployment to zero, remove all finalizers,
    /// and exit.
    #[arg(long, value_parser = names::part)]
    retire: Option<String>,
    /// The Job that runs `--retire`. That keeps a Deployment which is newer than the Job. A running
    /// operator reports whether the Job exists.
    #[arg(long, env = "WEIR_RETIRE_JOB", value_parser = names::part)]
    retire_job: Option<String>,
    /// With `--retire`: the StreamCluster that is deleted next, and with it its volumes if its
    /// `deletionPolicy` is `Delete`.
    #[arg(long, env = "WEIR_DELETED_CLUSTER", value_parser = names::part)]
    deleted_cluster: Option<String>,
    /// With `--retire`: keep the operator unless this StreamCluster has the annotation
    /// `weir.dev/allow-deletion=true`.
    #[arg(long, env = "WEIR_PROTECTED_CLUSTER", value_parser = names::part)]
    protected_cluster: Option<String>,
    /// Create or update the resource definitions of this version, and exit.
    #[arg(long, conflicts_with = "retire")]
    apply_definitions: bool,
    /// Listen address for metrics and health (HTTP).
    #[arg(long, env = "WEIR_METRICS_LISTEN", default_value = "0.0.0.0:9464")]
    #[arg(value_parser = address)]
    metrics_listen: SocketAddr,
    /// Listen at [::] in place of 0.0.0.0: on IPv4 and, if the system has it, on IPv6.
    #[arg(long, env = "WEIR_DUAL_STACK")]
    dual_stack: bool,
    #[command(flatten)]
    log: weir_stderr::log::Flags,
}

/// Longest image reference: a repository of 255 characters, a tag and a digest.
const IMAGE_CHARS_MAX: usize = 512;

fn image(text: &str) -> Result<String, String> {
    let is_printable = text.chars().all(|c| c.is_ascii_graphic());
    if is_printable && text.starts_with(char::is_alphanumeric) && text.len() <= IMAGE_CHARS_MAX {
        return Ok(text.to_owned());
    }
    Err("use a reference such as registry.example.com/weir:0.1.0".to_owned())
}

fn address(text: &str) -> Result<SocketAddr, String> {
    let right = "use an IP address and a port, such as 0.0.0.0:9464 or [::]:9464";
    text.parse().map_err(|_| right.to_owned())
}

/// Whether the platform assigns users to pods.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum OpenShift {
    Auto,
    True,
    False,
}

impl OpenShift {
    fn is(self, api_groups: &[String]) -> bool {
        match self {
            Self::Auto => api_groups.iter().any(|group| group == "security.openshift.io"),
            other => other == Self::True,
        }
    }
}

/// Time within which the task of the lease library releases the lease at shutdown.
const RELEASE: Duration = Duration::from_secs(1);

/// Exit code of a refused `--retire`, at which the chart's Job fails without further attempts.
const REFUSED: u8 = 77;

fn main() -> ExitCode {
    let options = Options::parse();
    options.log.start(log_filter::from_env());
    let done = run(options);
    if let Err(error) = &done {
        weir_stderr::output::error(format_args!("Error: {error:?}"));
    }
    weir_stderr::flush();
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.is::<retire::Refusal>() => ExitCode::from(REFUSED),
        Err(_) => ExitCode::FAILURE,
    }
}

#[tokio::main(flavor = "current_thread")]
async fn run(options: Options) -> anyhow::Result<()> {
    let client = kube::Client::try_default()
        .await
        .context("no configuration for a Kubernetes API server found")?;
    if options.apply_definitions {
        return weir_operator::definitions::apply(client).await;
    }
    if let Some(deployment) = &options.retire {
        let watched = Namespaces::new(&options.watch_namespaces);
        let request = retire::Request {
            namespace: &options.namespace,
            deployment,
            job: options.retire_job.as_deref(),
            deleted_cluster: options.deleted_cluster.as_deref(),
            protected_cluster: options.protected_cluster.as_deref(),
        };
        let mut terminate = signal(SignalKind::terminate())?;
        let stop = async { _ = terminate.recv().await };
        return retire::retire(client, request, &watched, stop).await;
    }
    let given = options.metrics_listen;
    let address = if options.dual_stack { listen::dual_stack(given) } else { given };
    let listener = listen::tcp(address).with_context(|| format!("cannot listen on {address}"))?;
    let health = Arc::<Health>::default();
    tokio::spawn(serve::health(listener, health.clone(), serve::REQUEST_TIMEOUT));
    tokio::spawn(health::probe_api_server(client.clone(), health.clone()));
    if let Some(job) = options.retire_job.clone() {
        let jobs = Api::namespaced(client.clone(), &options.namespace);
        tokio::spawn(retire::report_job(jobs, job, health.clone()));
    }
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let stop = async move {
        tokio::select! { _ = terminate.recv() => {}, _ = interrupt.recv() => {} }
    };
    tokio::pin!(stop);
    loop {
        let mut term = Box::pin(lead(&client, &options, &health));
        tokio::select! {
            () = &mut stop => {
                drop(term);
                tokio::time::sleep(RELEASE).await;
                return Ok(());
            }
            why = &mut term => tracing::warn!("leadership lost ({why}); waiting for the lease"),
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
}

/// Waits for the lease and runs the controllers while this replica holds it. Returns why it ended.
async fn lead(client: &kube::Client, options: &Options, health: &Arc<Health>) -> String {
    let manager = LeaseManagerBuilder::new(client.clone(), MANAGER)
        .with_namespace(options.namespace.clone())
        .with_identity(options.name.clone())
        .with_duration(fence::LEASE_SECONDS)
        .with_grace(fence::GRACE_SECONDS)
        .build()
        .await;
    let manager = match manager {
        Ok(manager) => manager,
        Err(error) => return format!("the lease cannot be read: {error}"),
    };
    // the task releases the lease when the receiver is dropped
    let (mut leads, _task) = manager.watch().await;
    if leads.wait_for(|l| *l).await.is_err() {
        return "the lease manager ended".to_owned();
    }
    let groups = match client.list_api_groups().await {
        Ok(list) => Vec::from_iter(list.groups.into_iter().map(|group| group.name)),
        Err(error) => return format!("the API groups cannot be read: {error}"),
    };
    tracing::info!(name = options.name, "leading");
    let reporter =
        Reporter { controller: MANAGER.to_owned(), instance: Some(options.name.clone()) };
    let context = Arc::new(Context {
        client: client.clone(),
        brokers: Default::default(),
        turns: Default::default(),
        namespaces: Namespaces::new(&options.watch_namespaces),
        clusters: OnceLock::new(),
        secrets: Default::default(),
        signing_keys: Default::default(),
        verifiers: Default::default(),
        account: format!("{}:{}", options.namespace, options.service_account),
        copied: Default::default(),
        recorder: Recorder::new(client.clone(), reporter),
        settings: Settings {
            image: options.image.clone(),
            image_pull_policy: options.image_pull_policy.clone(),
            domain: options.domain.clone(),
            namespace: options.namespace.clone(),
            arbitrary_user: options.openshift.is(&groups),
            is_autopilot: groups.iter().any(|group| group == "auto.gke.io"),
        },
    });
    let leases = Api::namespaced(client.clone(), &options.namespace);
    // Dropping the controllers cancels their reconciliations, which must not continue once another
    // replica may lead.
    tokio::select! {
        () = serve::controllers(context, health.clone()) => "the controllers ended".to_owned(),
        lost = leads.wait_for(|l| !*l) => {
            drop(lost);
            "the lease was lost".to_owned()
        }
        () = fence::lost(leases, MANAGER, &options.name) => {
            "the lease was not renewed in time".to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    #[test]
    fn the_reference_is_current() {
        let options = weir_reference::command(Options::command());
        weir_reference::check("configuration.md", "weir-operator", &options);
        let all = Health::default().descriptions.into_iter();
        let all = all.map(|(m, kind)| (m.fq_name, kind, m.variable_labels, m.help));
        weir_reference::check("metrics.md", "operator", &weir_reference::metrics(all));
    }
}
