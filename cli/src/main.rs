//! `weir`: the command line. Exit codes: 0 success, 1 failure, 2 wrong usage, 141 if the reader of
//! the output has closed it.

#![deny(clippy::print_stdout, clippy::print_stderr)] // see `weir_stderr::output`
#![cfg_attr(not(feature = "broker"), allow(dead_code, unused_imports))] // what only `serve` uses

mod access;
mod admin;
mod archive;
mod args;
mod backup;
mod bench;
mod certificates;
mod cluster;
mod confirm;
mod console;
mod consume;
mod context;
mod doctor;
#[cfg(test)]
mod examples;
mod group;
mod health;
mod held_back;
mod kubectl;
mod man;
mod moves;
mod objects;
mod outcome;
mod position;
mod private;
mod publish;
mod request;
mod scheduled;
mod security;
#[cfg_attr(not(feature = "broker"), path = "serve/absent.rs")]
mod serve;
mod top;
mod transaction;
mod upgrade;
mod verify;

use clap::{CommandFactory as _, Parser, Subcommand};
pub(crate) use outcome::{Exit, Output, counted, usage};
use serde_json::json;
use std::time::Duration;
use weir_admin::redrive;
use weir_client::Client;
use weir_stderr::output::{self, Unwritten};

/// Returns unused memory to the system, unlike the C library's allocator.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static MEMORY: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Event streaming for Kubernetes, and on a laptop.
#[derive(Parser)]
#[command(
    name = "weir",
    version,
    subcommand_required = true,
    arg_required_else_help = true,
    mut_subcommands(with_negative_numbers),
    after_help = "Examples:
  weir serve --manifests examples --data /tmp/weir
  weir publish orders hello --key alice
  weir consume orders --last 10
  weir bench produce --topic orders --records 1000000 --size 100"
)]
struct Cli {
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value_t = Output::Text)]
    output: Output,
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    connection: context::Connection,
}

/// Accepts a negative number as the value of every argument. Otherwise `-1` would be an unknown
/// option, also where any text is valid.
fn with_negative_numbers(command: clap::Command) -> clap::Command {
    let accept = |arg: clap::Arg| {
        let takes_values = arg.get_action().takes_values();
        arg.allow_negative_numbers(takes_values)
    };
    command.mut_args(accept).mut_subcommands(with_negative_numbers)
}

