//! The question before a command removes something.

use crate::Output;
use rustix::process::{getpgrp, getpid};
use std::fmt::Display;
use std::io::IsTerminal as _;
use weir_client::Error;
use weir_stderr::output;

/// The flag of a destructive command.
#[derive(Clone, Copy, clap::Args)]
pub(crate) struct Confirm {
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

impl Confirm {
    /// Returns true if a user has typed the command. One that scripts have always run without
    /// `--yes` calls [`Self::require`] only then. A script inherits its user's terminal, but only
    /// an interactive shell makes a command the leader of a process group.
    pub(crate) fn asks(self) -> bool {
        let is_typed = std::io::stdout().is_terminal() && getpgrp() == getpid();
        !self.yes && has_terminal() && is_typed
    }

    /// Shows what the command will do, and fails unless the user or `--yes` agrees.
    pub(crate) fn require(self, what: impl Display, output: Output) -> anyhow::Result<()> {
        if self.yes {
            output.note(what);
            return Ok(());
        }
        if !has_terminal() {
            return Err(unconfirmed(format!("{what}\nNothing was changed; confirm with --yes")));
        }
        output::note(format_args!("{what}\nContinue? [y/N]"));
        output::flush();
        let mut answer = String::new();
        std::io::stdin().read_line(&mut answer)?;
        match answer.trim().to_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(unconfirmed("not confirmed; nothing was changed".to_owned())),
        }
    }
}

fn has_terminal() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

fn unconfirmed(message: String) -> anyhow::Error {
    let reason = "NOT_CONFIRMED".to_owned();
    Error::Refused { code: tonic::Code::FailedPrecondition, reason, message }.into()
}
