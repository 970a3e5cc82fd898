//! `weir cluster moves`, `move-replica`, `move-leader` and `cancel-move`.

use crate::{Output, args};
use anyhow::Context as _;
use serde_json::json;
use weir_admin::balancing::{self, broker_name};
use weir_admin::reports::moves::MoveList;
use weir_client::Client;
use weir_proto::{levels, v1};

/// A broker, as the command line gives it.
#[derive(Clone)]
pub(crate) enum BrokerRef {
    Id(u64),
    /// Written as `id:3`, for clusters whose names are numbers.
    OnlyId(u64),
    Name(String),
}

impl BrokerRef {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if let Some(id) = text.strip_prefix("id:") {
            return args::count(id).map(Self::OnlyId);
        }
        if text.starts_with(char::is_alphabetic) {
            return args::part(text).map(Self::Name);
        }
        args::count(text)
            .map(Self::Id)
            .map_err(|why| format!("{why}, or a name that begins with a letter"))
    }

    fn id(&self, client: &Client) -> anyhow::Result<u64> {
        self.id_among(weir_proto::running(&client.cluster().metadata))
    }

    pub(crate) fn id_among<'a>(
        &self,
        mut brokers: impl Iterator<Item = &'a v1::Broker>,
    ) -> anyhow::Result<u64> {
        let name = match self {
            Self::Id(id) => {
                if let Some(other) = brokers.find(|at| at.name == id.to_string() && at.id != *id) {
                    anyhow::bail!(
                        "{id} is ambiguous, because it is also the name of the broker with the id {}; write id:{id} or id:{}",
                        other.id,
                        other.id
                    );
                }
                return Ok(*id);
            }
            Self::OnlyId(id) => return Ok(*id),
            Self::Name(name) => name,
        };

        let found = brokers.find(|broker| broker.name == *name);
        let missing = || format!("no broker {name} has joined; see `weir cluster status`");
        Ok(found.with_context(missing)?.id)
    }
}

/// A partition, as the command line gives it.
#[derive(clap::Args)]
pub(crate) struct PartitionRef {
    /// Name of the topic.
    #[arg(value_parser = args::name)]
    topic: String,
    /// Number of the partition.
    #[arg(long, value_parser = args::partition)]
    partition: u32,
}

/// A partition, and the broker to which it moves.
#[derive(clap::Args)]
pub(crate) struct Destination {
    #[command(flatten)]
    moved: PartitionRef,
    /// Name or id of the broker that takes over, as `weir cluster status` prints it.
    #[arg(long, value_name = "BROKER", value_parser = BrokerRef::parse)]
    to: BrokerRef,
}

/// Older brokers would only say that they do not know the call.
fn check_versions(client: &Client) -> anyhow::Result<()> {
    let is_current = |broker: &v1::Broker| broker.feature_level_max >= levels::SAFEGUARDS;
    let are_current = weir_proto::running(&client.cluster().metadata).all(is_current);
    anyhow::ensure!(are_current, "a broker is too old for this command; upgrade all brokers");
    Ok(())
}

pub(crate) async fn list(client: &Client, output: Output) -> anyhow::Result<()> {
    check_versions(client)?;
    let balance = balancing::balance(client).await?;
    output.print(&MoveList::new(&balance, &client.cluster().metadata))?;
    Ok(())
}

/// Moves the replica of the broker `from`, or else the leadership.
pub(crate) async fn begin(
    client: &Client,
    from: Option<BrokerRef>,
    destination: Destination,
    output: Output,
) -> anyhow::Result<()> {
    check_versions(client)?;
    let Destination { moved: PartitionRef { topic, partition }, to } = destination;
    let from = from.map(|broker| broker.id(client)).transpose()?;
    let to = to.id(client)?;

    let topic = client.full_name(&topic);
    let request = v1::MovePartitionRequest {
        topic: topic.clone(),
        partition,
        from_broker: from,
        to_broker: to,
    };
    balancing::begin_move(client, &request).await?;

    let name = |id| broker_name(&client.cluster().metadata, id);
    let effect = match from {
        Some(from) => {
            format!("is moving from {} to {}; watch `weir cluster moves`", name(from), name(to))
        }
        None => format!("is led by {} as soon as that replica is in sync", name(to)),
    };
    let json = json!({"topic": topic, "partition": partition, "from": from, "to": to});
    output.done(format_args!("partition {partition} of {topic} {effect}"), json)?;
    Ok(())
}

pub(crate) async fn cancel(
    client: &Client,
    moved: PartitionRef,
    output: Output,
) -> anyhow::Result<()> {
    check_versions(client)?;
    let topic = client.full_name(&moved.topic);
    let partition = moved.partition;
    let request = v1::CancelMoveRequest { topic: topic.clone(), partition };
    balancing::cancel_move(client, &request).await?;

    let json = json!({"topic": topic, "partition": partition});
    output.done(format_args!("the move of partition {partition} of {topic} is cancelled"), json)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_that_is_the_name_of_another_broker_needs_its_prefix() {
        let brokers = [(1, "0"), (2, "1"), (3, "3")].map(|(id, name)| v1::Broker {
            id,
            name: name.to_owned(),
            ..Default::default()
        });
        let id = |text| BrokerRef::parse(text).unwrap().id_among(brokers.iter());

        assert!(id("1").unwrap_err().to_string().ends_with("write id:1 or id:2"));
        assert_eq!(["id:1", "2", "3"].map(|text| id(text).unwrap()), [1, 2, 3]);
    }
}
