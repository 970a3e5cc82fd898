//! The clients of this broker. A client is attached while it has a telemetry stream. The broker
//! then knows its filters, and renews the leases that it has received as a push consumer. Losing
//! this state only lets leases expire.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use weir_engine::error::{Error, ErrorKind, Retry};
use weir_engine::memory::Reservation;
use weir_gateway::{AckId, Gateway, Settlement};
use weir_security::Session;

/// Limit of the filters that are remembered for a client.
pub(crate) const FILTERS_MAX: usize = 256;
/// Limit of the renewed leases of a client. Clients hold 1,024 by default.
const CLIENT_LEASES_MAX: usize = 8_192;
/// Age at which a lease is no longer renewed, because its handler is probably stuck.
const AGE_MAX: Duration = Duration::from_mins(30);
/// Refusal at a limit of leases.
const FULL: &str = "push consumers hold too many messages; acknowledge some and retry";
/// Interval of checking the leases of a client.
const CHECK: Duration = Duration::from_millis(200);

/// Identity of a client. Equal ids of different principals are different clients.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct ClientKey {
    pub(crate) principal: Arc<str>,
    /// Hash of the id that the client has chosen.
    pub(crate) id: u64,
}

struct RenewedLease {
    subscription: Arc<str>,
    duration: Duration,
    begun: Instant,
    renewed: Instant,
    is_being_renewed: bool,
    /// shared by the leases of one answer
    _places: Arc<Reservation>,
}

#[derive(Default)]
struct Client {
    /// sessions of its telemetry streams
    streams: Vec<Arc<Session>>,
    wants_fifo: bool,
    /// hashes of selectors, by the hash of their subscription's name
    filters: HashMap<u64, u64>,
    leases: HashMap<AckId, RenewedLease>,
    has_task: bool,
}

/// Settlements by the name of their subscription, the id of their topic, and their partition.
type Settlements = HashMap<(Arc<str>, u64, u32), Vec<(AckId, Settlement)>>;

/// The table of clients. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Clients {
    table: Arc<Mutex<HashMap<ClientKey, Client>>>,
}

/// Keeps a client attached until it is dropped.
pub(crate) struct Attachment(Clients, ClientKey, Arc<Session>);

impl Drop for Attachment {
    fn drop(&mut self) {
        let Self(clients, key, session) = self;
        clients.with(key, |client| client.streams.retain(|other| !Arc::ptr_eq(other, session)));
    }
}

/// A reservation for the leases of one response.
pub(crate) struct Renewal(Clients, ClientKey, Reservation);

impl Renewal {
    /// Renews leases that have just begun, until they are settled.
    pub(crate) fn renew(self, by: Gateway, subscription: &str, ids: &[AckId], duration: Duration) {
        let Self(clients, key, places) = self;
        let places = Arc::new(places);
        let subscription = Arc::<str>::from(subscription);
        let begun = Instant::now();
        let had_task = clients.with(&key, |client| {
            for id in ids {
                let lease = RenewedLease {
                    subscription: subscription.clone(),
                    duration,
                    begun,
                    renewed: begun,
                    is_being_renewed: false,
                    _places: places.clone(),
                };
                client.leases.insert(*id, lease);
            }
            std::mem::replace(&mut client.has_task, true)
        });
        if !had_task {
            tokio::spawn(clients.keep_renewing(by, key));
        }
    }
}

impl Client {
    /// Forgets expired leases, and returns the extensions of those of which a third has passed.
    /// Returns `None`, which ends the task, if no lease is left.
    fn due(&mut self, now: Instant) -> Option<Settlements> {
        self.leases.retain(|_, l| now - l.renewed < l.duration && now - l.begun < AGE_MAX);
        self.leases.shrink_to(2 * self.leases.len());
        let mut due = Settlements::new();
        let is_due = |l: &RenewedLease| !l.is_being_renewed && now - l.renewed > l.duration / 3;
        let is_attached = !self.streams.is_empty();
        for (id, lease) in self.leases.iter_mut().filter(|(_, l)| is_attached && is_due(l)) {
            lease.is_being_renewed = true;
            let extension = Settlement::Extend { deadline_ms: lease.duration.as_millis() as u64 };
            due.entry((lease.subscription.clone(), id.topic_id, id.partition))
                .or_default()
                .push((*id, extension));
        }
        self.has_task = !self.leases.is_empty();
        self.has_task.then_some(due)
    }

