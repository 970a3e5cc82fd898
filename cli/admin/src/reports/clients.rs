//! Connections, consumers, and the state of a message.

use super::Report;
use crate::clients::{Listing, address_of};
use crate::delivery::{place_text, state_text};
use crate::table::{Column, Layout, Table};
use serde::Serialize;
use weir_proto::v1;

/// Clients choose their names, which must not add lines or columns to a table.
fn cell(text: &str) -> String {
    if text.is_empty() {
        "-".to_owned()
    } else {
        text.replace(|c: char| c.is_whitespace() || c.is_control(), "_")
    }
}

#[derive(Serialize)]
struct ConnectionRow {
    client: String,
    principal: String,
    protocol: String,
    address: String,
    broker: String,
    listener: String,
}

impl ConnectionRow {
    fn new(connection: v1::ClientConnection) -> Self {
        let address = address_of(&connection);
        let v1::ClientConnection { client, principal, protocol, broker, listener, .. } = connection;
        Self { client, principal, protocol, address, broker, listener }
    }

    fn columns() -> [Column; 5] {
        [
            Column::left("CLIENT", 24),
            Column::left("PROTOCOL", 8),
            Column::left("ADDRESS", 21),
            Column::left("BROKER", 16),
            Column::unpadded("PRINCIPAL"),
        ]
    }

    fn cells(&self) -> [String; 5] {
        [&self.client, &self.protocol, &self.address, &self.broker, &self.principal]
            .map(|text| cell(text))
    }
}

/// The result of `weir cluster connections`.
#[derive(Serialize)]
pub struct ConnectionList {
    connections: Vec<ConnectionRow>,
    omissions: Vec<String>,
}

impl ConnectionList {
    pub fn new(Listing { rows, omissions }: Listing<v1::ClientConnection>) -> Self {
        Self { connections: rows.into_iter().map(ConnectionRow::new).collect(), omissions }
    }
}

impl Report for ConnectionList {
    fn lines(&self, layout: Layout) -> Vec<String> {
        let mut table = Table::new(ConnectionRow::columns());
        for row in &self.connections {
            let [client, protocol, address, broker, principal] = &row.cells();
            table.add_row(&[client, protocol, address, broker, principal]);
        }
        [table.lines(layout), self.omissions.clone()].concat()
    }
}

#[derive(Serialize)]
struct ConsumerRow {
    name: String,
    partitions: u32,
    held: u64,
    #[serde(flatten)]
    connection: ConnectionRow,
}

impl ConsumerRow {
    fn new(v1::ConsumerStatus { name, connection, partitions, held }: v1::ConsumerStatus) -> Self {
        Self {
            name,
            partitions,
            held,
            connection: ConnectionRow::new(connection.unwrap_or_default()),
        }
    }
}

/// The consumers in the result of `weir subscription describe`.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerList {
    consumers: Vec<ConsumerRow>,
    consumer_omissions: Vec<String>,
}

impl ConsumerList {
    pub fn new(Listing { rows, omissions }: Listing<v1::ConsumerStatus>) -> Self {
        Self {
            consumers: rows.into_iter().map(ConsumerRow::new).collect(),
            consumer_omissions: omissions,
        }
    }
}

impl Report for ConsumerList {
    fn lines(&self, layout: Layout) -> Vec<String> {
        let own = [Column::left("CONSUMER", 32), Column::right("HELD", 6)];
        let mut table = Table::new(own.into_iter().chain(ConnectionRow::columns()));
        for row in &self.consumers {
            let [client, protocol, address, broker, principal] = &row.connection.cells();
            table.add_row(&[
                &cell(&row.name),
                &row.held,
                client,
                protocol,
                address,
                broker,
                principal,
            ]);
        }

        if table.is_empty() { Vec::new() } else { table.lines(layout) }
    }
}

/// The result of `weir subscription message`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MessageDescription {
    topic: String,
    partition: u32,
    offset: u64,
    state: String,
    failures: u32,
    remaining_ms: Option<u64>,
    holder: Option<ConsumerRow>,
    #[serde(skip)]
    pub(super) sentence: String,
}

impl MessageDescription {
    pub fn new(message: &v1::MessageRequest, status: v1::DescribeMessageResponse) -> Self {
        Self {
            sentence: format!("{} {}", place_text(message), state_text(&status)),
            topic: message.topic.clone(),
            partition: message.partition(),
            offset: message.offset,
            state: status.state().as_str_name().trim_start_matches("MESSAGE_STATE_").to_lowercase(),
            failures: status.failures,
            remaining_ms: status.remaining_ms,
            holder: status.holder.map(ConsumerRow::new),
        }
    }
}

impl Report for MessageDescription {
    fn lines(&self, _: Layout) -> Vec<String> {
        vec![self.sentence.clone()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_client_adds_no_line_and_no_column() {
        let connection = v1::ClientConnection {
            client: "a b\n\x1b".into(),
            address: "::1".into(),
            port: 7,
            ..Default::default()
        };
        let report = ConnectionList::new(Listing { rows: vec![connection], omissions: Vec::new() });

        let lines = report.lines(Layout::Fixed);
        assert_eq!(
            Vec::from_iter(lines[1].split_whitespace()),
            ["a_b__", "-", "[::1]:7", "-", "-"]
        );
        assert_eq!(report.json()["connections"][0]["client"], "a b\n\x1b");
    }
}
