//! `weir serve`: runs one broker in this process, or several brokers as processes on this machine,
//! and applies a folder of manifests to them.

mod addresses;
mod console;
mod control;
mod flags;
mod folder;
mod listeners;
mod manifests;
mod member;
mod secrets;
mod settings;

use self::addresses::addresses;
use self::control::Control;
pub(crate) use self::flags::Serve;
use self::flags::TOKEN_LIFETIME;
use self::member::Addresses;
use self::secrets::{ClientFiles, Secrets};
use crate::{Output, args, usage};
use anyhow::Context as _;
use clap::{CommandFactory as _, Parser as _};
use std::collections::HashMap;
use std::ffi::OsString;
use std::io::Read as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::{Child, ChildStdin, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use weir_broker::config::{self, Config};
pub(crate) use weir_broker::runtime;
use weir_proto::log_filter;
use weir_stderr::log;
use weir_stderr::output::{Unwritten, flush, line, note, warning};

/// First argument of a broker process that `weir serve` starts.
pub(crate) const BROKER: &str = "__broker";
/// Argument of a broker process whose standard input is a pipe of its parent. The process ends when
/// the pipe is closed.
const WITH_PARENT: &str = "--with-parent";
/// Number of starts after which a broker is expected to keep failing, if the cluster has never
/// answered.
const STARTS_MAX: u32 = 3;
/// Time within which the folder and the ports of an earlier process must become free. The brokers
/// of that process end shortly after it.
const FREE_WITHIN: Duration = Duration::from_secs(2);
/// Time within which a broker must end after SIGTERM.
const ENDS_WITHIN: Duration = Duration::from_secs(15);

/// Refuses arguments that contradict each other or this machine.
fn check(serve: &Serve) -> anyhow::Result<()> {
    if let Some(folder) = &serve.manifests {
        anyhow::ensure!(folder.is_dir(), "--manifests: {} is not a folder", folder.display());
    }
    if !(serve.listen.ip().is_loopback() || serve.secure || serve.insecure) {
        return Err(usage(
            "refusing to listen beyond this machine without authentication: add --secure or \
             --insecure",
        ));
    }
    if serve.listen.ip().is_unspecified() && serve.advertise_host.is_none() {
        return Err(usage(format!("--listen {}: {}", serve.listen, config::UNREACHABLE)));
    }
    if serve.socket.is_some() && serve.brokers > 1 {
        return Err(usage(format!(
            "--socket cannot be used with --brokers {}; use --brokers 1",
            serve.brokers
        )));
    }
    if let Some(Err(why)) = settings::archive(serve).map(|archive| archive.check()) {
        return Err(usage(match why.strip_prefix("url") {
            Some(rest) => format!("--archive{rest}"),
            None => format!("--archive-{why}"),
        }));
    }
    if !serve.secure && args::token_lifetime(TOKEN_LIFETIME) != Ok(serve.token_lifetime) {
        warning("weir: --token-lifetime has no effect without --secure");
    }
    if std::env::var_os("WEIR_ACCEPT_DATA_LOSS").is_some() {
        warning(
            "weir: WEIR_ACCEPT_DATA_LOSS has no effect on `weir serve`; export the remaining \
             folders with `weir-broker export`, and restore them into a new cluster",
        );
    }
    Ok(())
}

/// Starts the log, after which notes and errors have its format, too.
pub(crate) fn start_log(serve: &Serve) {
    serve.log.start(log_filter::from_env());
}

pub(crate) async fn run(serve: Serve, output: Output) -> anyhow::Result<()> {
    check(&serve)?;
    let end = Instant::now() + FREE_WITHIN;
    let _folder = folder::take(&serve, end)?;
    for folder in folder::with_space(&serve.data, serve.brokers) {
        weir_broker::disk_space::check(&folder).map_err(anyhow::Error::msg)?;
    }
    let list = addresses(&serve, end)?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let stop = async move {
        tokio::select! { _ = terminate.recv() => {}, _ = interrupt.recv() => {} }
    };
    settings::write(&serve, &list)?;
    let secrets =
        serve.secure.then(|| Secrets::prepare(&folder::of_security(&serve), &serve, &list));
    let secrets = secrets.transpose()?;
    anyhow::ensure!(
        !(serve.secure && serve.listeners.lack_tls()),
        "--zmtp: ZeroMQ has no TLS; with --secure, declare its listener in --settings, with \
         tls: Off and allowPlaintextCredentials"
    );
    if !serve.secure && serve.listeners.need_tls() {
        secrets::issue_serving(&folder::of_security(&serve), &serve)?;
    }
    let control = Control::new(&list, secrets.as_ref())?;
    let files = secrets.as_ref().map(Secrets::client_files);
    let client = |at: usize| config(&serve, &list, at).advertised(list[at].client);
    let clients = Vec::from_iter((0..list.len()).map(client));
    let console = (!serve.no_console).then(|| console::start(&serve, &clients, files.as_ref()));
    let console = console.transpose().context("the console cannot start; add --no-console")?;
    let report = Report { output, clients, files, console };
    let followed = (serve.clone(), list.clone());
    std::thread::spawn(move || settings::follow(&followed.0, &followed.1, secrets));
    if serve.brokers == 1 {
        return run_one(serve, &list, control, stop, &report).await;
    }
    let mut brokers = Brokers { serve: &serve, list: &list, running: Vec::new() };
    for at in 0..list.len() {
        brokers.running.push(brokers.spawn(at)?);
    }
    let served = tokio::select! {
        () = stop => {
            note("weir: stopping all brokers; the last one may report that it has no majority");
            None
        }
        ended = brokers.supervise(&control, &report) => Some(ended),
    };
    brokers.stop().await;
    served.unwrap_or(Ok(()))
}

/// Runs a single broker in this process until `stop`, which also ends a start: a broker whose
/// cluster does not answer waits for it without a limit.
async fn run_one(
    serve: Serve,
    list: &[Addresses],
    control: Control,
    stop: impl Future<Output = ()>,
    report: &Report,
) -> anyhow::Result<()> {
    tokio::pin!(stop);
    let config = config(&serve, list, 0);
    let running = tokio::select! {
        running = weir_broker::start(config) => running?,
        () = &mut stop => return Ok(()),
    };
    let ids = [(list[0].name.clone(), running.broker.0)];
    let follow = async {
        running.ready().await;
        control.apply_issuer().await?;
        print(report, list, &[std::process::id()], &ids).await?;
        manifests::follow(control, serve).await;
        std::future::pending().await
    };
    let followed = tokio::select! {
        ended = follow => ended,
        () = stop => Ok(()),
    };
    running.stop().await;
    followed
}

fn config(serve: &Serve, list: &[Addresses], at: usize) -> Config {
    let me = &list[at];
    let many = list.len() > 1;
    Config {
        name: me.name.clone(),
        data: if many { serve.data.join(&me.name) } else { serve.data.clone() },
        client_listen: me.client,
        client_socket: serve.socket.clone().filter(|_| !many),
        inproc: false,
        deadlines: Default::default(),
        reload_every: settings::INTERVAL,
        key_fetch_interval: weir_broker::config::KEY_FETCH_INTERVAL,
        peer_listen: me.peer,
        admin_listen: me.admin,
        metrics_listen: me.metrics,
        advertise_host: serve.advertise_host.clone(),
        peers: if many {
            list.iter().map(|a| format!("{}={}", a.name, a.peer)).collect()
        } else {
            Vec::new()
        },
        cluster_id: String::new(),
        connections_max: config::CONNECTIONS_MAX,
        shards: serve.shards,
        accept_loss: serve.accept_loss,
        accept_data_loss: None,
        absent_brokers: Vec::new(),
        rack: String::new(),
        settings: settings::path(serve),
        feature_level_max: config::FEATURE_LEVEL_MAX,
    }
}

/// A broker process. It ends when its pipe is closed, which also happens if this process is killed.
struct Running {
    child: Child,
    _pipe: Option<ChildStdin>,
    /// Number of starts, including restarts.
    starts: u32,
}

/// The broker processes.
struct Brokers<'a> {
    serve: &'a Serve,
    list: &'a [Addresses],
    running: Vec<Running>,
}