#[derive(Subcommand)]
enum Command {
    /// Runs one broker in this process or several as separate processes, and applies a folder of
    /// manifests.
    Serve(serve::Serve),
    /// Serves a web page with rates, backlogs and their causes, messages and dead letters.
    Console(console::Console),
    /// Manages topics.
    #[command(subcommand)]
    Topic(admin::Topic),
    /// Manages subscriptions.
    #[command(subcommand)]
    Subscription(admin::Subscription),
    /// Manages the exchanges that route the messages of AMQP clients, and their bindings.
    #[command(subcommand)]
    Exchange(admin::Exchange),
    /// Manages RabbitMQ's policies, which set limits and dead-letter exchanges by a name pattern.
    #[command(subcommand)]
    QueuePolicy(admin::QueuePolicy),
    /// Imports the definitions of another broker.
    #[command(subcommand)]
    Import(admin::Import),
    /// Creates or changes the topics, subscriptions, exchanges and queue policies of manifest files.
    Apply(admin::Apply),
    /// Checks manifest files. It calls no broker.
    Lint(admin::Lint),
    /// Shows, resets and deletes the consumer groups of Kafka clients.
    #[command(subcommand)]
    Group(group::Group),
    /// Manages scheduled messages.
    #[command(subcommand)]
    Scheduled(scheduled::Scheduled),
    /// Shows open transactions, and decides half messages.
    #[command(subcommand)]
    Transaction(transaction::Transaction),
    /// Manages the brokers of the cluster.
    #[command(subcommand)]
    Cluster(cluster::Cluster),
    /// Checks the way from this machine to each broker, and then the cluster.
    #[command(after_help = "Example: weir doctor --server weir.example.org:7420
The exit code is 1 if a check fails or the cluster is unhealthy.")]
    Doctor,
    /// Shows the busiest topics, the largest backlogs, and what is wrong.
    Top(top::Top),
    /// Stores the addresses and credentials of clusters under names. It calls no broker.
    #[command(subcommand)]
    Context(context::command::ContextCommand),
    /// Prints the identity that brokers see.
    #[command(after_help = "Example: weir whoami --ca-file ca.crt --token-file token")]
    Whoami,
    /// Explains grants, and writes the policies for missing ones.
    #[command(subcommand)]
    Access(access::Access),
    /// Reports the security of the brokers, and revokes credentials.
    #[command(subcommand)]
    Security(security::Security),
    /// Manages the AccessPolicies of a cluster without the operator.
    #[command(subcommand)]
    Policy(objects::policy::Policy),
    /// Manages the users of a cluster without the operator.
    #[command(subcommand)]
    User(objects::user::User),
    /// Manages the token issuers of a cluster without the operator.
    #[command(subcommand)]
    Issuer(objects::issuer::Issuer),
    /// Issues certificates for brokers and clients from private CAs. It calls no broker.
    Certificates(certificates::Certificates),
    /// Publishes a value, a file, or each line of standard input as a message.
    Publish(publish::Publish),
    /// Prints the messages of a topic or a subscription.
    Consume(consume::Consume),
    /// Publishes a request, and prints its reply.
    Request(request::Request),
    /// Answers the requests of a topic.
    Reply(request::Reply),
    /// Writes topics with their records, subscriptions, groups and exchanges to a file or a bucket.
    Backup(backup::Backup),
    /// Restores a backup, or a point of an archive, into topics that do not exist or are empty.
    Restore(backup::Restore),
    /// Lists, describes and verifies the points of an archive. It calls no broker.
    #[command(subcommand)]
    Archive(archive::Archive),
    /// Measures throughput and latency, and checks for lost messages.
    #[command(subcommand)]
    Bench(bench::Bench),
    /// Prints a completion script for a shell.
    #[command(after_help = "Example:
  weir completions bash > ~/.local/share/bash-completion/completions/weir")]
    Completions {
        /// Shell for which the script is written.
        shell: clap_complete::Shell,
    },
    /// Writes a man page for each command.
    Man(man::Man),
}

fn main() {
    let mut arguments: Vec<std::ffi::OsString> = std::env::args_os().collect();
    // `weir serve` starts its broker processes with this argument. It is not a command for users.
    let code = if arguments.get(1).is_some_and(|first| first == serve::BROKER) {
        arguments.remove(1);
        report(serve::broker(arguments), Output::Text)
    } else {
        let output = if asks_for_json(&arguments) { Output::Json } else { Output::Text };
        report(execute(arguments), output)
    };
    output::exit(code)
}

/// Returns true if the arguments contain `-o json`, even if other arguments are invalid.
fn asks_for_json(arguments: &[std::ffi::OsString]) -> bool {
    let options = arguments.iter().map(|a| a.to_string_lossy()).take_while(|a| a != "--");
    let line = options.collect::<Vec<_>>().join(" ") + " ";
    ["-o ", "-o", "-o=", "--output ", "--output="]
        .iter()
        .any(|flag| line.contains(&format!(" {flag}json ")))
}

fn execute(arguments: Vec<std::ffi::OsString>) -> anyhow::Result<()> {
    if arguments.first().is_some_and(|name| std::path::Path::new(name).ends_with(kubectl::PROGRAM))
    {
        let plugin = kubectl::Plugin::try_parse_from(arguments)?;
        let runtime = tokio::runtime::Runtime::new()?;
        let weir = async |cli, connection| run(Cli { connection, ..cli }).await;
        let done = runtime.block_on(kubectl::run::<Cli>(plugin, weir));
        runtime.shutdown_background(); // does not wait for a pending read of standard input
        return done;
    }
    let cli = Cli::try_parse_from(arguments)?;
    let few = matches!(cli.command, Command::Serve(_) | Command::Bench(_));
    let reads_lines = matches!(cli.command, Command::Publish(_));
    let runtime = if few { serve::runtime()? } else { tokio::runtime::Runtime::new()? };
    // On a worker thread, so that the tasks that it wakes run on the same processor.
    let done = runtime.block_on(runtime.spawn(run(cli)));
    if reads_lines {
        runtime.shutdown_background(); // does not wait for a pending read of standard input
    }
    done?
}

