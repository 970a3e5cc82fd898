//! A client of the group `g` and the topic `t`.

use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use prost::Message;
use tokio::sync::oneshot;
use tonic::transport::Channel;
use tonic::{Status, Streaming};
use weir_harness::{PATIENCE, eventually};
use weir_rocketmq::v2::{self, Code, SystemProperties};

/// A duration that does not end during a test.
pub(crate) const LONG_MS: u64 = 3_600_000;

#[derive(Clone)]
pub(crate) struct Client {
    pub(super) channel: Channel,
    pub(super) id: &'static str,
    pub(super) token: String,
}

/// A telemetry stream, which lasts until it is dropped.
pub(super) struct Telemetry {
    commands: Streaming<v2::TelemetryCommand>,
    _open: oneshot::Sender<()>,
}

impl Telemetry {
    pub(super) async fn check(&mut self) -> v2::RecoverOrphanedTransactionCommand {
        let command = tokio::time::timeout(PATIENCE, self.commands.message()).await;
        command.expect("a check").unwrap().unwrap().recover_orphaned_transaction_command.unwrap()
    }
}

pub(crate) fn named(name: &str) -> Option<v2::Resource> {
    Some(of!(Resource { name: name.into() }))
}

pub(super) fn queue() -> Option<v2::MessageQueue> {
    Some(of!(MessageQueue { topic: named("t") }))
}