impl Brokers<'_> {
    fn spawn(&self, at: usize) -> anyhow::Result<Running> {
        let mut command = self.command(std::env::current_exe()?, at);
        let mut child = command.kill_on_drop(true).stdin(Stdio::piped()).spawn()?;
        let pipe = child.stdin.take();
        Ok(Running { child, _pipe: pipe, starts: 1 })
    }

    /// Returns the command that runs a broker. Its configuration is in its arguments only:
    /// variables of this process, such as `WEIR_CLUSTER_ID`, are meant for a `weir-broker`.
    fn command(&self, program: PathBuf, at: usize) -> Command {
        let config = config(self.serve, self.list, at);
        let mut command = Command::new(program);
        for variable in BrokerArguments::command().get_arguments().filter_map(clap::Arg::get_env) {
            command.env_remove(variable);
        }
        command.args([BROKER, WITH_PARENT, "--name", &config.name]).arg("--data").arg(&config.data);
        command.args(["--client-listen", &config.client_listen.to_string()]);
        command.args(["--peer-listen", &config.peer_listen.to_string()]);
        command.args(["--admin-listen", &config.admin_listen.to_string()]);
        command.args(["--metrics-listen", &config.metrics_listen.to_string()]);
        if let Some(shards) = config.shards {
            command.args(["--shards", &shards.to_string()]);
        }
        if let Some(path) = &config.settings {
            command.arg("--settings").arg(path);
        }
        if self.serve.log.log_format == log::Format::Json {
            command.args(["--log-format", "json"]);
        }
        command.args(["--peers", &config.peers.join(",")]);
        command.args(config.advertise_host.iter().flat_map(|host| ["--advertise-host", host]));
        command.args(
            config
                .accept_loss
                .iter()
                .flat_map(|write| ["--accept-loss".to_owned(), write.to_string()]),
        );
        command
    }

    /// Prints the brokers when the cluster answers, and restarts brokers that have ended.
    async fn supervise(&mut self, control: &Control, report: &Report) -> anyhow::Result<()> {
        let brokers: HashMap<&str, &str> = self
            .list
            .iter()
            .zip(&report.clients)
            .map(|(a, client)| (a.name.as_str(), client.as_str()))
            .collect();
        let answered = async {
            let joined = control.formed(&brokers).await?;
            control.apply_issuer().await.map(|()| joined)
        };
        tokio::pin!(answered);
        let mut answers = false;
        loop {
            tokio::select! {
                joined = &mut answered, if !answers => {
                    answers = true;
                    let ids: Vec<_> = joined?.into_iter().map(|b| (b.name, b.id)).collect();
                    let pid = |r: &Running| r.child.id().unwrap_or(0);
                    let pids: Vec<u32> = self.running.iter().map(pid).collect();
                    print(report, self.list, &pids, &ids).await?;
                    tokio::spawn(manifests::follow(control.clone(), self.serve.clone()));
                }
                () = tokio::time::sleep(Duration::from_millis(200)) => self.restart(answers).await?,
            }
        }
    }

    /// Reports brokers that have ended, and restarts them after a second unless
    /// `--no-restart` is set. Until the cluster has answered, fails when [`STARTS_MAX`] starts have
    /// failed for every broker, or for any broker of a new cluster.
    async fn restart(&mut self, answers: bool) -> anyhow::Result<()> {
        for at in 0..self.running.len() {
            let child = &mut self.running[at].child;
            // A process whose end was reported has no id.
            let Some(status) = child.id().and_then(|_| child.try_wait().transpose()) else {
                continue;
            };
            let status = status?;
            let name = &self.list[at].name;
            let starts = self.running[at].starts + 1;
            if self.serve.no_restart {
                warning(format_args!("weir: broker {name} ended ({status}); it is not restarted"));
                continue;
            }

            anyhow::ensure!(
                answers || starts <= STARTS_MAX || folder::has_cluster(&self.serve.data),
                "broker {name} failed to start {STARTS_MAX} times ({status}), and a new cluster \
                 needs all of its brokers; correct the error above, and run the command again"
            );

            let is_futile = self
                .running
                .iter()
                .enumerate()
                .all(|(other, r)| r.starts + u32::from(other == at) > STARTS_MAX);
            anyhow::ensure!(
                answers || !is_futile,
                "no broker could be started ({name}: {status}); the reasons are printed above"
            );

            warning(format_args!("weir: broker {name} ended ({status}); restarting it"));
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.running[at] = Running { starts, ..self.spawn(at)? };
            note(format_args!(
                "weir: broker {name} has pid {}",
                self.running[at].child.id().unwrap_or(0)
            ));
        }
        Ok(())
    }

    /// Stops all brokers in an orderly way.
    async fn stop(mut self) {
        for pid in self.running.iter().filter_map(|r| r.child.id()) {
            let _ = Command::new("kill").arg("-TERM").arg(pid.to_string()).status().await;
        }
        for running in &mut self.running {
            let _ = tokio::time::timeout(ENDS_WITHIN, running.child.wait()).await;
        }
    }
}

