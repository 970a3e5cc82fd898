//! A bucket in memory, which is slow, fails, and carries out requests that it has reported as failed.

use super::tasks::Link;
use crate::World;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use weir_archive::Objects;
use weir_archive::format::{POINTS, SEGMENTS};

/// Longest time of a request or a response without faults, ms.
const TRANSIT_MS_MAX: u64 = 20;
/// The same for a slow one.
const SLOW_MS_MAX: u64 = 1_000;
/// Longest time after which a request that has failed still takes effect, ms. It exceeds a history.
const LATE_MS_MAX: u64 = 8_000;

#[derive(Default)]
struct Contents {
    objects: BTreeMap<String, Bytes>,
    /// Objects that the brokers no longer find. The checks still read them.
    lost: BTreeSet<String>,
    /// Damaged objects, which may be deleted although they are needed.
    truncated: BTreeSet<String>,
    denies_standbys: bool,
    /// Segments are in an offline storage class.
    refuses_segments: bool,
    hides_points: bool,
}

/// The objects. Clones share them.
#[derive(Clone, Default)]
pub struct Bucket(Arc<Mutex<Contents>>);

impl Bucket {
    /// The keys and sizes of the objects below a folder, except lost ones.
    pub fn list(&self, folder: &str) -> Vec<(String, u64)> {
        let Contents { objects, lost, .. } = &*self.0.lock();
        let below = objects.range(folder.to_owned()..).take_while(|(k, _)| k.starts_with(folder));
        let found = below.filter(|(key, _)| !lost.contains(*key));
        found.map(|(key, object)| (key.clone(), object.len() as u64)).collect()
    }

    /// The size of all objects, except lost ones.
    pub fn bytes(&self) -> u64 {
        self.list("").iter().map(|(_, bytes)| bytes).sum()
    }

    /// Returns a bucket with the same objects.
    pub fn copy(&self) -> Self {
        let copy = Self::default();
        copy.add_missing(self);
        copy
    }

    /// Adds the objects of another bucket whose keys are free.
    pub fn add_missing(&self, other: &Self) {
        let objects = &mut self.0.lock().objects;
        for (key, object) in &other.0.lock().objects {
            objects.entry(key.clone()).or_insert_with(|| object.clone());
        }
    }

    /// Lets the key expire with which standbys read this bucket as their source.
    pub fn deny_standbys(&self) {
        self.0.lock().denies_standbys = true;
    }

    /// Denies that a point exists, as an early copy behind a leader's URL would. The controller, which
    /// reads points whole, still finds them.
    pub fn set_points_hidden(&self, are_hidden: bool) {
        self.0.lock().hides_points = are_hidden;
    }

    /// Moves all segments, also later ones, to an offline storage class, or back.
    pub fn set_segments_offline(&self, are_offline: bool) {
        self.0.lock().refuses_segments = are_offline;
    }

    /// Hides an object from the brokers.
    pub fn lose(&self, key: &str) {
        self.0.lock().lost.insert(key.to_owned());
    }

    /// Removes an object, so that it can be created again.
    pub fn remove(&self, key: &str) {
        self.0.lock().objects.remove(key);
    }

    /// Cuts off the last byte of an object.
    pub fn truncate(&self, key: &str) {
        let mut contents = self.0.lock();
        let object = contents.objects.get_mut(key).expect("it exists");
        object.truncate(object.len() - 1);
        contents.truncated.insert(key.to_owned());
    }

    /// Changes the last byte of an object.
    pub fn damage(&self, key: &str) {
        let mut contents = self.0.lock();
        let object = contents.objects.get_mut(key).expect("it exists");
        let mut bytes = object.to_vec();
        *bytes.last_mut().expect("it has a header") ^= 1;
        *object = bytes.into();
        contents.truncated.insert(key.to_owned());
    }

    /// Returns true if another bucket has the same object.
    pub fn agrees_with(&self, other: &Self, key: &str) -> bool {
        self.get(key, None) == other.get(key, None)
    }

    pub(super) fn is_lost(&self, key: &str) -> bool {
        self.0.lock().lost.contains(key)
    }

    /// Also returns a lost object.
    pub(super) fn get(&self, key: &str, range: Option<Range<u64>>) -> Option<Bytes> {
        let object = self.0.lock().objects.get(key)?.clone();
        let Range { start, end } = range.unwrap_or(0..u64::MAX);
        let within = |position: u64| position.min(object.len() as u64) as usize;
        Some(object.slice(within(start)..within(end)))
    }
}

/// A kind of request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Request {
    Create,
    Get,
    List,
    Delete,
}