pub(super) fn filter(kind: v2::FilterType, text: &str) -> Option<v2::FilterExpression> {
    Some(v2::FilterExpression { r#type: kind.into(), expression: text.into() })
}

fn duration(ms: u64) -> Option<prost_types::Duration> {
    std::time::Duration::from_millis(ms).try_into().ok()
}

pub(super) fn message(id: &str) -> v2::Message {
    message_with(id, |_| ())
}

pub(super) fn message_with(id: &str, change: impl FnOnce(&mut SystemProperties)) -> v2::Message {
    let mut system = of!(SystemProperties { message_id: id.into() });
    change(&mut system);
    of!(Message { topic: named("t"), body: "abc".into(), system_properties: Some(system) })
}

pub(super) fn half(id: &str, check_after_ms: u64) -> v2::Message {
    message_with(id, |system| {
        system.set_message_type(v2::MessageType::Transaction);
        system.orphaned_transaction_recovery_duration = duration(check_after_ms);
    })
}

pub(crate) fn receive(invisible_ms: u64) -> v2::ReceiveMessageRequest {
    of!(ReceiveMessageRequest {
        group: named("g"),
        message_queue: queue(),
        batch_size: 1,
        invisible_duration: duration(invisible_ms),
        long_polling_timeout: duration(100),
    })
}

impl Client {
    pub(crate) fn new(channel: Channel, id: &'static str) -> Self {
        Self { channel, id, token: String::new() }
    }

    async fn open<T: Message + Default + 'static>(
        &self,
        method: &str,
        requests: impl Stream<Item = impl Message + 'static> + Send + 'static,
    ) -> Result<Streaming<T>, Status> {
        let mut request = tonic::Request::new(requests);
        for (name, value) in [
            ("authorization", "MQv2-HMAC-SHA1 Credential=key, Signature=00"),
            ("x-mq-client-id", self.id),
            ("x-mq-session-token", &self.token),
        ] {
            request.metadata_mut().insert(name, value.parse().unwrap());
        }
        let path = format!("/apache.rocketmq.v2.MessagingService/{method}").parse().unwrap();
        let mut grpc = tonic::client::Grpc::new(self.channel.clone());
        grpc.ready().await.unwrap();
        Ok(grpc.streaming(request, path, tonic_prost::ProstCodec::new()).await?.into_inner())
    }

    pub(crate) async fn call<T: Message + Default + 'static>(
        &self,
        method: &str,
        request: impl Message + 'static,
    ) -> Result<Vec<T>, Status> {
        self.open(method, stream::iter([request])).await?.try_collect().await
    }

    pub(super) async fn one<T: Message + Default + 'static>(
        &self,
        method: &str,
        request: impl Message + 'static,
    ) -> T {
        self.call(method, request).await.unwrap().remove(0)
    }

    /// Every response has its status in the same field.
    pub(super) async fn code(&self, method: &str, request: impl Message + 'static) -> Code {
        let status = self.one::<v2::HeartbeatResponse>(method, request).await.status.unwrap();
        println!("{method}: {status:?}");
        status.code()
    }

    pub(crate) async fn publish(&self, message: v2::Message) -> v2::SendResultEntry {
        let request = v2::SendMessageRequest { messages: vec![message] };
        let mut response: v2::SendMessageResponse = self.one("SendMessage", request).await;
        assert_eq!(response.status.as_ref().unwrap().code(), Code::Ok, "{response:?}");
        response.entries.remove(0)
    }

    /// Repeats a request until it returns a message.
    pub(super) async fn next(&self, request: v2::ReceiveMessageRequest) -> SystemProperties {
        eventually("a message arrives", async || {
            let parts: Vec<v2::ReceiveMessageResponse> =
                self.call("ReceiveMessage", request.clone()).await.unwrap();
            println!("ReceiveMessage: {:?}", parts[0].status);
            parts.into_iter().find_map(|part| part.message?.system_properties)
        })
        .await
    }

    /// Opens a telemetry stream, which lasts until the second value is dropped.
    pub(super) async fn attach(
        &self,
        expression: Option<v2::FilterExpression>,
    ) -> (v2::Settings, Telemetry) {
        let subscriptions = vec![v2::SubscriptionEntry { topic: named("t"), expression }];
        let subscription = Some(of!(Subscription { group: named("g"), subscriptions }));
        self.telemetry(of!(Settings { subscription })).await
    }

    pub(super) async fn producer(&self) -> Telemetry {
        let topics = ["", "absent", "t"].into_iter().flat_map(named).collect();
        self.telemetry(of!(Settings { publishing: Some(of!(Publishing { topics })) })).await.1
    }

    async fn telemetry(&self, settings: v2::Settings) -> (v2::Settings, Telemetry) {
        let command = of!(TelemetryCommand { settings: Some(settings) });
        let (_open, closed) = oneshot::channel::<()>();
        let sent = stream::iter([command]).chain(stream::pending()).take_until(closed);
        let mut commands = self.open::<v2::TelemetryCommand>("Telemetry", sent).await.unwrap();
        (
            commands.message().await.unwrap().unwrap().settings.unwrap(),
            Telemetry { commands, _open },
        )
    }

    pub(super) async fn end(&self, id: &str, resolution: v2::TransactionResolution) -> Code {
        let request = v2::EndTransactionRequest {
            topic: named("t"),
            transaction_id: id.into(),
            resolution: resolution.into(),
        };
        self.code("EndTransaction", request).await
    }

    pub(super) async fn ack(&self, handle: &str) -> Code {
        let entries = vec![of!(AckMessageEntry { receipt_handle: handle.into() })];
        let request = v2::AckMessageRequest { group: named("g"), topic: named("t"), entries };
        self.code("AckMessage", request).await
    }

    pub(super) async fn change(&self, handle: &str, ms: u64, suspend: bool) -> Code {
        let request = v2::ChangeInvisibleDurationRequest {
            group: named("g"),
            topic: named("t"),
            receipt_handle: handle.into(),
            invisible_duration: duration(ms),
            suspend,
        };
        self.code("ChangeInvisibleDuration", request).await
    }

    pub(super) async fn forward(&self, handle: &str) -> Code {
        let (group, topic, receipt_handle) = (named("g"), named("t"), handle.into());
        let request = of!(ForwardMessageToDeadLetterQueueRequest { group, topic, receipt_handle });
        self.code("ForwardMessageToDeadLetterQueue", request).await
    }

    pub(super) async fn recall(&self, handle: &str) -> Code {
        let request = v2::RecallMessageRequest { topic: named("t"), recall_handle: handle.into() };
        self.code("RecallMessage", request).await
    }

    pub(super) async fn get_offset(&self) -> v2::GetOffsetResponse {
        let request = v2::GetOffsetRequest { group: named("g"), message_queue: queue() };
        self.one("GetOffset", request).await
    }

    pub(super) async fn update_offset(&self, offset: i64) -> Code {
        let request = v2::UpdateOffsetRequest { group: named("g"), message_queue: queue(), offset };
        self.code("UpdateOffset", request).await
    }
}