#[derive(clap::Parser)]
struct BrokerArguments {
    #[command(flatten)]
    config: Config,
    #[command(flatten)]
    log: log::Flags,
}

/// Runs one broker of `weir serve --brokers N`, in its own process with these arguments.
pub(crate) fn broker(mut arguments: Vec<OsString>) -> anyhow::Result<()> {
    let has_parent = arguments.get(1).is_some_and(|first| first == WITH_PARENT);
    if has_parent {
        arguments.remove(1);
    }
    let BrokerArguments { config, log } = BrokerArguments::parse_from(arguments);
    log.start(log_filter::from_env());
    if has_parent {
        std::thread::spawn(end_with_parent);
    }
    let runtime = runtime()?;
    runtime.block_on(runtime.spawn(run_broker(config)))?
}

/// Ends this process when its parent has ended, for whatever reason, and the pipe is closed.
fn end_with_parent() {
    let mut byte = [0];
    while let Ok(1) = std::io::stdin().read(&mut byte) {}
    warning("weir: stopping a broker, because its `weir serve` has ended");
    flush();
    // The process is killed, because an orderly exit would wait for background work of the store.
    // The store tolerates crashes.
    let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
}

async fn run_broker(config: Config) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    // An interrupt from the terminal reaches the whole process group. It is ignored here, because
    // the parent stops the brokers.
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::spawn(async move { while interrupt.recv().await.is_some() {} });
    let running = tokio::select! {
        running = weir_broker::start(config) => running?,
        _ = terminate.recv() => return Ok(()),
    };
    terminate.recv().await;
    running.stop().await;
    Ok(())
}

