//! Creates topics and subscriptions at their first use. What exists is used as it is.

use weir_client::proto::admin_client::AdminClient;
use weir_client::transport::Transport;
use weir_client::{Client, Error, proto as v1};

/// Messages that a queue holds before its senders wait, in bytes.
const QUEUE_BYTES: u64 = 8 << 20;
/// Messages that a topic holds for its slowest subscriber, in bytes. A full queue fits with the
/// acknowledged messages that are not freed yet.
const TOPIC_BYTES: u64 = 2 * QUEUE_BYTES;
/// Retention of the messages for which nobody has subscribed, in ms.
const UNREAD_MS: u64 = 1_000;
/// The longest lease, in ms. A prefetched message whose lease ends would be received twice.
const LEASE_MS: u64 = 86_400_000;
/// Time after which the subscription of a subscriber that has vanished is deleted, in ms.
const ABANDONED_MS: u64 = 10_000;

/// What a name is used as.
#[derive(Clone, Debug)]
pub(crate) enum Object {
    /// A topic with a shared subscription of its name.
    Queue(String),
    Topic(String),
    /// A topic with the subscription of one subscriber.
    Subscriber {
        topic: String,
        subscription: String,
    },
}

impl Object {
    pub(crate) fn topic(&self) -> &str {
        let (Self::Queue(topic) | Self::Topic(topic) | Self::Subscriber { topic, .. }) = self;
        topic
    }

    /// Name of the subscription through which it is read.
    pub(crate) fn subscription(&self) -> &str {
        match self {
            Self::Subscriber { subscription, .. } => subscription,
            _ => self.topic(),
        }
    }

    /// Returns true if the client's latest metadata has it.
    pub(crate) fn is_known(&self, client: &Client) -> bool {
        let cluster = client.cluster();
        match self {
            Self::Topic(name) => cluster.topic(name).is_some(),
            _ => cluster.subscription(self.subscription()).is_some(),
        }
    }

    /// Creates what the broker lacks.
    pub(crate) async fn declare(&self, client: &Client) -> Result<(), Error> {
        let mut admin = client.admin().await?; // also refreshes the metadata
        if self.is_known(client) {
            return Ok(());
        }
        let name = self.topic();
        match client.cluster().topic(name).map(|topic| topic.spec.as_ref()) {
            None => create_topic(&mut admin, name).await?,
            // The limit of a queue would stop the publishers of somebody else's topic.
            Some(spec) if matches!(self, Self::Queue(_)) && spec != Some(&topic_spec()) => {
                return Err(Error::Refused {
                    code: tonic::Code::FailedPrecondition,
                    reason: "CONFLICT".to_owned(),
                    message: format!(
                        "topic {name} is not a queue; create a subscription of the same name, or \
                         use publish and subscribe"
                    ),
                });
            }
            Some(_) => {}
        }
        let Some(spec) = self.subscription_spec() else { return Ok(()) };
        // Not conditional: the answer also tells that the subscription has its position.
        let request = v1::ApplySubscriptionRequest {
            name: self.subscription().to_owned(),
            spec: Some(spec),
            ..Default::default()
        };
        admin.apply_subscription(request).await?;
        Ok(())
    }

    fn subscription_spec(&self) -> Option<v1::SubscriptionSpec> {
        let common = v1::SubscriptionSpec {
            topic: self.topic().to_owned(),
            ack_deadline_ms: Some(LEASE_MS),
            ..Default::default()
        };
        match self {
            Self::Topic(_) => None,
            Self::Subscriber { .. } => {
                Some(v1::SubscriptionSpec { expire_after_ms: Some(ABANDONED_MS), ..common })
            }
            Self::Queue(_) => Some(v1::SubscriptionSpec {
                mode: v1::SubscriptionMode::Shared.into(),
                from_earliest: true,
                backlog_quota: Some(v1::BacklogQuota {
                    messages: None,
                    bytes: Some(QUEUE_BYTES),
                    refuse_publish: true,
                }),
                ..common
            }),
        }
    }
}

fn topic_spec() -> v1::TopicSpec {
    v1::TopicSpec {
        partitions: 1,
        replicas: 1,
        memory: true,
        until_acknowledged: true,
        retention_ms: Some(UNREAD_MS),
        retention_bytes: Some(TOPIC_BYTES),
        ..Default::default()
    }
}

async fn create_topic(admin: &mut AdminClient<Transport>, name: &str) -> Result<(), Error> {
    let request = v1::ChangeTopicRequest {
        name: name.to_owned(),
        spec: Some(topic_spec()),
        expected_id: Some(0),
        ..Default::default()
    };
    match admin.change_topic(request).await.map_err(Error::from) {
        // another client was faster
        Err(error) if matches!(error.reason(), "CONFLICT" | "STALE") => Ok(()),
        other => other.map(drop),
    }
}
