//! `weir whoami` and `weir security`.

use crate::{Output, args};
use clap::Subcommand;
use serde_json::{Value, json};
use std::time::Duration;
use weir_admin::words::time;
use weir_client::transport::Transport;
use weir_client::{Client, Error};
use weir_proto::v1;
use weir_proto::v1::security_client::SecurityClient;
use weir_records::now_ms;

/// Time within which each broker must answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

#[derive(Subcommand)]
pub(crate) enum Security {
    /// Prints what each broker has loaded and enforces.
    #[command(after_help = "Example: weir security status -o json")]
    Status,
    /// Refuses all credentials of a principal, also new ones, and ends its open streams.
    #[command(after_help = "Examples:
  weir security revoke --principal system:serviceaccount:shop:checkout
  weir security revoke --principal cert:CN=erp --for 90d
  weir security revoke --principal cert:CN=erp --cancel")]
    Revoke {
        /// Full name, as `weir whoami` and the audit log print it.
        #[arg(long, value_parser = args::principal)]
        principal: String,
        /// Duration of the revocation. Tokens are valid for at most 24h.
        #[arg(long = "for", default_value = "24h", value_parser = args::lifetime)]
        duration: Duration,
        /// End the revocation instead.
        #[arg(long, conflicts_with = "duration")]
        cancel: bool,
        /// Revoke the principal even if it is your own. Only another administrator can end that.
        #[arg(long, conflicts_with = "cancel")]
        force: bool,
    },
}

/// Returns the identity that brokers see.
pub(crate) async fn identity(client: &Client) -> Result<v1::WhoAmIResponse, Error> {
    let mut session = v1::session_client::SessionClient::new(client.any_broker().await?);
    Ok(session.who_am_i(v1::WhoAmIRequest {}).await?.into_inner())
}

pub(crate) async fn whoami(client: &Client, output: Output) -> anyhow::Result<()> {
    let v1::WhoAmIResponse { principal, groups, namespace, until_ms } = identity(client).await?;
    let mut lines = vec![principal.clone(), format!("  namespace {namespace}")];
    lines.extend(groups.iter().map(|group| format!("  group     {group}")));
    lines.extend(until_ms.map(|ms| format!("  until     {}", time(ms))));
    let json = json!({"principal": principal, "groups": groups, "namespace": namespace,
        "untilMs": until_ms});
    Ok(output.done(lines.join("\n"), json)?)
}

/// Calls all running brokers. Returns their answers, and a text for each that did not answer. Fails
/// if the call is denied.
pub(crate) async fn ask_all<T, R>(
    client: &Client,
    call: impl Fn(Transport) -> R,
) -> Result<(Vec<T>, Vec<String>), Error>
where
    R: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
{
    let mut answers = Vec::new();
    let mut missing = Vec::new();
    let brokers: Vec<_> = weir_proto::running(&client.cluster().metadata).cloned().collect();
    for v1::Broker { name, client_address, .. } in brokers {
        let asked = async { Ok::<_, Error>(call(client.channel(&client_address)?).await?) };
        match tokio::time::timeout(ANSWER_WITHIN, asked).await {
            Ok(Ok(answer)) => answers.push(answer.into_inner()),
            Ok(Err(error)) if error.is_denied() => return Err(error),
            Ok(Err(error)) => missing.push(format!("broker {name} does not answer: {error}")),
            Err(_) => missing.push(format!("broker {name} does not answer")),
        }
    }
    Ok((answers, missing))
}

pub(crate) async fn security(
    client: &Client,
    command: Security,
    output: Output,
) -> anyhow::Result<()> {
    match command {
        Security::Status => {
            let report = |broker| async {
                SecurityClient::new(broker).get_security(v1::GetSecurityRequest {}).await
            };
            let (reports, missing) = ask_all(client, report).await?;
            let brokers: Vec<_> = reports.iter().map(report_json).collect();
            let json = json!({"brokers": brokers, "missing": missing});
            let lines: Vec<_> = reports.iter().flat_map(report_lines).chain(missing).collect();
            output.done(lines.join("\n"), json)?;
        }
        Security::Revoke { principal, duration, cancel, force } => {
            anyhow::ensure!(
                cancel || force || identity(client).await?.principal != principal,
                "you are {principal}, so you could not cancel this revocation; revoke it as another \
                 administrator, or add --force"
            );
            let until_ms = (!cancel).then(|| now_ms() + duration.as_millis() as u64);
            let of = Some(v1::revocation::Of::Principal(principal.clone()));
            let request = v1::Revocation { of, until_ms: until_ms.unwrap_or(0) };
            let mut broker = SecurityClient::new(client.any_broker().await?);
            broker.revoke(request).await.map_err(Error::from)?;
            let text = match until_ms {
                Some(ms) => format!("{principal} is revoked until {}", time(ms)),
                None => format!("{principal} is not revoked"),
            };
            output.done(text, json!({"principal": principal, "untilMs": until_ms}))?;
        }
    }
    Ok(())
}

fn report_json(report: &v1::SecurityReport) -> Value {
    let certificate = |loaded: &Option<v1::LoadedCertificate>| {
        loaded.as_ref().map(|c| json!({"fingerprint": c.fingerprint, "notAfterMs": c.not_after_ms}))
    };
    let listener = |l: &v1::LoadedListener| {
        json!({"name": l.name, "port": l.port, "tls": l.tls_mode,
            "authentication": l.authentication, "certificate": certificate(&l.certificate)})
    };
    json!({"name": report.broker, "authorization": report.authorization_mode,
        "policyVersion": report.policy_version, "internalTls": report.internal_mode,
        "internalCertificate": certificate(&report.internal_certificate),
        "reloadError": (!report.reload_error.is_empty()).then_some(&report.reload_error),
        "listeners": report.listeners.iter().map(listener).collect::<Vec<_>>()})
}

fn report_lines(report: &v1::SecurityReport) -> Vec<String> {
    let tls = |mode: &str, certificate: &Option<v1::LoadedCertificate>| match certificate {
        Some(loaded) => format!("TLS {mode}, certificate until {}", time(loaded.not_after_ms)),
        None => format!("TLS {mode}"),
    };
    let mut lines = vec![
        format!("{}: authorization {}", report.broker, report.authorization_mode),
        format!("  peer and admin: {}", tls(&report.internal_mode, &report.internal_certificate)),
    ];
    for l in &report.listeners {
        let tls = tls(&l.tls_mode, &l.certificate);
        let accepted = l.authentication.join(", ");
        lines.push(format!("  listener {} (port {}): {tls}; accepts {accepted}", l.name, l.port));
    }
    if !report.reload_error.is_empty() {
        lines.push(format!("  newer settings are not in use: {}", report.reload_error));
    }
    lines
}