/// Prints the error of a command, and returns the exit code.
fn report(done: anyhow::Result<()>, output: Output) -> u8 {
    let Err(mut error) = done else { return 0 };
    if let Some(wrong) = error.downcast_mut::<clap::Error>()
        && wrong.kind() == clap::error::ErrorKind::ValueValidation
    {
        // adds the usage text to an error of `usage`
        let raw = std::mem::replace(wrong, clap::Error::new(clap::error::ErrorKind::Io));
        *wrong = raw.format(&mut Cli::command());
    }
    if error.downcast_ref().is_some_and(Unwritten::is_unread) {
        return output::UNREAD;
    }
    if let Some(Exit(code)) = error.downcast_ref() {
        return *code;
    }
    let usage = error.downcast_ref::<clap::Error>();
    if let Some(help) = usage.filter(|usage| !usage.use_stderr()) {
        return report(help.print().map_err(|e| Unwritten::from(e).into()), output);
    }
    match (output, usage) {
        (Output::Json, _) => {
            let error = json!({"reason": reason(&error), "message": message(&error)});
            output::note(json!({"error": error}));
        }
        (_, Some(usage)) => output::error(usage.to_string().trim_end()),
        (_, None) => output::error(format_args!("weir: {error:#}")),
    }
    let is_address = matches!(error.downcast_ref(), Some(weir_client::Error::Address(_)));
    if usage.is_some() || is_address { WRONG_USAGE } else { 1 }
}

/// Returns the stable reason of an error: that of the broker, or one of this program.
fn reason(error: &anyhow::Error) -> &str {
    use weir_client::Error;
    match error.downcast_ref() {
        Some(Error::Refused { reason, .. }) if !reason.is_empty() => reason,
        Some(Error::Deadline { .. }) => "DEADLINE",
        Some(Error::Setup(_)) => "SETUP",
        Some(Error::Address(_)) => "ADDRESS",
        Some(Error::WrongPort { .. }) => "WRONG_PORT",
        _ if error.is::<clap::Error>() => "USAGE",
        _ if error.is::<Unwritten>() => "OUTPUT",
        _ => "FAILED",
    }
}

/// Returns the text of an error with its causes. For a wrong argument, it omits the usage text.
fn message(error: &anyhow::Error) -> String {
    let text = format!("{error:#}");
    match error.downcast_ref::<clap::Error>() {
        Some(_) => {
            text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ").to_owned()
        }
        None => text,
    }
}

/// Exit code after wrong usage.
const WRONG_USAGE: u8 = 2;

