//! Connection to a cluster: transports to its brokers, and the metadata that they return.

mod routes;
mod seeds;

use self::routes::RouteRequests;
use crate::cluster::{Cluster, is_old_copy, is_older, with_known_broker};
use crate::error::Error;
use crate::keyring::Keyring;
use crate::transport::{self, Scheme, Transport, diagnosis, response_of, wrong_port};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinError;
use weir_proto::{pages, v1};

/// Time after which the next broker is asked for metadata if the previous one has not answered.
const ASK_NEXT_AFTER: Duration = Duration::from_millis(20);
/// Time within which a broker must answer a request for metadata.
const ANSWER_WITHIN: Duration = Duration::from_millis(700);
/// Time for a probe, which must outlast an attempt to connect.
const PROBE_WITHIN: Duration = Duration::from_secs(3);
/// Explains a server that does not implement the Metadata service.
const NO_METADATA: &str = "a gRPC server without the service weir.v1.Metadata answers there, \
    such as the peer port of a broker (7421)";

struct Inner {
    seeds: Vec<String>,
    keyring: Arc<Keyring>,
    /// Scheme of addresses without a prefix, such as those that brokers return.
    scheme: Scheme,
    channels: Mutex<HashMap<String, Transport>>,
    /// Local seeds by the advertised address of their broker. They replace that address.
    local_seeds: Mutex<HashMap<String, String>>,
    cluster: Mutex<Arc<Cluster>>,
    /// Address that has answered the last request for metadata.
    answered_at: Mutex<Option<String>>,
    /// Start and result of the last refresh that several tasks shared.
    refreshed: tokio::sync::Mutex<Option<(Instant, Result<(), Error>)>>,
    routes: RouteRequests,
}

/// A connection to a cluster. Cheap to clone.
#[derive(Clone)]
pub struct Client(Arc<Inner>);

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Client")
    }
}

impl Client {
    pub(crate) fn open(servers: &str, keyring: Arc<Keyring>) -> Result<Self, Error> {
        let has_tls = keyring.sources.ca.is_some() || keyring.sources.certificate.is_some();
        let default = if has_tls { Scheme::Https } else { Scheme::Http };
        let seeds = Scheme::parse_list(servers)?;
        let mut first = None;
        for seed in &seeds {
            let (scheme, _) = default.resolve(seed)?;
            first = first.or((!scheme.is_local()).then_some(scheme));
        }
        Ok(Self(Arc::new(Inner {
            seeds,
            keyring,
            scheme: first.unwrap_or(default),
            channels: Mutex::default(),
            local_seeds: Mutex::default(),
            cluster: Mutex::default(),
            answered_at: Mutex::default(),
            refreshed: Default::default(),
            routes: RouteRequests::default(),
        })))
    }

    /// Returns the transport to a seed or to an address from the metadata. It connects when it is
    /// first used, and all users of an address share it. If a broker cannot be reached, the calls
    /// of the services Publisher, Subscriber and Log go through another one.
    pub fn channel(&self, address: &str) -> Result<Transport, Error> {
        let direct = self.direct(address)?;
        match direct.has_failed().then(|| self.detour_to(address)).flatten() {
            Some((broker, via)) => Ok(direct.with_detour(broker, via)),
            None => Ok(direct),
        }
    }

    /// As [`Self::channel`], within a call that is retried.
    pub(crate) fn call_channel(&self, address: &str) -> Result<Transport, tonic::Status> {
        self.channel(address).map_err(|error| tonic::Status::internal(error.to_string()))
    }

    /// Returns the id of the broker with an address, and a transport that works.
    fn detour_to(&self, address: &str) -> Option<(u64, Transport)> {
        let broker = self.cluster().broker_at(address)?;
        let via = self.0.answered_at.lock().clone()?;
        Some((broker, self.direct(&via).ok().filter(|via| !via.has_failed())?))
    }

    /// Returns the address for a call that any broker can answer: the one that the sender of the
    /// metadata advertises. While that cannot be reached, it is the address that has answered.
    pub(crate) fn any_address(&self) -> Option<String> {
        let advertised = self.cluster().answered_by()?;
        let has_failed = self.direct(&advertised).is_ok_and(|direct| direct.has_failed());
        let answered = has_failed.then(|| self.0.answered_at.lock().clone()).flatten();
        Some(answered.unwrap_or(advertised))
    }

    /// Tries an address that has not just answered, so that [`Self::any_address`] avoids it if it
    /// cannot be reached.
    pub(crate) async fn probe(&self, address: &str) -> Result<(), Error> {
        let has_answered = self.0.answered_at.lock().as_deref() == Some(address);
        if !has_answered {
            let mut broker = v1::metadata_client::MetadataClient::new(self.direct(address)?);
            let _ = response_of(broker.get(v1::GetMetadataRequest::default()), PROBE_WITHIN).await;
        }
        Ok(())
    }