/// Format of the addresses, and what is printed with them.
struct Report {
    output: Output,
    /// Advertised address of each broker.
    clients: Vec<String>,
    /// Those of `--secure`.
    files: Option<ClientFiles>,
    console: Option<console::Entrance>,
}

/// Returns the lines that set up a shell for a cluster of `--secure`.
fn exports(servers: &str, files: &ClientFiles) -> [String; 4] {
    let quoted = |path: &PathBuf| format!("'{}'", path.to_string_lossy().replace('\'', r"'\''"));
    [
        format!("export WEIR_SERVER='{servers}'"),
        format!("export WEIR_CA_FILE={}", quoted(&files.ca)),
        format!("export WEIR_TOKEN_FILE={}", quoted(&files.token)),
        format!("# to administer: export WEIR_TOKEN_FILE={}", quoted(&files.admin_token)),
    ]
}

/// Prints the addresses. A thread of its own writes them, because a write waits for a reader.
async fn print(
    report: &Report,
    list: &[Addresses],
    pids: &[u32],
    ids: &[(String, u64)],
) -> Result<(), Unwritten> {
    let clients = &report.clients;
    let pid = |at: usize| pids.get(at).or(pids.first()).copied().unwrap_or(0);
    // The id of a broker that has not joined yet is 0.
    let id = |name: &str| ids.iter().find(|(n, _)| n == name).map_or(0, |(_, id)| *id);
    let text = if report.output == Output::Json {
        let broker = |(at, a): (usize, &Addresses)| {
            let mut json = serde_json::json!({"id": id(&a.name), "name": a.name, "pid": pid(at),
                "client": clients[at], "peer": a.peer.to_string(), "admin": a.admin.to_string(),
                "metrics": a.metrics.to_string()});
            for protocol in weir_settings_file::Protocol::optional() {
                json[protocol.row().name] = serde_json::Value::Null;
            }
            for (flag, address) in &a.further {
                let field = &mut json[flag.protocol.row().name];
                match &flag.topic {
                    Some(topic) => field[topic] = serde_json::json!(address),
                    None => *field = serde_json::json!(address),
                }
            }
            json
        };
        let brokers: Vec<_> = list.iter().enumerate().map(broker).collect();
        let console = report.console.as_ref();
        let url = console.map(|console| &console.url);
        let mut json = serde_json::json!({"brokers": brokers, "console": url});
        if let Some(file) = console.and_then(|console| console.file.as_ref()) {
            json["console_url_file"] = file.to_string_lossy().into();
        }
        if let Some(ClientFiles { ca, token, admin_token }) = &report.files {
            json["ca_file"] = ca.to_string_lossy().into();
            json["token_file"] = token.to_string_lossy().into();
            json["admin_token_file"] = admin_token.to_string_lossy().into();
        }
        json.to_string()
    } else {
        let broker = |(at, a): (usize, &Addresses)| {
            let Addresses { name, admin, metrics, .. } = a;
            let id = id(name);
            let pid = pid(at);
            let client = &clients[at];
            let further = a.further.iter().map(|(of, at)| {
                let topic = of.topic.as_ref().map(|topic| format!("{topic}=")).unwrap_or_default();
                format!(" {} {topic}{at},", of.protocol.row().title)
            });
            let further = further.collect::<Vec<_>>().concat();
            format!(
                "broker {id} ({name}, pid {pid}): clients {client},{further} admin {admin}, \
                 metrics http://{metrics}/metrics"
            )
        };
        let exports = report.files.iter().flat_map(|files| exports(&clients.join(","), files));
        let console = report.console.iter().map(console::Entrance::line);
        Vec::from_iter(list.iter().enumerate().map(broker).chain(console).chain(exports)).join("\n")
    };
    let (done, printed) = oneshot::channel();
    std::thread::spawn(move || done.send(line(text)));
    printed.await.expect("the thread does not panic")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_processes_do_not_inherit_the_configuration_of_another_broker() {
        let arguments = ["weir", "serve", "--brokers", "3", "--listen", "127.0.0.1:0"];
        let crate::Command::Serve(serve) = crate::Cli::parse_from(arguments).command else {
            panic!("another command");
        };
        let list = addresses(&serve, Instant::now()).unwrap();
        let brokers = Brokers { serve: &serve, list: &list, running: Vec::new() };
        let command = brokers.command("weir".into(), 1);
        let removed: Vec<_> =
            command.as_std().get_envs().filter(|(_, value)| value.is_none()).collect();
        for name in ["WEIR_CLUSTER_ID", "WEIR_CLIENT_SOCKET", "WEIR_ADVERTISE_HOST", "WEIR_RACK"] {
            assert!(removed.iter().any(|(variable, _)| *variable == name), "{name}");
        }
        assert!(!removed.iter().any(|(variable, _)| *variable == "WEIR_LOG"));
    }
}