    /// There is no outcome if the whole call has failed.
    fn on_renewal(&mut self, id: AckId, outcome: Option<Result<(), Error>>, at: Instant) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        lease.is_being_renewed = false;
        match outcome {
            Some(Ok(())) => lease.renewed = at,
            Some(Err(error)) if error.kind.retry() == Retry::Never => drop(self.leases.remove(&id)),
            _ => {}
        }
    }
}

impl Clients {
    /// Uses the state of a client. It is kept only while the client has a stream or leases.
    fn with<T>(&self, key: &ClientKey, change: impl FnOnce(&mut Client) -> T) -> T {
        let mut table = self.table.lock();
        let client = table.entry(key.clone()).or_default();
        let result = change(client);
        if client.streams.is_empty() {
            client.filters = HashMap::new();
            if !client.has_task {
                table.remove(key);
            }
        }
        result
    }

    pub(crate) fn attach(&self, key: ClientKey, session: &Session) -> Attachment {
        let session = Arc::new(session.clone());
        self.with(&key, |client| client.streams.push(session.clone()));
        Attachment(self.clone(), key, session)
    }

    /// Replaces what a client has declared in its settings.
    pub(crate) fn declare(&self, key: &ClientKey, wants_fifo: bool, filters: HashMap<u64, u64>) {
        self.with(key, |client| {
            client.wants_fifo = wants_fifo;
            client.filters = filters;
        });
    }

    pub(crate) fn wants_fifo(&self, key: &ClientKey) -> bool {
        self.with(key, |client| client.wants_fifo)
    }

    pub(crate) fn note_filter(&self, key: &ClientKey, subscription: u64, selector: u64) {
        self.with(key, |Client { filters, .. }| {
            if filters.len() < FILTERS_MAX || filters.contains_key(&subscription) {
                filters.insert(subscription, selector);
            }
        });
    }

    pub(crate) fn is_filter_in_use(&self, subscription: u64, selector: u64) -> bool {
        self.table
            .lock()
            .values()
            .any(|client| client.filters.get(&subscription) == Some(&selector))
    }

    /// Reserves places for leases. Fails with `Overloaded` at the limit of the client.
    pub(crate) fn reserve(&self, key: ClientKey, places: Reservation) -> Result<Renewal, Error> {
        if self.with(&key, |client| client.leases.len() + places.amount() > CLIENT_LEASES_MAX) {
            return Err(Error::new(ErrorKind::Overloaded, FULL));
        }
        Ok(Renewal(self.clone(), key, places))
    }

    /// Stops renewing a lease.
    pub(crate) fn forget(&self, key: &ClientKey, id: &AckId) {
        self.with(key, |client| client.leases.remove(id));
    }

    /// Forgets the filters and leases of a client that stops. Returns the releases of the leases.
    pub(crate) fn terminate(&self, key: &ClientKey) -> Settlements {
        self.declare(key, false, HashMap::new());
        let mut releases = Settlements::new();
        for (id, lease) in self.with(key, |client| std::mem::take(&mut client.leases)) {
            releases
                .entry((lease.subscription, id.topic_id, id.partition))
                .or_default()
                .push((id, Settlement::Release));
        }
        releases
    }

    async fn keep_renewing(self, gateway: Gateway, key: ClientKey) {
        loop {
            tokio::time::sleep(CHECK).await;
            let now = Instant::now();
            let (due, session) = self.with(&key, |c| (c.due(now), c.streams.last().cloned()));
            let Some(due) = due else { return };
            let Some(session) = session else { continue };
            // a partition without a leader must not delay the others
            for ((subscription, ..), items) in due {
                let this = self.clone();
                let gateway = gateway.clone();
                let session = session.clone();
                let key = key.clone();
                tokio::spawn(async move {
                    // After a failure, the leases are due again until they have expired.
                    let outcomes = gateway.settle(&session, &subscription, &items).await;
                    let mut outcomes = outcomes.unwrap_or_default().into_iter();
                    this.with(&key, |client| {
                        items
                            .iter()
                            .for_each(|(id, _)| client.on_renewal(*id, outcomes.next(), now));
                    });
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_engine::memory::{CallerKey, budget::Budget};

    #[test]
    fn the_clients_of_one_principal_leave_places_for_the_leases_of_another() {
        let clients = Clients::default();
        let pool = &Budget::default().renewed_leases;
        let reserve = |name: &str, id| {
            let places =
                pool.take_for(CallerKey::Principal(name.into()), CLIENT_LEASES_MAX).ok()?;
            clients.reserve(ClientKey { principal: name.into(), id }, places).ok()
        };
        let held: Vec<_> = (0..99).filter_map(|id| reserve("a", id)).collect();
        assert!(held.len() < 99 && reserve("b", 0).is_some());
    }
}
