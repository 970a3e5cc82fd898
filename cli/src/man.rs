//! `weir man`: the help of every command as a man page.

use crate::Output;
use anyhow::Context as _;
use clap::{Args, Command};
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(Args)]
#[command(after_help = "Example:
  weir man --folder ~/.local/share/man/man1")]
pub(crate) struct Man {
    /// Folder for the pages; it is created if it does not exist.
    #[arg(long)]
    folder: PathBuf,
}

pub(crate) fn write(man: &Man, commands: [Command; 2], output: Output) -> anyhow::Result<()> {
    let folder = man.folder.to_string_lossy();
    write_pages(&man.folder, commands)
        .with_context(|| format!("cannot write the man pages to {folder}"))?;
    Ok(output.done(format!("the man pages are in {folder}"), json!({"folder": folder}))?)
}

fn write_pages(folder: &Path, commands: [Command; 2]) -> std::io::Result<()> {
    std::fs::create_dir_all(folder)?;
    commands.into_iter().try_for_each(|command| clap_mangen::generate_to(command, folder))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_commands_and_the_plugin_have_pages_with_their_options() {
        let home = tempfile::tempdir().unwrap();
        let folder = home.path().join("man/man1");
        write_pages(&folder, crate::commands_with_pages()).unwrap();
        for (page, option) in [
            ("weir.1", r"\-\-server"),
            ("weir-topic-apply.1", r"\-\-file"),
            ("kubectl-weir-run.1", r"\-\-service\-account"),
        ] {
            let text = std::fs::read_to_string(folder.join(page)).expect(page);
            assert!(text.contains(".TH ") && text.contains(option), "{page}: {text}");
        }
    }
}
