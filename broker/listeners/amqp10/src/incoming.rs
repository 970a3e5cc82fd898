//! A link on which the client sends: messages, or the requests of a transaction.

use crate::client::Client;
use crate::codec::{Binary, Described, Encode, Item, List, Symbols, codes, read, write};
use crate::errors::{Fault, INVALID_FIELD, NOT_FOUND, NOT_IMPLEMENTED, Result, mandatory};
use crate::message::{Message, read_message};
use crate::nodes::{Tied, create_queue};
use crate::outbox::Outbox;
use crate::terminus::{Terminus, address};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Instant;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::queues::{GENERATED_PREFIX, generated_name};
use weir_gateway::message::{SENDER, inbox_of};
use weir_queues::{Address, Body, Confirmations, Copies, Report, activemq};
use weir_records::Record;

/// The credit of a link. It is renewed when half of it is used.
const CREDIT: u32 = 1_000;
const ACCEPTED: Described<List<'_>> = Described(codes::ACCEPTED, List(&[]));

/// Settles the deliveries of the client from one id to another.
fn dispose(outbox: &Outbox, (first, last): (u32, u32), state: &dyn Encode) {
    outbox.send(&write::Disposition {
        is_receiver: Some(true),
        first: Some(first),
        last: Some(last),
        settled: Some(true),
        state: Some(state),
        ..Default::default()
    });
}

fn reject(outbox: &Outbox, id: u32, why: &Fault) {
    dispose(outbox, (id, id), &write::Rejected { error: Some(why) });
}

/// Tells the client the outcomes of its messages. Those that it has settled itself have no id.
struct Outcomes {
    outbox: Arc<Outbox>,
    /// The first and the last of some consecutive deliveries that are stored.
    stored: Option<(u32, u32)>,
}

impl Report<Option<u32>> for Outcomes {
    fn report(&mut self, id: Option<u32>, outcome: Result<(), Error>) {
        match (id, outcome, &mut self.stored) {
            (Some(id), Ok(()), Some((_, last))) if id == last.wrapping_add(1) => *last = id,
            (Some(id), Ok(()), _) => {
                self.flush();
                self.stored = Some((id, id));
            }
            (Some(id), Err(error), _) => reject(&self.outbox, id, &error.into()),
            // the declaration of a full queue asks for that
            (None, Ok(()) | Err(Error { kind: ErrorKind::BacklogFull, .. }), _) => {}
            (None, Err(error), _) => {
                let text = format!("a settled message may be lost: {}", error.message);
                self.outbox.output.fail(Fault { text, ..error.into() });
            }
        }
    }

    fn flush(&mut self) {
        if let Some(ids) = self.stored.take() {
            dispose(&self.outbox, ids, &ACCEPTED);
        }
    }
}

enum Target {
    /// With its address as the client has written it.
    Node(Address, String),
    /// Each message has its own address.
    Relay,
    Coordinator,
}

/// What the transfers of one message have said.
#[derive(Default)]
struct Delivery {
    id: u32,
    is_settled: bool,
    transaction: Option<Vec<u8>>,
}

/// A message whose last transfer has not arrived yet.
struct PartialTransfer {
    delivery: Delivery,
    body: Body,
    /// Counts the message in [`Client::incomplete`].
    _counted: Arc<()>,
}

/// A link on which the client sends, with its target and its credit.
pub(crate) struct Incoming {
    handle: u32,
    target: Target,
    delivery_count: u32,
    credit: u32,
    partial: Option<Box<PartialTransfer>>,
    pub(crate) tied: Option<Tied>,
}

/// The id of the transaction that a transfer names.
pub(crate) fn transaction_of(transfer: &read::Transfer<'_>) -> Result<Option<Vec<u8>>> {
    let Some((codes::TRANSACTIONAL, state)) = transfer.state.composite() else { return Ok(None) };
    // longer ids are unknown, too
    let id = mandatory(read::TransactionalState::from(&state).txn_id, "txn-id")?;
    Ok(Some(id[..id.len().min(32)].to_vec()))
}

fn missing(name: &str) -> Fault {
    Fault::new(NOT_FOUND, format!("queue {name} does not exist"))
}