    fn direct(&self, address: &str) -> Result<Transport, Error> {
        let local = self.0.local_seeds.lock().get(address).cloned();
        // A broker that ended in this process may have been started elsewhere.
        let is_there = |seed: &&str| match Scheme::split(seed) {
            (Scheme::Inproc, name) => weir_proto::inproc::find(name).is_some(),
            _ => true,
        };
        let address = local.as_deref().filter(is_there).unwrap_or(address);
        let mut channels = self.0.channels.lock();
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let (scheme, rest) = self.0.scheme.resolve(address)?;
        let channel = transport::open(scheme, rest, &self.0.keyring)?;
        // Another broker may be registered under the name of one in this process later.
        if scheme != Scheme::Inproc {
            channels.insert(address.to_owned(), channel.clone());
        }
        Ok(channel)
    }

    /// Records the address at which a broker has answered. If it is that of another broker, a
    /// resolver was out of date, and the next call connects anew.
    fn note_response(&self, address: &str, cluster: &Cluster) {
        self.prefer(address, cluster);

        let is_other = cluster.answered_by().is_some_and(|own| own != address);
        if is_other && cluster.broker_at(address).is_some() {
            self.0.channels.lock().remove(address);
        }
        *self.0.answered_at.lock() = Some(address.into());
    }

    /// Prefers a local seed to the address that its broker advertises.
    fn prefer(&self, seed: &str, cluster: &Cluster) {
        let Some(advertised) = cluster.answered_by().filter(|_| Scheme::split(seed).0.is_local())
        else {
            return;
        };
        let mut local = self.0.local_seeds.lock();
        local.retain(|_, by| by != seed);
        local.insert(advertised, seed.to_owned());
    }

    /// Returns to the advertised address after a local seed failed: its broker may still be
    /// reachable there.
    fn give_up(&self, seed: &str) {
        let mut local = self.0.local_seeds.lock();
        local.retain(|_, by| by != seed);
    }

    /// Returns a new name for a consumer: the name of this client, with a random suffix.
    pub fn consumer_name(&self) -> String {
        transport::name::of_consumer(self.0.keyring.sources.client_name.as_deref())
    }

    pub(crate) fn zone(&self) -> Option<&str> {
        self.0.keyring.sources.zone.as_deref().filter(|zone| !zone.is_empty())
    }

    /// Returns the latest metadata without a request.
    pub fn cluster(&self) -> Arc<Cluster> {
        self.0.cluster.lock().clone()
    }

    /// Returns `namespace/name`, as [`Cluster::full_name`] does with the latest metadata.
    pub fn full_name(&self, name: &str) -> String {
        self.cluster().full_name(name)
    }

    /// Addresses of all known brokers and seeds, starting at a random one.
    fn addresses(&self, known: &Cluster) -> Vec<String> {
        let brokers = known
            .metadata
            .brokers
            .iter()
            .map(|b| b.client_address.clone())
            .filter(|a| !a.is_empty());
        let mut addresses: Vec<String> = brokers.chain(self.0.seeds.iter().cloned()).collect();
        let random = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .map_or(0, |d| d.subsec_micros() as usize);
        let count = addresses.len().max(1);
        addresses.rotate_left(random % count);
        addresses
    }

    /// Requests the metadata from the brokers, one shortly after the other, and uses the first
    /// valid answer. A broker that is not available therefore causes no delay, except that the first
    /// request waits up to 0.7 s for seeds that no broker advertises, and refuses those of other clusters.
    pub async fn refresh(&self) -> Result<Arc<Cluster>, Error> {
        let (address, metadata) = self.first_answer(&v1::GetMetadataRequest::default()).await?;
        let cluster = Arc::new(Cluster { metadata });

        self.note_response(&address, &cluster);
        *self.0.cluster.lock() = cluster.clone();
        Ok(cluster)
    }

