//! `weir issuer`.

use super::{Broker, applied, broker, deletion, print_deleted};
use crate::confirm::Confirm;
use crate::{Output, args};
use anyhow::Context as _;
use clap::{ArgGroup, Args, Subcommand};
use std::path::{Path, PathBuf};
use weir_admin::reports::security::IssuerList;
use weir_client::{Client, Error};
use weir_proto::v1;
use weir_security::jwt;

#[derive(Subcommand)]
pub(crate) enum Issuer {
    /// Trusts the tokens of an OpenID Connect provider, or of the ServiceAccounts of a Kubernetes.
    /// The operator deletes issuers that its StreamCluster does not declare.
    Apply(Apply),
    /// Lists the issuers, with the number of keys that the brokers have.
    #[command(after_help = "Example: weir issuer list")]
    List,
    /// Deletes an issuer, which ends the sessions of its tokens.
    #[command(after_help = "Example: weir issuer delete corp")]
    Delete {
        /// Name of the issuer.
        #[arg(value_parser = args::part)]
        name: String,
        #[command(flatten)]
        confirm: Confirm,
    },
}

#[derive(Args)]
#[command(group = ArgGroup::new("keys").required(true))]
#[command(after_help = "Example:
  weir issuer apply corp --iss https://login.example.org --audience weir \\
    --jwks-uri https://login.example.org/certs --groups-claim groups")]
pub(crate) struct Apply {
    /// Name of the issuer in principals, such as corp in oidc:corp:ada.
    #[arg(value_parser = args::part)]
    name: String,
    /// Value of the claim iss.
    #[arg(long)]
    iss: String,
    /// The claim aud must contain one of these values. Can be repeated.
    #[arg(long, required = true)]
    audience: Vec<String>,
    /// HTTPS URL from which the brokers fetch the keys.
    #[arg(long, group = "keys", value_name = "URL")]
    jwks_uri: Option<String>,
    /// CAs that verify that URL, PEM. Default: those of the brokers' systems.
    #[arg(long, conflicts_with = "jwks_file", value_name = "FILE")]
    jwks_ca_file: Option<PathBuf>,
    /// File with the keys themselves, a JSON Web Key Set.
    #[arg(long, group = "keys", value_name = "FILE")]
    jwks_file: Option<PathBuf>,
    /// Claim with the name of the caller. Default: sub.
    #[arg(long, value_name = "CLAIM")]
    principal_claim: Option<String>,
    /// Claim that lists the groups of the caller. Default: no groups.
    #[arg(long, value_name = "CLAIM")]
    groups_claim: Option<String>,
    /// The tokens are those of ServiceAccounts, whose principals begin with NAME/.
    #[arg(long, conflicts_with_all = ["principal_claim", "groups_claim"])]
    kubernetes: bool,
}

fn read(path: &Path) -> anyhow::Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

fn read_keys(path: &Path) -> anyhow::Result<Vec<v1::IssuerKey>> {
    let keys = jwt::parse_key_set(read(path)?.as_bytes());
    let keys = keys.map_err(|why| anyhow::anyhow!("{}: {why}", path.display()))?;
    Ok(keys.into_iter().map(|key| v1::IssuerKey { jwk: key.jwk, until_ms: None }).collect())
}

impl Apply {
    fn into_issuer(self) -> anyhow::Result<v1::Issuer> {
        let kind =
            if self.kubernetes { v1::IssuerKind::OtherKubernetes } else { v1::IssuerKind::Oidc };
        Ok(v1::Issuer {
            name: self.name,
            kind: kind.into(),
            issuer: self.iss,
            audiences: self.audience,
            keys: self.jwks_file.as_deref().map(read_keys).transpose()?.unwrap_or_default(),
            jwks_uri: self.jwks_uri.unwrap_or_default(),
            jwks_ca: self.jwks_ca_file.as_deref().map(read).transpose()?.unwrap_or_default(),
            principal_claim: self.principal_claim.unwrap_or_default(),
            groups_claim: self.groups_claim.unwrap_or_default(),
            ..Default::default()
        })
    }
}

async fn stored(broker: &mut Broker) -> Result<Vec<v1::Issuer>, Error> {
    Ok(broker.list_issuers(v1::ListIssuersRequest {}).await?.into_inner().issuers)
}

pub(crate) async fn issuer(client: &Client, command: Issuer, output: Output) -> anyhow::Result<()> {
    let mut broker = broker(client).await?;
    match command {
        Issuer::Apply(apply) => {
            let new = apply.into_issuer()?;
            let mut old = stored(&mut broker).await?.into_iter().find(|old| old.name == new.name);
            if let Some(old) = old.as_mut().filter(|old| !old.jwks_uri.is_empty()) {
                old.keys.clear(); // the brokers have fetched them
            }
            let (line, json) = applied("issuer", &new.name, old.as_ref(), &new);
            broker.apply_issuer(new).await.map_err(Error::from)?;
            Ok(output.done(line, json)?)
        }
        Issuer::List => Ok(output.print(&IssuerList::new(&stored(&mut broker).await?))?),
        Issuer::Delete { name, confirm } => {
            if confirm.asks() {
                confirm.require(
                    format!("This deletes issuer {name}, which ends its sessions."),
                    output,
                )?;
            }
            broker.delete_issuer(deletion(&name)).await.map_err(Error::from)?;
            print_deleted("issuer", &name, output)
        }
    }
}
