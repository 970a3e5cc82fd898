//! Shows clients: their connections, their consumers, and the holder of a message.

use crate::GrpcContext;
use crate::offsets::place_of;
use tonic::Request;
use weir_engine::error::Error;
use weir_engine::model::{MessageState, MessageStatus};
use weir_engine::subscribe::holders::{ConsumerList, ConsumerStatus};
use weir_proto::v1;
use weir_proto::v1::connections_server::Connections;
use weir_rpc::api::RpcResult;
use weir_rpc::names::Names;
use weir_rpc::status::OrStatus as _;
use weir_security::Session;

/// Limit of the elements of a list.
const LISTED_MAX: usize = 5_000;
/// Limit of their size, which depends on names that clients choose.
const LISTED_BYTES_MAX: usize = 2 << 20;

/// Returns the elements that fit into a response, and whether there are more.
fn bounded<T: prost::Message>(all: impl Iterator<Item = T>) -> (Vec<T>, bool) {
    let mut listed = Vec::new();
    let mut bytes = 0;
    for element in all {
        bytes += element.encoded_len();
        if listed.len() == LISTED_MAX || bytes > LISTED_BYTES_MAX {
            return (listed, true);
        }
        listed.push(element);
    }
    (listed, false)
}

impl GrpcContext {
    fn client_connection(&self, session: &Session) -> v1::ClientConnection {
        let Session { principal, origin, client, .. } = session;
        v1::ClientConnection {
            client: client.name.get().unwrap_or_default().to_owned(),
            principal: principal.to_string(),
            protocol: client.protocol.to_string(),
            address: origin
                .peer
                .map(|address| address.to_canonical().to_string())
                .unwrap_or_default(),
            port: client.port.unwrap_or(0).into(),
            broker: self.entry_broker(session),
            listener: origin.listener.to_string(),
        }
    }

    fn consumer_status(&self, consumer: ConsumerStatus) -> v1::ConsumerStatus {
        let ConsumerStatus { name, session, partitions, held } = consumer;
        v1::ConsumerStatus {
            name,
            connection: Some(self.client_connection(&session)),
            partitions,
            held,
        }
    }

    pub(crate) async fn consumers_here(
        &self,
        session: &Session,
        request: &v1::ListConsumersRequest,
    ) -> Result<v1::ListConsumersResponse, Error> {
        let name = Names(&session.namespace).any(&request.subscription)?;
        let ConsumerList { consumers, has_hidden } =
            self.subscriptions.consumers(session, &name, LISTED_MAX + 1).await?;
        let (consumers, truncated) =
            bounded(consumers.into_iter().map(|consumer| self.consumer_status(consumer)));
        Ok(v1::ListConsumersResponse { consumers, truncated, has_hidden })
    }

    pub(crate) async fn describe_message_here(
        &self,
        session: &Session,
        request: &v1::MessageRequest,
    ) -> Result<v1::DescribeMessageResponse, Error> {
        let place = place_of!(session, request)?;
        let (MessageStatus { state, failures, remaining_ms }, holder) =
            self.subscriptions.describe_message(session, place, request.offset).await?;

        let state = match state {
            MessageState::Pending => v1::MessageState::Pending,
            MessageState::Leased(_) => v1::MessageState::Leased,
            MessageState::Backoff => v1::MessageState::Backoff,
            MessageState::Reserved => v1::MessageState::Reserved,
            MessageState::Dead => v1::MessageState::Dead,
            MessageState::Acknowledged => v1::MessageState::Acknowledged,
        };
        let holder = holder.map(|holder| self.consumer_status(holder));
        Ok(v1::DescribeMessageResponse { state: state.into(), failures, remaining_ms, holder })
    }
}

#[weir_rpc::async_service]
impl Connections for GrpcContext {
    async fn list_connections(
        &self,
        request: Request<v1::ListConnectionsRequest>,
    ) -> RpcResult<v1::ListConnectionsResponse> {
        let session = self.session(&request);
        let text = &request.get_ref().contains;
        let sessions = self.connections(&session, text, LISTED_MAX + 1).await.or_status()?;
        let (connections, truncated) =
            bounded(sessions.into_iter().map(|session| self.client_connection(&session)));
        Ok(self.charged(&request, v1::ListConnectionsResponse { connections, truncated }).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_bounded_by_its_length_and_by_its_size() {
        let listed = |count, name_bytes| {
            let consumer =
                v1::ConsumerStatus { name: "n".repeat(name_bytes), ..Default::default() };
            let (listed, is_truncated) = bounded(std::iter::repeat_n(consumer, count));
            (listed.len(), is_truncated)
        };
        assert_eq!(listed(LISTED_MAX, 1), (LISTED_MAX, false));
        assert_eq!(listed(LISTED_MAX + 1, 1), (LISTED_MAX, true));
        assert_eq!(listed(LISTED_MAX, 2_045), (1_024, true));
    }
}
