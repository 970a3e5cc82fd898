//! `weir cluster`: status, brokers and the end of an upgrade.

use crate::{Output, args, health};
use clap::Subcommand;
use serde_json::json;
use std::time::Duration;
use weir_admin::survey::{BrokerSummary, Survey};
use weir_client::{Client, Error};
use weir_proto::v1;
use weir_stderr::outln;
use weir_stderr::output::{self, Unwritten};

#[derive(Subcommand)]
pub(crate) enum Cluster {
    /// Prints the brokers, whether they answer, and the distribution of partitions among them.
    #[command(after_help = "Example: weir cluster status")]
    Status,
    /// Says whether the cluster is healthy, and otherwise what is wrong and what to do.
    Health(health::Health),
    /// Registers a broker, which may then join. To keep a broker that is being drained, use `weir
    /// cluster drain ID --cancel`.
    #[command(after_help = "Example: weir cluster add b4")]
    Add {
        /// Name of the broker, as in `weir-broker --name`.
        #[arg(value_parser = args::part)]
        name: String,
    },
    /// Moves all replicas off a broker, then removes it. Refused if a topic has more replicas than
    /// there are other active brokers.
    #[command(after_help = "Examples:
  weir cluster drain 3
  weir cluster drain 3 --cancel")]
    Drain {
        /// Id of the broker, as `weir cluster status` prints it.
        #[arg(value_parser = args::count)]
        id: u64,
        /// End the drain, so that the broker remains and receives replicas again.
        #[arg(long)]
        cancel: bool,
    },
    /// Raises the feature level of the cluster to the highest one that all its brokers support.
    /// This ends an upgrade: from then on no broker can return to an earlier version.
    #[command(after_help = "Example: weir cluster finalize-upgrade")]
    FinalizeUpgrade,
}

/// Returns the phase of a broker after a change, or `None` if it is not part of the cluster.
async fn phase_of(client: &Client, id: u64) -> Result<Option<String>, Error> {
    let cluster = client.connect(Duration::from_secs(10)).await?;
    Ok(cluster.metadata.brokers.iter().find(|b| b.id == id).map(|b| b.phase.clone()))
}

/// The state of a cluster, as `weir cluster status` prints it.
struct Status(Survey);

impl Status {
    fn count(&self, is_counted: impl Fn(&v1::Partition) -> bool) -> usize {
        self.0.assignments().filter(|p| is_counted(p)).count()
    }

    /// Counts the partitions that lack a replica. The metadata is one of the partitions.
    fn under_replicated(&self) -> usize {
        let all = self.0.assignments().chain(&self.0.metadata.metadata_group);
        all.filter(|p| self.0.is_under_replicated(p)).count()
    }

    fn json(&self) -> serde_json::Value {
        let m = &self.0.metadata;
        let broker = |BrokerSummary { broker: b, answers, leads, replicas, .. }| {
            json!({"id": b.id, "name": b.name, "phase": b.phase,
                "answers": answers,
                "client": b.client_address, "admin": b.admin_address,
                "leads": leads, "replicas": replicas, "version": b.version,
                "featureLevelMax": b.feature_level_max})
        };
        let brokers: Vec<_> = self.0.brokers().into_iter().map(broker).collect();
        json!({"clusterId": m.cluster_id, "version": m.version,
            "controller": m.controller, "brokers": brokers, "leaderless": self.count(|p| p.leader == 0),
            "underReplicated": self.under_replicated(), "moving": self.count(|p| !p.settled),
            "rolledBack": weir_proto::rolled_back(m), "featureLevel": m.feature_level,
            "featureLevelSupported": weir_proto::common_feature_level(m)})
    }

    fn print(&self) -> Result<(), Unwritten> {
        let m = &self.0.metadata;
        let controller = m.brokers.iter().find(|b| b.id == m.controller);
        outln!(
            "cluster {}, controller {}, feature level {}",
            m.cluster_id,
            controller.map_or("none", |b| &b.name),
            m.feature_level
        )?;
        outln!(
            "partitions: {} without leader, {} under-replicated, {} moving",
            self.count(|p| p.leader == 0),
            self.under_replicated(),
            self.count(|p| !p.settled)
        )?;
        let rolled_back = weir_proto::rolled_back(m);
        if !rolled_back.is_empty() {
            outln!("volumes rolled back to older copies: {}", rolled_back.join(", "))?;
        }
        let supported = weir_proto::common_feature_level(m);
        if supported > m.feature_level {
            outln!(
                "upgrade not finalized: feature level {} of {supported}; until `weir cluster \
                 finalize-upgrade`, brokers can return to the earlier version",
                m.feature_level
            )?;
        }
        outln!("  ID NAME                 PHASE     ANSWERS VERSION    LEADS REPLICAS CLIENTS")?;
        for BrokerSummary { broker: b, answers, leads, replicas, .. } in self.0.brokers() {
            outln!(
                "{:>4} {:<20} {:<9} {:<7} {:<9} {:>6} {:>8} {}",
                b.id,
                b.name,
                b.phase,
                if answers { "yes" } else { "NO" },
                b.version,
                leads,
                replicas,
                b.client_address
            )?;
        }
        Ok(())
    }
}

/// Prints the brokers and the distribution of partitions among them.
async fn status(client: &Client, output: Output) -> anyhow::Result<()> {
    let status = Status(Survey::take(client).await?);
    if output == Output::Json {
        output::line(status.json())?;
    } else {
        status.print()?;
    }
    Ok(())
}

pub(crate) async fn cluster(
    client: &Client,
    command: Cluster,
    output: Output,
) -> anyhow::Result<()> {
    match command {
        Cluster::Status => status(client, output).await?,
        Cluster::Health(health) => health::health(client, health, output).await?,
        Cluster::Add { name } => {
            let answer =
                client.admin().await?.add_broker(v1::AddBrokerRequest { name: name.clone() }).await;
            let id = answer.map_err(Error::from)?.into_inner().id;
            let json = |phase| json!({"id": id, "name": name, "phase": phase});
            match phase_of(client, id).await?.as_deref() {
                Some("draining") => {
                    anyhow::bail!(
                        "broker {name} is being drained; keep it with \
                         `weir cluster drain {id} --cancel`"
                    )
                }
                Some("active") => {
                    output.done(format_args!("broker {name} has joined"), json("active"))?
                }
                _ => output.done(
                    format_args!("broker {name} registered; start it to join the cluster"),
                    json("expected"),
                )?,
            }
        }
        Cluster::Drain { id, cancel } => {
            client
                .admin()
                .await?
                .drain_broker(v1::DrainBrokerRequest { id, cancel })
                .await
                .map_err(Error::from)?;
            let (text, phase) = match phase_of(client, id).await? {
                _ if cancel => ("remains in the cluster", "active"),
                Some(_) => ("is being drained; watch `weir cluster status`", "draining"),
                None => ("is removed", "removed"),
            };
            output.done(format_args!("broker {id} {text}"), json!({"id": id, "phase": phase}))?;
        }
        Cluster::FinalizeUpgrade => {
            let before = client.cluster().metadata.feature_level;
            let request = v1::FinalizeUpgradeRequest {};
            let answer = client.admin().await?.finalize_upgrade(request).await;
            let level = answer.map_err(Error::from)?.into_inner().feature_level;
            let text = if level > before {
                format!("feature level raised from {before} to {level}")
            } else {
                format!("nothing to do: the feature level is already {level}")
            };
            output.done(text, json!({"featureLevel": level, "raised": level > before}))?;
        }
    }
    Ok(())
}