impl Incoming {
    /// Opens the link that an `attach` asks for. Also returns the target that answers it.
    pub(crate) async fn open(
        client: &mut Client,
        handle: u32,
        attach: &read::Attach<'_>,
    ) -> Result<(Self, Vec<u8>)> {
        let asked = Terminus::of(attach.target)
            .ok_or_else(|| Fault::new(INVALID_FIELD, "the link has no target"))?;
        let (mut tied, mut answer) = (None, Vec::new());
        let target = if asked.is_coordinator() {
            let offered = Symbols(&[
                "amqp:local-transactions",
                "amqp:multi-txns-per-ssn",
                "amqp:multi-ssns-per-txn",
            ]);
            write::Coordinator { capabilities: Some(offered) }.encode(&mut answer);
            Target::Coordinator
        } else if asked.is_dynamic() {
            // a temporary topic is a key that nobody can guess
            let name = if asked.is_topic() {
                generated_name()
            } else {
                client.common.declare_temporary().await?
            };
            answer = asked.answer(Some(&name));
            tied = (!asked.is_topic()).then(|| Tied::Temporary(name.clone()));
            Target::Node(address(&name, asked.is_topic())?, name)
        } else if let Some(text) = asked.name().filter(|text| !text.is_empty()) {
            let to = address(text, asked.is_topic())?;
            prepare(client, text, &to).await?;
            match &to {
                Address::Queue { name, .. } if inbox_of(name).is_some() => {}
                Address::Queue { name, .. }
                    if client
                        .common
                        .destination(&to, &Record::default())
                        .await?
                        .route()
                        .targets
                        .is_empty() =>
                {
                    return Err(missing(name));
                }
                _ => drop(client.common.destination(&to, &Record::default()).await?),
            }
            answer = asked.answer(None);
            Target::Node(to, text.to_owned())
        } else {
            answer = asked.answer(None);
            Target::Relay
        };

        let delivery_count = attach.initial_delivery_count.unwrap_or(0);
        Ok((Self { handle, target, delivery_count, credit: 0, partial: None, tied }, answer))
    }

    pub(crate) fn holds_memory_since(&self) -> Option<Instant> {
        self.partial.as_ref()?.body.holds_memory_since()
    }

    /// The transaction of the message that is incomplete.
    pub(crate) fn transaction(&self) -> Option<Vec<u8>> {
        self.partial.as_ref()?.delivery.transaction.clone()
    }

    /// Renews the credit of the client.
    pub(crate) fn grant(&mut self, outbox: &Outbox) {
        self.credit = CREDIT;
        outbox.send_flow(write::Flow {
            handle: Some(self.handle),
            delivery_count: Some(self.delivery_count),
            link_credit: Some(CREDIT),
            ..Default::default()
        });
    }

    /// Takes a transfer of a message that belongs to `transaction`. An error ends the link.
    pub(crate) async fn transfer(
        &mut self,
        client: &mut Client,
        (outbox, pending): (&Arc<Outbox>, &mut Confirmations<Option<u32>>),
        transfer: &read::Transfer<'_>,
        payload: &[u8],
        transaction: Option<&[u8]>,
    ) -> Result {
        let mut partial = self.partial.take();
        let mut first = Delivery::default();
        if partial.is_none() {
            first.id = mandatory(transfer.delivery_id, "delivery-id")?;
            if transfer.message_format.is_some_and(|format| format != 0) || transfer.resume {
                return Err(Fault::new(
                    NOT_IMPLEMENTED,
                    "other message formats and resumed deliveries are not offered",
                ));
            }
            self.delivery_count = self.delivery_count.wrapping_add(1);
            self.credit = self.credit.saturating_sub(1);
            if self.credit <= CREDIT / 2 {
                self.grant(outbox);
            }
        }
        if transfer.aborted {
            return Ok(());
        }

        let delivery = partial.as_mut().map_or(&mut first, |partial| &mut partial.delivery);
        delivery.is_settled |= transfer.settled;
        delivery.transaction = transaction.map(<[u8]>::to_vec);
        if partial.is_none() && !transfer.more {
            return self.complete(client, (outbox, pending), &first, payload).await;
        }

        let mut partial = partial.unwrap_or_else(|| {
            Box::new(PartialTransfer {
                delivery: first,
                body: Body::default(),
                _counted: client.incomplete.clone(),
            })
        });
        partial.body.extend(payload, client.common.broker(), &client.common.session).await?;
        if transfer.more {
            self.partial = Some(partial);
            return Ok(());
        }
        Box::pin(self.complete(client, (outbox, pending), &partial.delivery, partial.body.bytes()))
            .await
    }