impl Request {
    pub(crate) const ALL: [Self; 4] = [Self::Create, Self::Get, Self::List, Self::Delete];
}

/// What goes wrong between a cluster and its bucket.
#[derive(Default)]
pub(super) struct BucketWeather {
    /// Every request fails until then.
    pub(super) away_until: u64,
    /// Share of the requests with one of the other faults.
    pub(super) fault_percent: u64,
    /// No object is created once the objects have this size in bytes.
    pub(super) quota: Option<u64>,
    /// Every request of this kind fails.
    pub(super) refused: Option<Request>,
    /// See [`World::delay_point`].
    late_point: Option<LatePoint>,
}

/// A creation of a point that fails, and takes effect later.
struct LatePoint {
    /// Points that are created before it.
    earlier_points: u64,
    /// Requests that overtake it.
    overtaking: u64,
    /// Its key and object, once it is under way.
    sent: Option<(String, Bytes)>,
}

/// The way from a broker to the bucket.
pub(super) struct Connection {
    pub(super) link: Link,
    /// The source of a standby; `None` for the cluster's own bucket.
    pub(super) source: Option<Bucket>,
}

impl Connection {
    fn request<T: Send + 'static>(
        &self,
        kind: Request,
        effect: impl FnOnce(&mut World) -> T + Send + 'static,
    ) -> BoxFuture<'static, Result<T, String>> {
        let effect = |world: &mut World| {
            world.deliver_late_point();
            effect(world)
        };
        if self.source.as_ref().is_some_and(|source| source.0.lock().denies_standbys) {
            return std::future::ready(Err("403 Forbidden: AccessDenied".to_owned())).boxed();
        }

        let is_source = self.source.is_some();
        let response = self.link.request(move |world, sender| {
            world.archiving().requests += 1;
            let is_away = match is_source {
                true => world.succession().is_source_away,
                false => world.archiving().weather.refused == Some(kind),
            };
            let (request_ms, response_ms) =
                if is_away { (None, Err(TRANSIT_MS_MAX)) } else { world.bucket_delays() };
            let now = world.now;
            let wire = &mut world.points().wire;

            match (request_ms, response_ms) {
                (Some(request_ms), Ok(response_ms)) => wire.add(now + request_ms, move |world| {
                    let outcome = effect(world);
                    let due = world.now + response_ms;
                    world.points().wire.add(due, move |_| drop(sender.send(outcome)));
                }),
                (_, Ok(failure_ms) | Err(failure_ms)) => {
                    if let Some(request_ms) = request_ms {
                        wire.add(now + request_ms, move |world| drop(effect(world)));
                    }
                    wire.add(now + failure_ms, move |_| drop(sender));
                }
            }
        });
        response.map(|response| response.ok_or_else(|| "the bucket fails".to_owned())).boxed()
    }
}