    /// Returns the first valid answer to a request, and the address that has given it.
    fn first_answer<'a>(
        &'a self,
        request: &'a v1::GetMetadataRequest,
    ) -> BoxFuture<'a, Result<(String, v1::GetMetadataResponse), Error>> {
        Box::pin(async move {
            let known = self.cluster();
            let mut asked = futures::stream::FuturesUnordered::new();
            let mut next_delay = Duration::ZERO;
            for address in self.addresses(&known) {
                // An address without a transport does not affect the others.
                let Ok(channel) = self.channel(&address) else { continue };
                let client = v1::metadata_client::MetadataClient::new(channel);

                // A broker that could not be reached is asked, but nobody waits for it.
                let delay = next_delay;
                if !self.direct(&address).is_ok_and(|direct| direct.has_failed()) {
                    next_delay += ASK_NEXT_AFTER;
                }
                asked.push(async move {
                    tokio::time::sleep(delay).await;
                    let page = |request| {
                        let mut client = client.clone();
                        async move { response_of(client.get(request), ANSWER_WITHIN).await }
                    };
                    (address, pages::metadata(request.clone(), page).await)
                });
            }
            let mut last = "no broker is reachable".to_owned();
            let (mut wrong, mut old_copy) = (None, None);
            while let Some((address, answer)) = asked.next().await {
                match answer.map(|answer| with_known_broker(answer, &address)) {
                    // A broker that has just joined or restarted may have older metadata.
                    Ok(answer) if answer.brokers.is_empty() => {
                        last = format!("{address}: the broker is still joining")
                    }
                    Ok(answer) if is_older(&answer, &known.metadata) => {
                        last = format!("{address}: the metadata of the broker is outdated")
                    }
                    // A seed may lead to a successor, such as a promoted standby.
                    Ok(answer)
                        if known.is_known()
                            && answer.cluster_id != known.metadata.cluster_id
                            && !self.0.seeds.contains(&address) =>
                    {
                        last = format!("{address}: the broker belongs to another cluster")
                    }
                    Ok(answer) => match self.check_seeds(&address, &answer, &known).await {
                        // It is of use only if nobody else answers.
                        Ok(()) if is_old_copy(&answer) => old_copy = Some((address, answer)),
                        Ok(()) => return Ok((address, answer)),
                        Err(error) if known.is_known() => last = error.to_string(),
                        Err(error) => return Err(error),
                    },
                    Err(status) => {
                        self.give_up(&address);
                        last = format!("{address}: {}", status.message());
                        if wrong.is_none() {
                            wrong = self.diagnose(address, status).await;
                        }
                    }
                }
            }
            old_copy.ok_or(wrong.unwrap_or(Error::Deadline { after: ANSWER_WITHIN, last }))
        })
    }

    /// Returns the error for a failed request for metadata that a repetition would not repair.
    async fn diagnose(&self, address: String, status: tonic::Status) -> Option<Error> {
        if !self.cluster().is_known() {
            if status.code() == tonic::Code::Unimplemented {
                return Some(Error::WrongPort { address, what: NO_METADATA });
            }
            let (scheme, address) = self.0.scheme.resolve(&address).ok()?;
            if let Some(message) = diagnosis::of_first_call(scheme, address, &status).await {
                return Some(Error::Setup(message));
            }
        }
        Some(Error::from(status)).filter(Error::is_denied)
    }

    /// Replaces a timeout of the first connection by [`Error::WrongPort`] if another protocol
    /// answers at one of the seeds.
    async fn explain(&self, error: Error) -> Error {
        let is_late = matches!(error, Error::Deadline { .. }) && !self.cluster().is_known();
        let is_plain = |seed: &&String| is_late && Scheme::split(seed).0 == Scheme::Http;
        let asked = self.0.seeds.iter().filter(is_plain).map(async |seed| {
            let address = Scheme::split(seed).1;
            let what = wrong_port::identify(address, ANSWER_WITHIN).await?;
            Some(Error::WrongPort { address: address.to_owned(), what })
        });
        let found = futures::future::join_all(asked).await.into_iter().flatten().next();
        found.unwrap_or(error)
    }

    /// Refreshes the metadata, unless a refresh has started at most `age` before this call, and
    /// returns the result of either. Partitions that wait for their leaders thus share one request;
    /// one for each would load the brokers while they elect.
    pub(crate) async fn refresh_once(&self, age: Duration) -> Result<(), Error> {
        let client = self.clone();
        let called = Instant::now();
        // A separate task completes the request even if the caller is cancelled.
        let refresh = tokio::spawn(async move {
            let mut refreshed = client.0.refreshed.lock().await;
            match &*refreshed {
                Some((at, result)) if called.saturating_duration_since(*at) <= age => {
                    result.clone()
                }
                _ => {
                    let started = Instant::now();
                    let result = client.refresh().await.map(drop);
                    *refreshed = Some((started, result.clone()));
                    result
                }
            }
        });
        let interrupted =
            |why: JoinError| Error::Deadline { after: called.elapsed(), last: why.to_string() };
        refresh.await.map_err(interrupted)?
    }

    /// Waits until a broker answers, for at most `within`. It fails at once if the setup is
    /// wrong or the credential is refused.
    pub async fn connect(&self, within: Duration) -> Result<Arc<Cluster>, Error> {
        let started = tokio::time::Instant::now();
        loop {
            let has_only_seeds = !self.cluster().is_known();
            match self.refresh().await {
                // The brokers that it names are asked next.
                Ok(cluster) if has_only_seeds && is_old_copy(&cluster.metadata) => {}
                Ok(cluster) => return Ok(cluster),
                Err(error @ (Error::Setup(_) | Error::Refused { .. })) => return Err(error),
                Err(error) if started.elapsed() >= within => {
                    return Err(self.explain(error).await);
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    }

    /// Refreshes until a broker answers with metadata of this `version` or a later one, and returns
    /// it. An administrative call returns the version that contains its change; other brokers than
    /// the metadata leader receive it a moment later.
    ///
    /// # Errors
    /// [`Error::Deadline`] if all answers were older, or the last error if no broker answered in
    /// time.
    pub async fn refresh_to(&self, version: u64, within: Duration) -> Result<Arc<Cluster>, Error> {
        let started = tokio::time::Instant::now();
        loop {
            let cluster = self.connect(within.saturating_sub(started.elapsed())).await?;
            if cluster.metadata.version >= version {
                return Ok(cluster);
            }
            if started.elapsed() >= within {
                let last = format!(
                    "brokers have version {} of the metadata, not {version} yet",
                    cluster.metadata.version
                );
                return Err(Error::Deadline { after: within, last });
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}
