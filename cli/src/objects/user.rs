//! `weir user`. Brokers receive verifiers, and never the password.

use super::{applied, broker, deletion, found, list, note_manifest, print_deleted};
use crate::confirm::Confirm;
use crate::{Output, args, private};
use base64::Engine as _;
use clap::Subcommand;
use std::path::{Path, PathBuf};
use weir_client::{Client, Error};
use weir_proto::v1;
use weir_security::scram::{self, Hash};

#[derive(Subcommand)]
pub(crate) enum User {
    /// Creates a user, or changes its password. The previous password ends at once.
    #[command(after_help = "Example: weir user apply shop/erp --new-password-file erp.password")]
    Apply {
        /// Name of the user, with or without its namespace.
        #[arg(value_parser = args::resource)]
        name: String,
        /// File with the password of this user. If it does not exist, a password is generated and
        /// written to it.
        #[arg(long, value_name = "FILE")]
        new_password_file: PathBuf,
    },
    /// Lists the users, and whether a manifest of the operator or `weir serve` declares them.
    #[command(after_help = "Example: weir user list")]
    List,
    /// Deletes a user, which ends its sessions.
    #[command(after_help = "Example: weir user delete shop/erp")]
    Delete {
        /// Name of the user, with or without its namespace.
        #[arg(value_parser = args::resource)]
        name: String,
        #[command(flatten)]
        confirm: Confirm,
    },
}

/// Reads a password. If its file does not exist, a new one is written, and `on_new` is called.
pub(crate) fn password(path: &Path, on_new: impl FnOnce()) -> anyhow::Result<Vec<u8>> {
    let mut password = private::read_or(path, || {
        on_new();
        let random = [scram::salt(), scram::salt()].concat();
        Ok(base64::prelude::BASE64_URL_SAFE_NO_PAD.encode(random).into())
    })?;
    while password.pop_if(|last| matches!(last, b'\r' | b'\n')).is_some() {}
    anyhow::ensure!(!password.is_empty(), "{} is empty", path.display());
    Ok(password)
}

pub(crate) fn verifier(hash: Hash, password: &[u8], salt: &[u8]) -> v1::ScramVerifier {
    let derived = scram::Verifier::derive(hash, password, salt, scram::ITERATIONS);
    v1::ScramVerifier {
        mechanism: hash.name().to_owned(),
        salt: derived.salt.into(),
        iterations: derived.iterations,
        stored_key: derived.stored_key.into(),
        server_key: derived.server_key.into(),
        until_ms: None,
    }
}

/// Returns the `stored` verifiers if they are those of the password, so that its sessions continue.
fn verifiers(password: &[u8], stored: &[v1::ScramVerifier]) -> Vec<v1::ScramVerifier> {
    let derive = |salt: &[u8]| [Hash::Sha256, Hash::Sha512].map(|h| verifier(h, password, salt));
    let kept = stored.first().map(|first| derive(&first.salt)).filter(|all| all == stored);
    kept.unwrap_or_else(|| derive(&scram::salt())).into()
}

pub(crate) async fn user(client: &Client, command: User, output: Output) -> anyhow::Result<()> {
    let mut broker = broker(client).await?;
    let (name, password_file) = match command {
        User::List => return list(&mut broker, |page| page.users, output).await,
        User::Apply { name, new_password_file } => (name, Some(new_password_file)),
        User::Delete { name, confirm } => {
            if confirm.asks() {
                confirm.require(
                    format!("This deletes user {name}, which ends its sessions."),
                    output,
                )?;
            }
            (name, None)
        }
    };
    let name = client.full_name(&name);
    let stored = found(broker.get_user(v1::GetRequest { name: name.clone() }).await)?;
    if let Some(stored) = &stored {
        note_manifest("user", &name, &stored.owner_uid, output);
    }
    let Some(path) = password_file else {
        broker.delete_user(deletion(&name)).await.map_err(Error::from)?;
        return print_deleted("user", &name, output);
    };
    let on_new = || output.note(format_args!("a new password is in {}", path.display()));
    let stored = stored.map(|stored| stored.verifiers);
    let verifiers = verifiers(&password(&path, on_new)?, stored.as_deref().unwrap_or_default());
    let (line, json) = applied("user", &name, stored.as_ref(), &verifiers);
    let request = v1::ApplyUserRequest { name, verifiers, ..Default::default() };
    broker.apply_user(request).await.map_err(Error::from)?;
    Ok(output.done(line, json)?)
}
