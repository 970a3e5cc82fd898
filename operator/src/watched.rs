//! The namespaces that the operator watches. A Role allows no watch across namespaces, so each has
//! its own, and their events are merged.

use futures::stream::BoxStream;
use futures::{StreamExt as _, future, stream};
use kube::core::NamespaceResourceScope;
use kube::runtime::reflector::store::Writer;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::watcher::{self, Config, Error, Event};
use kube::runtime::{WatchStreamExt as _, reflector};
use kube::{Api, Client, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt::Debug;

/// A kind whose objects are in namespaces.
pub trait Namespaced:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + Debug
    + Serialize
    + DeserializeOwned
    + Send
    + Sync
    + 'static
{
    /// Returns the API of this kind in the object's namespace.
    fn api(&self, client: &Client) -> Api<Self> {
        Api::namespaced(client.clone(), self.meta().namespace.as_deref().unwrap_or_default())
    }
}

impl<K> Namespaced for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + Serialize
        + DeserializeOwned
        + Send
        + Sync
        + 'static
{
}

/// The namespace of one watch; `None` for all.
pub type Scope = Option<String>;

/// Some namespaces; by default all.
#[derive(Clone, Debug, Default)]
pub struct Namespaces(BTreeSet<String>);

impl Namespaces {
    /// Selects these namespaces, or all if there are none.
    pub fn new(names: &[String]) -> Self {
        Self(names.iter().cloned().collect())
    }

    /// Returns true if the operator watches a namespace, and so has rights in it.
    pub fn contains(&self, namespace: &str) -> bool {
        self.0.is_empty() || self.0.contains(namespace)
    }

    /// Returns true if a request has failed because the rights in a watched namespace are gone.
    pub fn is_withdrawn(&self, error: &kube::Error) -> bool {
        is_withdrawn(&self.0.first().cloned(), error)
    }

    fn scopes(&self) -> Vec<Scope> {
        if self.0.is_empty() { vec![None] } else { self.0.iter().cloned().map(Some).collect() }
    }

    /// Lists the objects of a kind.
    pub async fn list<K: Namespaced>(&self, client: &Client) -> Result<Vec<K>, kube::Error> {
        let mut all = Vec::new();
        for scope in self.scopes() {
            match api::<K>(client, &scope).list(&Default::default()).await {
                Ok(list) => all.extend(list.items),
                Err(error) if is_withdrawn(&scope, &error) => {
                    tracing::warn!(namespace = scope.as_deref(), %error, "skipping a namespace");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(all)
    }

    /// Watches a kind. Each watch is repeated after a failure, without delaying the others.
    pub fn events<K: Namespaced>(
        &self,
        client: &Client,
        config: &Config,
    ) -> BoxStream<'static, (Scope, Event<K>)> {
        let watch = |scope: Scope| {
            let events = watcher::watcher(api::<K>(client, &scope), config.clone());
            let tag =
                move |result| future::ready(event_of(&scope, result).map(|e| (scope.clone(), e)));
            events.default_backoff().filter_map(tag).boxed()
        };
        stream::select_all(self.scopes().into_iter().map(watch)).boxed()
    }

    /// Returns the objects that are listed, changed or deleted.
    pub fn touched<K: Namespaced>(
        &self,
        client: &Client,
        config: &Config,
    ) -> BoxStream<'static, K> {
        let object = |(_, event): (Scope, Event<K>)| match event {
            Event::Apply(object) | Event::InitApply(object) | Event::Delete(object) => Some(object),
            Event::Init | Event::InitDone => None,
        };
        self.events(client, config).map(object).filter_map(future::ready).boxed()
    }

    /// Returns a cache of all objects of a kind, and those that are listed or changed. The cache
    /// follows while that stream is polled, and is ready once every namespace was listed.
    pub fn cached<K: Namespaced>(
        &self,
        client: &Client,
    ) -> (Store<K>, BoxStream<'static, ObjectRef<K>>) {
        let mut cache = Cache::<K>::new(self.scopes());
        let store = cache.store.clone();
        let apply = move |(scope, event): (Scope, Event<K>)| {
            cache.apply(scope, &event);
            match event {
                Event::Apply(object) | Event::InitApply(object) => {
                    Some(ObjectRef::from_obj(&object))
                }
                Event::Delete(_) | Event::Init | Event::InitDone => None,
            }
        };
        let changes = self.events(client, &Config::default()).map(apply);
        (store, changes.filter_map(future::ready).boxed())
    }
}

fn api<K: Namespaced>(client: &Client, scope: &Scope) -> Api<K> {
    match scope {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    }
}

/// Returns true if the operator has no rights in a single namespace. That is so once the namespace
/// was deleted with its Role, and must not stop the work in the others.
fn is_withdrawn(scope: &Scope, error: &kube::Error) -> bool {
    scope.is_some() && matches!(error, kube::Error::Api(status) if status.code == 403)
}

/// Logs a failure. A namespace without rights counts as empty.
fn event_of<K: Namespaced>(scope: &Scope, result: watcher::Result<Event<K>>) -> Option<Event<K>> {
    let error = match result {
        Ok(event) => return Some(event),
        Err(error) => error,
    };
    // kube logs missing rights as a warning
    tracing::debug!(kind = %K::kind(&()), namespace = scope.as_deref(), %error, "a watch has failed; retrying");
    let is_empty = matches!(&error, Error::InitialListFailed(cause) if is_withdrawn(scope, cause));
    is_empty.then_some(Event::InitDone)
}

/// One store for several watches. kube's own would replace everything by the list of one.
struct Cache<K: Namespaced> {
    store: Store<K>,
    writer: Writer<K>,
    /// Watches that have never completed a list.
    unlisted: Vec<Scope>,
    /// Objects in the running list of each watch.
    listed: HashMap<Scope, HashSet<ObjectRef<K>>>,
}

impl<K: Namespaced> Cache<K> {
    fn new(scopes: Vec<Scope>) -> Self {
        let (store, writer) = reflector::store();
        Self { store, writer, unlisted: scopes, listed: HashMap::new() }
    }

    fn apply(&mut self, scope: Scope, event: &Event<K>) {
        match event {
            Event::Apply(_) | Event::Delete(_) => self.writer.apply_watcher_event(event),
            Event::Init => drop(self.listed.remove(&scope)),
            Event::InitApply(object) => {
                self.listed.entry(scope).or_default().insert(ObjectRef::from_obj(object));
                self.writer.apply_watcher_event(&Event::Apply(object.clone()));
            }
            Event::InitDone => self.complete_list(&scope),
        }
    }

    /// Removes the objects that a list has lacked.
    fn complete_list(&mut self, scope: &Scope) {
        let listed = self.listed.remove(scope).unwrap_or_default();
        for object in self.store.state() {
            let is_in_scope = scope.is_none() || object.meta().namespace == *scope;
            if is_in_scope && !listed.contains(&ObjectRef::from_obj(&*object)) {
                self.writer.apply_watcher_event(&Event::Delete(K::clone(&object)));
            }
        }
        let Some(at) = self.unlisted.iter().position(|other| other == scope) else { return };
        self.unlisted.swap_remove(at);
        if self.unlisted.is_empty() {
            // a store becomes ready only by a list, which replaces its objects
            for object in self.store.state() {
                self.writer.apply_watcher_event(&Event::InitApply(K::clone(&object)));
            }
            self.writer.apply_watcher_event(&Event::InitDone);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use kube::ResourceExt as _;
    use weir_crds::Topic;

    fn list(cache: &mut Cache<Topic>, scope: Option<&str>, objects: &[(&str, &str)]) {
        let listed = objects.iter().map(|(namespace, name)| {
            let mut topic = Topic::new(name, Default::default());
            topic.metadata.namespace = Some((*namespace).to_owned());
            Event::InitApply(topic)
        });
        for event in [Event::Init].into_iter().chain(listed).chain([Event::InitDone]) {
            cache.apply(scope.map(str::to_owned), &event);
        }
    }

    /// Returns the names in a cache, or `None` if it is not ready.
    fn names(cache: &Cache<Topic>) -> Option<String> {
        cache.store.wait_until_ready().now_or_never()?.unwrap();
        let names: BTreeSet<_> = cache.store.state().iter().map(|t| t.name_any()).collect();
        Some(names.into_iter().collect())
    }

    #[test]
    fn a_cache_is_ready_after_all_lists_and_a_new_list_replaces_only_its_own_namespace() {
        let mut cache = Cache::new(Namespaces::new(&["shop".into(), "bank".into()]).scopes());
        list(&mut cache, Some("shop"), &[("shop", "a")]);
        list(&mut cache, Some("shop"), &[("shop", "a"), ("shop", "b")]);
        assert_eq!(names(&cache), None);
        list(&mut cache, Some("bank"), &[("bank", "c")]);
        assert_eq!(names(&cache).unwrap(), "abc");
        list(&mut cache, Some("shop"), &[("shop", "b"), ("shop", "d")]);
        assert_eq!(names(&cache).unwrap(), "bcd");
    }

    #[test]
    fn a_new_list_of_all_namespaces_replaces_everything() {
        let mut cache = Cache::new(Namespaces::default().scopes());
        list(&mut cache, None, &[("shop", "a"), ("bank", "b")]);
        assert_eq!(names(&cache).unwrap(), "ab");
        list(&mut cache, None, &[("bank", "c")]);
        assert_eq!(names(&cache).unwrap(), "c");
    }
}