    async fn complete(
        &self,
        client: &mut Client,
        (outbox, pending): (&Arc<Outbox>, &mut Confirmations<Option<u32>>),
        &Delivery { id, is_settled, ref transaction }: &Delivery,
        bytes: &[u8],
    ) -> Result {
        let outcome = match &self.target {
            Target::Coordinator => {
                pending.sync().await;
                Box::pin(self.coordinate(client, outbox, id, bytes)).await
            }
            _ => match (self.publish(client, transaction.as_deref(), bytes).await, transaction) {
                (Ok(copies), None) => {
                    let outcomes = || Outcomes { outbox: outbox.clone(), stored: None };
                    pending
                        .add(
                            &client.common.gateway,
                            ((!is_settled).then_some(id), copies),
                            outcomes,
                        )
                        .await;
                    Ok(())
                }
                (Ok(_), Some(_)) if is_settled => Ok(()),
                (Ok(_), Some(txn_id)) => {
                    let state = write::TransactionalState {
                        txn_id: Some(Binary(txn_id)),
                        outcome: Some(&ACCEPTED),
                    };
                    dispose(outbox, (id, id), &state);
                    Ok(())
                }
                (Err(why), _) => {
                    client.transactions.doom(transaction.as_deref(), &why);
                    Err(why)
                }
            },
        };

        let Err(why) = outcome else { return Ok(()) };
        client.common.broker().metrics().rejected.with_label_values(&[why.reason]).inc();
        if is_settled {
            return Err(why);
        }
        reject(outbox, id, &why);
        Ok(())
    }

    async fn publish(
        &self,
        client: &mut Client,
        transaction: Option<&[u8]>,
        bytes: &[u8],
    ) -> Result<Copies> {
        let Message { mut record, to, is_to_topic, at_ms, unoffered } =
            read_message(bytes, &client.user)?;
        if let Some(name) = unoffered {
            return Err(Fault::new(
                NOT_IMPLEMENTED,
                format!("{name} is not offered; {}", activemq::FOR_REPETITIONS),
            ));
        }
        activemq::check_properties(&record).map_err(|why| Fault::new(NOT_IMPLEMENTED, why))?;

        let own = to.unwrap_or_default();
        let (to, text) = match &self.target {
            Target::Node(to, text) => (Cow::Borrowed(to), text.as_str()),
            _ => (Cow::Owned(address(own, is_to_topic)?), own),
        };
        prepare(client, text, &to).await?;
        if let Address::Exchange { .. } = *to {
            record.set_header(SENDER, client.container.clone());
        }
        let open = transaction.map(|id| client.transactions.get(id)).transpose()?;
        let staged = open.map(|open| &mut open.staged);
        let copies = client.common.send(&to, record, at_ms, staged, &*client.output).await?;
        match (copies, &*to) {
            // a requester that has left must not roll back the work of its responder
            (None, Address::Queue { name, .. })
                if transaction.is_some() && name.starts_with(GENERATED_PREFIX) =>
            {
                Ok(Copies::default())
            }
            (None, Address::Queue { name, .. }) => Err(missing(name)),
            (copies, _) => Ok(copies.unwrap_or_default()),
        }
    }

    /// Handles `declare` or `discharge`, and answers it unless it fails.
    async fn coordinate(
        &self,
        client: &mut Client,
        outbox: &Outbox,
        id: u32,
        mut bytes: &[u8],
    ) -> Result {
        let request = loop {
            let section;
            (section, bytes) = Item::decode(bytes)?;
            if let Some((codes::VALUE, request)) = section.described() {
                break request.composite();
            }
        };

        match request {
            Some((codes::DECLARE, fields)) if read::Declare::from(&fields).global_id.is_null() => {
                let declared = client.transactions.declare((outbox.channel, self.handle))?;
                dispose(outbox, (id, id), &write::Declared { txn_id: Some(Binary(&declared)) });
            }
            Some((codes::DISCHARGE, fields)) => {
                let discharge = read::Discharge::from(&fields);
                let txn_id = mandatory(discharge.txn_id, "txn-id")?;
                client.transactions.discharge(&mut client.common, txn_id, discharge.fail).await?;
                dispose(outbox, (id, id), &ACCEPTED);
            }
            _ => return Err(Fault::new(NOT_IMPLEMENTED, "only local transactions are offered")),
        }
        Ok(())
    }
}

/// Creates a queue at its first use.
async fn prepare(client: &mut Client, text: &str, to: &Address) -> Result {
    match client.common.missing_queue(to).await? {
        Some(name) => Box::pin(create_queue(&client.common, text, name)).await,
        None => Ok(()),
    }
}