async fn run(cli: Cli) -> anyhow::Result<()> {
    let has_resource = match &cli.command {
        Command::Topic(command) => command.has_resource(),
        Command::Subscription(command) => command.has_resource(),
        Command::Exchange(command) => command.has_resource(),
        Command::QueuePolicy(command) => command.has_resource(),
        Command::Import(_) => true,
        _ => false,
    };
    if cli.output == Output::Yaml && !has_resource {
        return Err(usage(
            "-o yaml prints a topic, a subscription, an exchange or a queue policy; use -o json here",
        ));
    }
    if let Command::Serve(serve) = &cli.command {
        serve::start_log(serve);
        for flag in cli.connection.flags() {
            cli.output
                .note(format_args!("--{flag} has no effect on `weir serve`; it is for clients"));
        }
    }
    let connection = cli.connection.clone();
    let client = connected(cli.connection);
    match cli.command {
        Command::Serve(serve) => serve::run(serve, cli.output).await,
        Command::Console(console) => console::run(connection, console, cli.output).await,
        Command::Topic(command) => admin::topic(client, command, cli.output).await,
        Command::Subscription(command) => admin::subscription(client, command, cli.output).await,
        Command::Exchange(command) => admin::exchange(&client.await?, command, cli.output).await,
        Command::QueuePolicy(command) => admin::queue_policy(client, command, cli.output).await,
        Command::Import(command) => admin::import(client, command, cli.output).await,
        Command::Apply(apply) => admin::apply_files(&client.await?, apply, cli.output).await,
        Command::Lint(lint) => admin::lint(&lint, cli.output),
        Command::Group(command) => group::group(&client.await?, command, cli.output).await,
        Command::Scheduled(command) => {
            scheduled::scheduled(&client.await?, command, cli.output).await
        }
        Command::Transaction(command) => {
            transaction::transaction(&client.await?, command, cli.output).await
        }
        Command::Cluster(cluster::Cluster::Health(health)) => {
            health::health(&connection.client()?, health, cli.output).await
        }
        Command::Doctor => doctor::doctor(connection, cli.output).await,
        Command::Top(top) => top::top(&client.await?, top, cli.output).await,
        Command::Cluster(command) => cluster::cluster(&client.await?, command, cli.output).await,
        Command::Context(command) => context::command::run(command, connection, cli.output),
        Command::Whoami => security::whoami(&client.await?, cli.output).await,
        Command::Access(command) => access::access(&client.await?, command, cli.output).await,
        Command::Security(command) => security::security(&client.await?, command, cli.output).await,
        Command::Policy(command) => {
            objects::policy::policy(&client.await?, command, cli.output).await
        }
        Command::User(command) => objects::user::user(&client.await?, command, cli.output).await,
        Command::Issuer(command) => {
            objects::issuer::issuer(&client.await?, command, cli.output).await
        }
        Command::Certificates(command) => certificates::issue(command, cli.output),
        Command::Publish(publish) => publish::publish(&client.await?, publish, cli.output).await,
        Command::Consume(consume) => consume::consume(&client.await?, consume, cli.output).await,
        Command::Request(request) => request::request(&client.await?, request, cli.output).await,
        Command::Reply(reply) => request::reply(&client.await?, reply, cli.output).await,
        Command::Backup(command) => backup::backup(client, command, cli.output).await,
        Command::Restore(command) => backup::restore(&client.await?, command, cli.output).await,
        Command::Archive(command) => archive::run(command, cli.output).await,
        Command::Bench(bench) => bench::run(&client.await?, bench, cli.output).await,
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "weir", &mut script);
            Ok(output::write(&script)?)
        }
        Command::Man(man) => man::write(&man, commands_with_pages(), cli.output),
    }
}

fn commands_with_pages() -> [clap::Command; 2] {
    [Cli::command(), kubectl::Plugin::command()]
}