impl Objects for Connection {
    fn create<'a>(
        &'a self,
        key: &'a str,
        parts: Vec<Bytes>,
    ) -> BoxFuture<'a, Result<bool, String>> {
        let key = key.to_owned();
        let object = Bytes::from(parts.concat());
        let source = self.source.clone();
        let created = self.request(Request::Create, move |world| match source {
            Some(source) => {
                Ok(*source.0.lock().objects.entry(key).or_insert(object.clone()) == object)
            }
            None if world.holds_back(&key, &object) => Err("the request is late".to_owned()),
            None => world.create_object(key, object),
        });
        created.map(Result::flatten).boxed()
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'a, Result<Option<Bytes>, String>> {
        let key = key.to_owned();
        let source = self.source.clone();
        let asks_for_point = key.starts_with(POINTS) && range == Some(0..1);
        let read = self.request(Request::Get, move |world| {
            let bucket = source.unwrap_or_else(|| world.bucket());
            if key.starts_with(SEGMENTS) && bucket.0.lock().refuses_segments {
                return Err("403 Forbidden: InvalidObjectState".to_owned());
            }

            let is_hidden = asks_for_point && bucket.0.lock().hides_points;
            let found = bucket.get(&key, range).filter(|_| !bucket.is_lost(&key) && !is_hidden);
            world.archiving().read_bytes += found.as_ref().map_or(0, |bytes| bytes.len() as u64);
            Ok(found)
        });
        read.map(Result::flatten).boxed()
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>, String>> {
        let folder = folder.to_owned();
        let source = self.source.clone();
        self.request(Request::List, move |world| {
            source.unwrap_or_else(|| world.bucket()).list(&folder)
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), String>> {
        assert!(self.source.is_none(), "a standby deletes {key} in its source");
        let key = key.to_owned();
        self.request(Request::Delete, move |world| world.delete_object(&key))
    }
}

impl World {
    /// Returns the time after which a request takes effect, if it does, and that of its response.
    /// The time of a failure counts from the request.
    fn bucket_delays(&mut self) -> (Option<u64>, Result<u64, u64>) {
        let BucketWeather { away_until, fault_percent, .. } = self.archiving().weather;
        let request_ms = self.dice.roll(TRANSIT_MS_MAX);
        let response_ms = self.dice.roll(TRANSIT_MS_MAX);
        if self.now < away_until {
            return (None, Err(self.dice.roll(SLOW_MS_MAX)));
        }
        if !self.dice.chance(fault_percent) {
            return (Some(request_ms), Ok(response_ms));
        }

        let (fault, request_ms, response_ms) = match self.dice.roll(5) {
            0 => ("failed request", None, Err(response_ms)),
            1 => ("lost response", Some(request_ms), Err(request_ms + response_ms)),
            2 => ("late request", Some(self.dice.roll(LATE_MS_MAX)), Err(response_ms)),
            3 => ("slow request", Some(self.dice.roll(SLOW_MS_MAX)), Ok(response_ms)),
            _ => ("slow response", Some(request_ms), Ok(self.dice.roll(SLOW_MS_MAX))),
        };
        self.count(fault);
        (request_ms, response_ms)
    }

    /// Lets the creation after `earlier_points` further points fail, and take effect once `overtaking`
    /// requests have followed it.
    pub fn delay_point(&mut self, earlier_points: u64, overtaking: u64) {
        self.archiving().weather.late_point =
            Some(LatePoint { earlier_points, overtaking, sent: None });
    }

    fn holds_back(&mut self, key: &str, object: &Bytes) -> bool {
        let late = self.archiving().weather.late_point.as_mut();
        let Some(late) = late.filter(|at| at.sent.is_none() && key.starts_with(POINTS)) else {
            return false;
        };

        match late.earlier_points.checked_sub(1) {
            Some(left) => late.earlier_points = left,
            None => late.sent = Some((key.to_owned(), object.clone())),
        }
        late.sent.is_some()
    }

    fn deliver_late_point(&mut self) {
        let slot = &mut self.archiving().weather.late_point;
        let Some(late) = slot.as_mut().filter(|late| late.sent.is_some()) else { return };
        if let Some(left) = late.overtaking.checked_sub(1) {
            late.overtaking = left;
            return;
        }

        let (key, object) = slot.take().and_then(|late| late.sent).expect("it is under way");
        self.count("late point");
        drop(self.create_object(key, object));
    }

    fn create_object(&mut self, key: String, object: Bytes) -> Result<bool, String> {
        self.count("request to create an object");
        let bucket = self.bucket();
        if let Some(existing) = bucket.get(&key, None) {
            return Ok(existing == object);
        }
        if self.archiving().weather.quota.is_some_and(|quota| bucket.bytes() >= quota) {
            return Err("403 Forbidden: QuotaExceeded".to_owned());
        }

        self.note(&[object.len() as u64]);
        bucket.0.lock().objects.insert(key.clone(), object);
        self.check_creation(&key);
        Ok(true)
    }

    fn delete_object(&mut self, key: &str) {
        let is_damaged = self.bucket().0.lock().truncated.remove(key);
        if !is_damaged {
            self.check_deletion(key);
        }
        self.bucket().0.lock().objects.remove(key);
    }
}

/// The bucket as the checks read it: at once, and without faults.
pub(super) struct Inspection {
    bucket: Bucket,
    /// The keys that were read.
    pub(super) keys: Mutex<BTreeSet<String>>,
}

impl Inspection {
    pub(super) fn of(bucket: &Bucket) -> Arc<Self> {
        Arc::new(Self { bucket: bucket.clone(), keys: Mutex::default() })
    }
}

impl Objects for Inspection {
    fn create<'a>(&'a self, key: &'a str, _: Vec<Bytes>) -> BoxFuture<'a, Result<bool, String>> {
        panic!("a reader creates {key}")
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'a, Result<Option<Bytes>, String>> {
        self.keys.lock().insert(key.to_owned());
        ready(Ok(self.bucket.get(key, range))).boxed()
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>, String>> {
        ready(Ok(self.bucket.list(folder))).boxed()
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), String>> {
        panic!("a reader deletes {key}")
    }
}

/// Returns the result of a read of an [`Inspection`].
pub(super) fn at_once<T>(read: impl Future<Output = T>) -> T {
    read.now_or_never().expect("an inspection never waits")
}
