//! `weir cluster`: status, brokers, moves and the end of an upgrade.

use crate::moves::BrokerRef;
use crate::{Output, args, health, moves, upgrade};
use clap::Subcommand;
use serde_json::json;
use std::time::Duration;
use weir_admin::clients::connections;
use weir_admin::reports::clients::ConnectionList;
use weir_admin::reports::cluster::ClusterStatus;
use weir_admin::survey::take_survey;
use weir_client::{Client, Error};
use weir_proto::v1;

#[derive(Subcommand)]
pub(crate) enum Cluster {
    /// Prints the brokers, whether they answer, and their zones, partitions, bytes and load.
    #[command(after_help = "Example: weir cluster status")]
    Status,
    /// Says whether the cluster is healthy, and otherwise what is wrong and what to do.
    Health(health::Health),
    /// Lists the connections of clients to all brokers. Only administrators see other principals.
    #[command(after_help = "Example: weir cluster connections --contains checkout")]
    Connections {
        /// Text that the name of the client, its principal or its IP address must contain.
        #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
        contains: Option<String>,
    },
    /// Lists the partitions that move between brokers, with reason, remaining bytes and obstacle.
    #[command(after_help = "Example: weir cluster moves")]
    Moves,
    /// Moves one replica of a partition to another broker. Refused if that would break the spread
    /// over zones or fill a disk. Balancing then leaves the partition alone for 24 hours.
    #[command(
        after_help = "Example: weir cluster move-replica orders --partition 0 --from b1 --to b4"
    )]
    MoveReplica {
        #[command(flatten)]
        destination: moves::Destination,
        /// Name or id of the broker that gives up its replica.
        #[arg(long, value_name = "BROKER", value_parser = moves::BrokerRef::parse)]
        from: moves::BrokerRef,
    },
    /// Lets another replica lead a partition, which copies nothing. Balancing then leaves the
    /// partition alone for 24 hours.
    #[command(after_help = "Example: weir cluster move-leader orders --partition 0 --to b2")]
    MoveLeader(moves::Destination),
    /// Cancels the move of a replica, which stays on its former broker. Refused for repairs and
    /// drains. Balancing then leaves the partition alone for 24 hours, unless a disk is over 80% full.
    #[command(after_help = "Example: weir cluster cancel-move orders --partition 0")]
    CancelMove(moves::PartitionRef),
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
  weir cluster drain weir-2
  weir cluster drain 3 --cancel")]
    Drain {
        /// Name or id of the broker, as `weir cluster status` prints it.
        #[arg(value_parser = BrokerRef::parse)]
        id: BrokerRef,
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

pub(crate) async fn cluster(
    client: &Client,
    command: Cluster,
    output: Output,
) -> anyhow::Result<()> {
    match command {
        Cluster::Status => output.print(&ClusterStatus::new(&take_survey(client).await?))?,
        Cluster::Health(health) => health::health(client, health, output).await?,
        Cluster::Connections { contains } => {
            let listed = connections(client, &contains.unwrap_or_default()).await?;
            output.print(&ConnectionList::new(listed))?;
        }
        Cluster::Moves => moves::list(client, output).await?,
        Cluster::MoveReplica { destination, from } => {
            moves::begin(client, Some(from), destination, output).await?;
        }
        Cluster::MoveLeader(destination) => moves::begin(client, None, destination, output).await?,
        Cluster::CancelMove(moved) => moves::cancel(client, moved, output).await?,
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
        Cluster::Drain { id: broker, cancel } => {
            let cluster = client.connect(Duration::from_secs(10)).await?;
            let id =
                broker.id_among(cluster.metadata.brokers.iter().filter(|at| at.phase != "lost"))?;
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
        Cluster::FinalizeUpgrade => upgrade::finalize(client, output).await?,
    }
    Ok(())
}
