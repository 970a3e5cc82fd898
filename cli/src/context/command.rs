//! `weir context`: edits and lists the contexts of the configuration file.

use super::{Connection, Contexts, Exec, variable};
use crate::{Output, args, usage};
use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::json;
use std::path::Path;
use weir_admin::reports::Report;
use weir_admin::table::{Column, Layout, Table};

#[derive(Subcommand)]
pub(crate) enum ContextCommand {
    /// Stores --server and the other flags of the connection under a name. Credentials stay in
    /// their files.
    Add(Add),
    /// Makes a context the current one, which commands use unless they name a server.
    #[command(after_help = "Examples:\n  weir context use prod\n  weir context use --none")]
    Use {
        /// Name of the context.
        #[arg(value_parser = args::name, required_unless_present = "none")]
        name: Option<String>,
        /// Use no context.
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// Lists the contexts, and marks the current one.
    #[command(after_help = "Example: weir context list")]
    List,
    /// Removes a context, but not the files that it names.
    #[command(after_help = "Example: weir context remove prod")]
    Remove {
        /// Name of the context.
        #[arg(value_parser = args::name)]
        name: String,
    },
}

#[derive(Args)]
#[command(after_help = "Examples:
  weir context add local --server 127.0.0.1:7420 --use
  weir context add prod --server weir.example.org:7420 --ca-file ca.crt --token-file token
  weir context add corp --server weir.example.org:7420 --exec corp-login --exec-arg --token")]
pub(crate) struct Add {
    /// Name of the context.
    #[arg(value_parser = args::part)]
    name: String,
    /// Program that prints a token or an ExecCredential.
    #[arg(long, value_name = "PROGRAM")]
    exec: Option<String>,
    /// Argument of that program. Can be repeated.
    #[arg(long, value_name = "ARGUMENT", requires = "exec", allow_hyphen_values = true)]
    exec_arg: Vec<String>,
    /// Make it the current context.
    #[arg(long = "use")]
    is_current: bool,
    /// Replace a context of this name.
    #[arg(long)]
    replace: bool,
}

pub(crate) fn run(
    command: ContextCommand,
    flags: Connection,
    output: Output,
) -> anyhow::Result<()> {
    let path = Contexts::path();
    match command {
        ContextCommand::Add(add) => self::add(add, flags, &path, output),
        ContextCommand::Use { name, .. } => {
            Contexts::edit(&path, |before, file| {
                name.as_ref().map(|name| before.find(name, &path)).transpose()?;
                file.set_current(name.as_deref());
                Ok(())
            })?;
            note_variables(output);
            let text = format!("{} is the current context", name.as_deref().unwrap_or("none"));
            Ok(output.done(text, json!({"current": name}))?)
        }
        ContextCommand::List => Ok(output.print(&ContextList::new(&Contexts::read(&path)?))?),
        ContextCommand::Remove { name } => {
            Contexts::edit(&path, |before, file| {
                before.find(&name, &path)?;
                file.remove(&name);
                if before.current_context.as_ref() == Some(&name) {
                    file.set_current(None);
                }
                Ok(())
            })?;
            Ok(output.done(format!("context {name} is removed"), json!({"removed": name}))?)
        }
    }
}

fn add(add: Add, mut context: Connection, path: &Path, output: Output) -> anyhow::Result<()> {
    let Add { name, exec, exec_arg, is_current, replace } = add;
    let Some(server) = context.server.clone() else {
        return Err(usage("a context needs the address of a broker; add --server HOST:PORT"));
    };
    for file in context.files() {
        *file = std::path::absolute(&*file)?;
    }
    if let Some(mut program) = exec {
        if program.contains('/') {
            program = std::path::absolute(program)?.to_string_lossy().into_owned();
        }
        context.exec = Some(Exec::new(&program, exec_arg));
    }
    // refuses what every command with this context would refuse, and does not connect
    context.builder()?.build(&server)?;
    Contexts::edit(path, |before, file| {
        anyhow::ensure!(
            replace || !before.contexts.contains_key(&name),
            "context {name} exists; use another name, or add --replace"
        );
        file.remove(&name);
        if is_current {
            file.set_current(Some(&name));
        }
        file.insert(&name, &context)
    })?;
    let mut text = format!("context {name} is in {}", path.display());
    if is_current {
        note_variables(output);
    } else {
        text += &format!("; select it with `weir context use {name}` or --context");
    }
    Ok(output.done(text, json!({"name": name, "file": path.to_string_lossy()}))?)
}

fn note_variables(output: Output) {
    for name in ["WEIR_CONTEXT", "WEIR_SERVER"] {
        if variable(name).is_some() {
            output.note(format_args!("{name} replaces the current context; unset it"));
        }
    }
}

/// Names the source of a credential. The arguments and variables of a program may be secrets.
fn identity(context: &Connection) -> String {
    match context {
        Connection { token_file: Some(file), .. } => format!("token in {}", file.display()),
        Connection { exec: Some(exec), .. } => format!("token from {}", exec.command),
        Connection { user: Some(user), .. } => format!("user {user}"),
        Connection { cert_file: Some(file), .. } => format!("certificate {}", file.display()),
        _ => "anonymous".to_owned(),
    }
}

#[derive(Serialize)]
struct ContextList<'a>(Vec<ContextRow<'a>>);

#[derive(Serialize)]
struct ContextRow<'a> {
    name: &'a str,
    current: bool,
    server: &'a str,
    identity: String,
}

impl<'a> ContextList<'a> {
    fn new(file: &'a Contexts) -> Self {
        let rows = file.contexts.iter().map(|(name, context)| ContextRow {
            name,
            current: file.current_context.as_ref() == Some(name),
            server: context.server.as_deref().unwrap_or(super::SERVER_DEFAULT),
            identity: identity(context),
        });
        Self(rows.collect())
    }
}

impl Report for ContextList<'_> {
    fn lines(&self, layout: Layout) -> Vec<String> {
        let column = |title: &'static str, length: fn(&ContextRow<'_>) -> usize| {
            Column::left(title, self.0.iter().map(length).fold(title.len(), usize::max) + 1)
        };

        let mut table = Table::new([
            Column::left("", 1),
            column("NAME", |row| row.name.len()),
            column("SERVER", |row| row.server.len()),
            Column::unpadded("IDENTITY"),
        ]);
        for row in &self.0 {
            let mark = if row.current { "*" } else { "" };
            table.add_row(&[&mark, &row.name, &row.server, &row.identity]);
        }
        table.lines(layout)
    }
}