async fn connected(connection: context::Connection) -> anyhow::Result<Client> {
    use anyhow::Context as _;
    let client = connection.client()?;
    match client.connect(Duration::from_secs(5)).await {
        Ok(_) => Ok(client),
        Err(error @ weir_client::Error::Deadline { .. }) => Err(error)
            .context("no broker was reached; start one with `weir serve`, or check --server"),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Arg;
    use clap::error::ErrorKind as Refusal;
    use std::ffi::{OsStr, OsString};
    use std::os::unix::ffi::OsStrExt as _;
    use weir_harness::command_lines::COMMANDS;

    /// Arguments that are numbers, durations, sizes or addresses. All values of the test are
    /// invalid for them.
    const MEASURED: &[&str] = &[
        "brokers",
        "wait",
        "samples",
        "interval",
        "listen",
        "metrics-listen",
        "http-port",
        "kafka",
        "partition",
        "offset",
        "partitions",
        "before",
        "at",
        "topic-id",
        "to",
        "max",
        "id",
        "delay",
        "expires-in",
        "last",
        "until",
        "as-of",
        "point",
        "around",
        "from",
        "records",
        "size",
        "rate",
        "producers",
        "linger",
        "consumers",
        "credit",
        "seconds",
        "keys",
        "since",
        "for",
        "token-lifetime",
        "lifetime",
    ];

    /// Arguments that are names. The values of the test that are not names are invalid for them.
    const NAMES: &[&str] = &["name", "topic", "subscription", "snapshot", "to-snapshot", "as"];

    fn commands(of: &clap::Command, path: &[String], out: &mut Vec<(Vec<String>, clap::Command)>) {
        let mut nested = of.get_subcommands().filter(|c| c.get_name() != "help").peekable();
        if nested.peek().is_none() {
            out.push((path.to_vec(), of.clone()));
        }
        for command in nested {
            commands(command, &[path, &[command.get_name().to_owned()]].concat(), out);
        }
    }

    /// Returns the valid arguments with one of them replaced.
    fn with(base: &[&str], depth: usize, arg: &Arg, at: usize, value: &OsStr) -> Vec<OsString> {
        let mut line: Vec<OsString> = ["weir"].iter().chain(base).map(OsString::from).collect();
        match arg.get_long() {
            Some(long) => {
                let flag = OsString::from(format!("--{long}"));
                if let Some(there) = line.iter().position(|a| *a == flag) {
                    line.drain(there..there + 2);
                }
                line.extend([flag, value.to_owned()]);
            }
            None => line[1 + depth + at] = value.to_owned(),
        }
        line
    }

    #[test]
    fn the_reference_is_current() {
        weir_reference::check("command-line.md", "weir", &weir_reference::command(Cli::command()));
    }

    #[test]
    fn invalid_values_of_all_arguments_are_refused_with_the_name_of_the_argument() {
        let mut found = Vec::new();
        commands(&Cli::command(), &[], &mut found);
        let (long, digits) = ("x".repeat(10_000), "9".repeat(400));
        let wrong = [
            "",
            "-1",
            "1.5",
            "18446744073709551616",
            "292277026596y",
            "\u{1f4a5}",
            "a b",
            &long,
            &digits,
        ];
        let wrong = wrong.map(OsStr::new).into_iter().chain([OsStr::from_bytes(b"\xff\xfe")]);
        let wrong: Vec<&OsStr> = wrong.collect();
        let mut seen = 0;
        for (path, command) in found {
            let words: Vec<&str> = path.iter().map(String::as_str).collect();
            let base = COMMANDS.iter().find(|c| c.starts_with(&words));
            let base = base.unwrap_or_else(|| panic!("{path:?} has no line in the table"));
            assert!(Cli::try_parse_from(["weir"].iter().chain(*base)).is_ok(), "{base:?}");
            let mut positionals = 0;
            for arg in command.get_arguments().filter(|a| a.get_action().takes_values()) {
                let at = positionals;
                positionals += usize::from(arg.is_positional());
                let name = arg.get_long().map_or_else(|| arg.get_id().to_string(), str::to_owned);
                for value in &wrong {
                    let line = with(base, words.len(), arg, at, value);
                    seen += 1;
                    let parsed = Cli::try_parse_from(&line);
                    let is_name = value.to_str().is_some_and(|v| args::name(v).is_ok());
                    let refused = MEASURED.contains(&name.as_str())
                        || NAMES.contains(&name.as_str()) && !is_name;
                    assert!(parsed.is_err() || !refused, "weir {path:?}: {name} takes {value:?}");
                    let Err(error) = parsed else { continue };
                    assert_eq!(error.exit_code(), 2, "{line:?}");
                    let text = error.to_string();
                    let named = text.contains(&name)
                        || text
                            .to_lowercase()
                            .replace('[', "<")
                            .contains(&format!("<{}", name.replace('-', "_")));
                    for jargon in ["digit found", "parse", "too large to fit"] {
                        assert!(!text.contains(jargon), "{line:?}: {text}");
                    }
                    assert!(named || error.kind() == Refusal::InvalidUtf8, "{line:?}: {text}");
                    assert_ne!(error.kind(), Refusal::UnknownArgument, "{line:?}: {text}");
                }
            }
        }
        assert!(seen > 300, "{seen} lines were tried");
        let commands: std::collections::BTreeSet<&[&str]> =
            COMMANDS.iter().map(|c| &c[..c.len().min(2)]).collect();
        assert_eq!(commands.len(), COMMANDS.len(), "a command has two lines");
    }

    #[test]
    fn arguments_that_make_sense_together_are_accepted() {
        for line in [
            &["publish", "t", "--key", "-1"][..],
            &["publish", "Orders_V1"],
            &["consume", "--topic", "default/-a"],
            &["topic", "delete", "_schemas"],
            &["publish", "t", "--key", "-key", "--header", "-name=-1"],
            &["serve", "--brokers", "1", "--socket", "x"],
            &["consume", "--subscription", "s", "--nack", "--max", "5", "--until-end"],
        ] {
            let refused = Cli::try_parse_from(["weir"].iter().chain(line)).err();
            assert!(refused.is_none(), "{line:?}: {refused:?}");
        }
    }

    #[test]
    fn conflicting_and_missing_arguments_are_refused_with_a_remedy() {
        for (line, remedy) in [
            (&["consume", "--subscription", "s", "--from", "earliest"][..], "--from"),
            (&["consume", "--subscription", "s", "--topic", "t"], "--topic"),
            (&["consume"], "--topic"),
            (&["consume", "--topic", "t", "--max", "0"], "from 1 to"),
            (&["consume", "--topic", "t", "--nack"], "--topic"),
            (&["publish"], "<TOPIC>"),
            (&["publish", "t", "--delay", "3651d"], "3650d"),
            (&["publish", "t", "--header", "x"], "use name=value"),
            (&["publish", "t", "--header", ""], "use name=value"),
            (&["serve", "--brokers", "10"], "from 1 to 9"),
            (&["serve", "--accept-loss", "soon"], "use a whole number"),
            (&["bench", "produce", "--topic", "t", "--producers", "many"], "from 1 to 10000"),
            (&["topic", "apply"], "--file"),
            (&["scheduled", "cancel", "t"], "<PARTITION>"),
            (&["subscription", "seek", "s"], "--to"),
            (
                &["subscription", "seek", "s", "--to", "latest", "--to-snapshot", "a"],
                "--to-snapshot",
            ),
            (&["subscription", "seek", "s", "--to", "2999-01-01T00:00:00Z"], "is in the future"),
            (&["subscription", "seek", "s", "--to", "1700000000000000"], "is in the future"),
            (&["consume", "--topic", "t", "--from", "2999-01-01T00:00:00Z"], "is in the future"),
            (&["consume", "--topic", "t", "--from", "18446744073709551615"], "is in the future"),
            (&["cluster", "add", ""], "is not a valid name"),
            (&["cluster", "drain", "0"], "from 1 to"),
            (&["bench", "produce", "--topic", "t", "--size", "99999999999"], "33554432"),
            (&["completions", "cmd"], "possible values"),
        ] {
            let error = Cli::try_parse_from(["weir"].iter().chain(line)).err();
            let error = error.unwrap_or_else(|| panic!("{line:?} is taken")).to_string();
            assert!(error.contains(remedy), "{line:?}: {error}");
        }
        let nothing = Cli::try_parse_from(["weir"]).err().unwrap();
        assert_eq!(nothing.kind(), Refusal::DisplayHelpOnMissingArgumentOrSubcommand);
        let help = nothing.to_string();
        assert!(help.contains("serve") && !help.contains(serve::BROKER), "{help}");
    }

    #[test]
    fn the_internal_broker_command_appears_in_no_help() {
        let mut script = Vec::new();
        clap_complete::generate(
            clap_complete::Shell::Bash,
            &mut Cli::command(),
            "weir",
            &mut script,
        );
        let mut texts = vec![String::from_utf8(script).unwrap()];
        // errors list the subcommands, or suggest a similar one
        for line in [&["weir"][..], &["weir", "-o", "json"], &["weir", "_broker"]] {
            texts.push(Cli::try_parse_from(line).map(drop).unwrap_err().to_string());
        }
        let mut open = vec![Cli::command()];
        while let Some(mut command) = open.pop() {
            open.extend(command.get_subcommands().cloned());
            texts.push(command.render_long_help().to_string());
        }
        for text in texts {
            assert!(!text.contains(serve::BROKER), "{text}");
        }
    }
}
