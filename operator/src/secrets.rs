//! Reads the Secrets that resources name, and reports their changes. Only Secrets with [`LABEL`]
//! are used, so that the right to write a resource gives no access to other Secrets. The operator
//! may read Secrets only in some namespaces, so it watches each namespace from its first use.

use crate::reason::{Blocked, Reason};
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt as _};
use k8s_openapi::api::core::v1::Secret;
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, ResourceExt as _};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// Label with which the owner of a Secret allows its use. Its value is `true`.
pub const LABEL: &str = "weir.dev/credentials";
/// ClusterRole of the chart that gives access to Secrets in the namespaces where it is bound.
const ROLE: &str = "weir-operator-secrets";
/// Pause after a watch has failed. Secrets are read from the API server in the meantime.
const WATCH_PAUSE: Duration = Duration::from_secs(5);
/// Delay that combines the changes of several Secrets into one notification.
const DEBOUNCE: Duration = Duration::from_millis(500);

/// Cache of the labelled Secrets.
#[derive(Default)]
pub struct Secrets {
    namespaces: Mutex<Namespaces>,
    requested: Notify,
    changed: watch::Sender<()>,
}

#[derive(Default)]
struct Namespaces {
    /// namespaces that are in use
    wanted: BTreeSet<String>,
    /// caches of the running watches
    stores: HashMap<String, Store<Secret>>,
}

/// Returns the condition for a namespace whose Secrets the operator may not use. `account` is its
/// ServiceAccount, `namespace:name`.
pub fn no_access(account: &str, namespace: &str) -> Blocked {
    let message = format!(
        "the operator may not use Secrets in namespace {namespace}; add it to the chart's \
         secretNamespaces, or run: kubectl -n {namespace} create rolebinding {ROLE} \
         --clusterrole={ROLE} --serviceaccount={account}"
    );
    Blocked { reason: Reason::NoSecretsAccess, message }
}

impl Secrets {
    fn namespaces(&self) -> MutexGuard<'_, Namespaces> {
        self.namespaces.lock()
    }

    /// Returns a labelled Secret. It fails with `SecretNotFound`, `SecretNotLabelled` or
    /// `NoSecretsAccess`, and with `Outdated` if the API server does not respond.
    pub async fn read(
        &self,
        client: &Client,
        account: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Arc<Secret>, Blocked> {
        let key = ObjectRef::new(name).within(namespace);
        if let Some(cached) = self.namespaces().stores.get(namespace).and_then(|s| s.get(&key)) {
            return Ok(cached);
        }
        let found = Api::<Secret>::namespaced(client.clone(), namespace).get_opt(name).await;
        let found = found.map_err(|error| match error {
            kube::Error::Api(status) if status.code == 403 => no_access(account, namespace),
            other => Blocked { reason: Reason::Outdated, message: other.to_string() },
        })?;
        if self.namespaces().wanted.insert(namespace.to_owned()) {
            self.requested.notify_one();
        }
        let secret = found.ok_or_else(|| Blocked {
            reason: Reason::SecretNotFound,
            message: format!("Secret {name} not found; create it with the label {LABEL}=true"),
        })?;
        if secret.labels().get(LABEL).is_none_or(|value| value != "true") {
            let message = format!(
                "Secret {name} is not labelled for Weir; run: \
                 kubectl -n {namespace} label secret {name} {LABEL}=true"
            );
            return Err(Blocked { reason: Reason::SecretNotLabelled, message });
        }
        Ok(Arc::new(secret))
    }

    /// Returns a stream that has an item whenever a labelled Secret may have changed.
    pub fn changes(&self) -> impl Stream<Item = ()> + Send + use<> {
        crate::changes::after(DEBOUNCE, &self.changed)
    }

    /// Watches the namespaces that are in use. It never returns.
    pub async fn watch(&self, client: &Client) {
        let mut watches = FuturesUnordered::new();
        let mut watched = BTreeSet::<String>::new();
        loop {
            tokio::select! {
                () = self.requested.notified() => {
                    let wanted = self.namespaces().wanted.clone();
                    let new = wanted.difference(&watched).cloned();
                    watches.extend(new.map(|namespace| self.watch_namespace(client, namespace)));
                    watched = wanted;
                }
                Some(namespace) = watches.next() => {
                    // the next read starts the watch again, if the operator still has access
                    self.namespaces().wanted.remove(&namespace);
                    watched.remove(&namespace);
                    self.changed.send_replace(());
                }
            }
        }
    }

    /// Keeps the cache of a namespace until its watch fails, and returns the namespace.
    async fn watch_namespace(&self, client: &Client, namespace: String) -> String {
        let (store, mut writer) = reflector::store();
        self.namespaces().stores.insert(namespace.clone(), store);
        let labelled = watcher::Config::default().labels(&format!("{LABEL}=true"));
        let mut events = watcher(Api::namespaced(client.clone(), &namespace), labelled).boxed();
        while let Some(Ok(event)) = events.next().await {
            writer.apply_watcher_event(&event);
            if matches!(event, Event::Apply(_) | Event::Delete(_) | Event::InitDone) {
                self.changed.send_replace(());
            }
        }
        tracing::debug!(namespace, "the watch of Secrets has failed");
        self.namespaces().stores.remove(&namespace);
        tokio::time::sleep(WATCH_PAUSE).await;
        namespace
    }
}
