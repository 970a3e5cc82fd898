//! A link on which the broker sends: a consumer, a browser, or the link by which a client ends a
//! durable subscription.

use crate::client::Client;
use crate::codec::{Encode, Item, Symbol, Symbols, codes, read, write};
use crate::errors::{Fault, Result};
use crate::nodes::{self, Node, Tied};
use crate::outbox::{Feed, Outbox};
use crate::terminus::Terminus;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use weir_engine::error::Error;
use weir_engine::memory::budget::{Answers, Held};
use weir_gateway::{Credit, ReceivedMessage, Settlement};
use weir_queues::{Browser, Consumer, Leaving, Sink, is_deletion, needs_other_broker};

/// The value of `snd-settle-mode` with which messages are settled as they are sent.
const SETTLED: u8 = 1;
/// The value of `durable` with which a source keeps its unsettled messages.
const UNSETTLED_STATE: u32 = 2;

/// The settlement for the outcome of a delivery; `None` for a state that is no outcome.
pub(crate) fn settlement(outcome: Item<'_>) -> Option<Settlement> {
    let (code, fields) = outcome.composite()?;
    Some(match code {
        codes::ACCEPTED => Settlement::Ack,
        codes::REJECTED => {
            let (_, error) = read::Rejected::from(&fields).error.composite().unwrap_or_default();
            let error = read::Error::from(&error);
            Settlement::reject(error.description.or(error.condition).unwrap_or_default())
        }
        codes::MODIFIED => match read::Modified::from(&fields) {
            modified if modified.undeliverable_here => Settlement::reject("undeliverable here"),
            modified if modified.delivery_failed => Settlement::Nack { delay_ms: None },
            _ => Settlement::Release,
        },
        codes::RELEASED => Settlement::Release,
        _ => return None,
    })
}

#[derive(Clone)]
struct Outlet(Arc<Outbox>, Arc<Feed>);

impl Sink for Outlet {
    async fn ready(&self) {
        self.0.output.room_for_deliveries(|| self.1.is_ending.load(Ordering::Acquire)).await;
    }

    fn deliver(&mut self, messages: Vec<ReceivedMessage>, held: Held) {
        self.0.deliver(&self.1, messages, held);
    }

    fn fail(&mut self, error: Error) {
        let Self(outbox, feed) = self;
        if needs_other_broker(&error) {
            outbox.output.fail(error.into());
        } else if !feed.is_ending.load(Ordering::Acquire) {
            let is_deleted = is_deletion(&error);
            let why = Fault::from(error);
            let why =
                if is_deleted { Fault { condition: "amqp:resource-deleted", ..why } } else { why };
            outbox.close_flow(feed.handle);
            outbox.detach(feed.handle, true, Some(&why));
        }
    }
}

enum Origin {
    Consumer(Consumer),
    Browser(Box<Browser>, Answers),
    None,
}

/// A link on which the broker sends, and the origin of its messages.
pub(crate) struct Outgoing {
    handle: u32,
    origin: Origin,
    tied: Option<Tied>,
    /// Whether a drain waits for its answer.
    pub(crate) drains: bool,
}

impl Outgoing {
    /// Opens the link that an `attach` asks for. Also returns the source that answers it.
    pub(crate) async fn open(
        client: &Client,
        outbox: &Arc<Outbox>,
        (name, handle): (&str, u32),
        attach: &read::Attach<'_>,
    ) -> Result<(Self, Vec<u8>)> {
        let is_presettled = attach.snd_settle_mode == Some(SETTLED);
        let Some(source) = Terminus::of(attach.source) else {
            let is_global = attach.desired_capabilities.has_symbol("global");
            let (tied, topic) = nodes::resume(client, name, is_global).await?;
            outbox.open_flow(handle, None, is_presettled);

            let resumed = write::Source {
                address: Some(&topic),
                durable: Some(UNSETTLED_STATE),
                expiry_policy: Some(Symbol("never")),
                capabilities: Some(Symbols(&["topic"])),
                ..Default::default()
            };
            let mut source = Vec::new();
            resumed.encode(&mut source);
            return Ok((
                Self { handle, origin: Origin::None, tied: Some(tied), drains: false },
                source,
            ));
        };

        let Node { queue, mut spec, tied, name, is_browsed } =
            nodes::of_source(client, name, &source).await?;
        let (gateway, answers) = (&client.common.gateway, &client.common.answers);
        let opened = if is_browsed {
            let browser = Browser::open(gateway, queue, &spec.selector, answers).await;
            browser
                .inspect(|_| outbox.open_flow(handle, None, is_presettled))
                .map(|browser| Origin::Browser(Box::new(browser), answers.clone()))
        } else {
            spec.credit = Credit { messages: 0, bytes: None };
            let subscription = queue.subscription.name.clone();
            let outlet = |ledger| {
                let feed = Arc::new(Feed {
                    handle,
                    ledger,
                    subscription,
                    credit: OnceLock::new(),
                    is_ending: AtomicBool::new(false),
                });
                outbox.open_flow(handle, Some(feed.clone()), is_presettled);
                Outlet(outbox.clone(), feed)
            };
            Consumer::open(gateway, queue, spec, answers, outlet).await.map(
                |(consumer, Outlet(_, feed))| {
                    feed.credit.get_or_init(|| consumer.credit_setter());
                    Origin::Consumer(consumer)
                },
            )
        };

        match opened {
            Ok(origin) => {
                Ok((Self { handle, origin, tied, drains: false }, source.answer(name.as_deref())))
            }
            Err(error) => {
                if let Some(tied) = tied {
                    let _ = tied.end(&client.common, false).await; // or else with the connection
                }
                Err(error.into())
            }
        }
    }

    /// Returns true for a browser, which needs [`Self::serve`] also when the window opens.
    pub(crate) fn browses(&self) -> bool {
        matches!(self.origin, Origin::Browser(..))
    }

    /// Uses new credit, and answers a drain once all that is ready has been sent.
    pub(crate) async fn serve(&mut self, outbox: &Outbox) -> Result {
        let (handle, drains) = (self.handle, self.drains);
        match &mut self.origin {
            Origin::Consumer(consumer) if drains => {
                if outbox.credit(handle) > 0 {
                    consumer.ledger().drain().await;
                }
                // a message that the leader sends meanwhile must still find credit
                if outbox.credit(handle) > 0 {
                    outbox.begin_drain(handle);
                    consumer.ledger().drain().await;
                }
            }
            Origin::Browser(browser, answers) => {
                while outbox.credit(handle) > 0
                    && !outbox.is_backed_up()
                    && let Some(record) = browser.next().await?
                {
                    outbox.output.room_for_deliveries(|| false).await;
                    let held = answers.try_take(weir_records::encoded_bytes_max(&record));
                    outbox.show(handle, &record, held);
                }
                browser.rest();
                if outbox.credit(handle) > 0 && outbox.is_backed_up() {
                    return Ok(());
                }
            }
            Origin::Consumer(_) | Origin::None => {}
        }
        if std::mem::take(&mut self.drains) {
            outbox.report_flow(handle, true);
        }
        Ok(())
    }

    /// Completes the settlements, and returns the other messages to their queue.
    pub(crate) async fn close(self, outbox: &Outbox, how: Leaving) -> Option<Tied> {
        outbox.close_flow(self.handle);
        if let Origin::Consumer(consumer) = self.origin {
            consumer.sync().await;
            // JMS settles what its application has seen before it closes a link.
            let how = if how == Leaving::Asked { Leaving::Released } else { how };
            let _ = consumer.close(how).await;
        }
        self.tied
    }
}
