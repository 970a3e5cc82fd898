//! Applies a folder of manifests to the cluster, and applies them again whenever they change.
//! Policies and users are deleted with their manifests, and while these are invalid. Topics,
//! subscriptions, exchanges and queue policies are kept.

use super::control::Control;
use super::{Serve, folder};
use crate::admin::{replicas_on, subscription_request, topic_request};
use crate::objects::user::{password, verifier};
use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};
use weir_crds::ValidatedSubscription;
use weir_crds::manifest::{self, Declared, ManifestError};
use weir_crds::order::{NO_SAFE_ORDER, Round, Schedule, Setup};
use weir_proto::v1::admin_client::AdminClient;
use weir_proto::v1::exchanges_client::ExchangesClient;
use weir_proto::v1::metadata_client::MetadataClient;
use weir_proto::v1::queues_client::QueuesClient;
use weir_proto::v1::security_client::SecurityClient;
use weir_proto::{pages, v1};
use weir_security::scram;
use weir_stderr::output::{note, warning};

/// Interval at which the folder is read.
const INTERVAL: Duration = Duration::from_secs(1);
/// Owner of the policies and users of the folder.
const OWNER: &str = "weir-serve";

/// Applies the manifests of a folder until the process ends.
pub(super) async fn follow(control: Control, serve: Serve) {
    let passwords = folder::of_security(&serve).join("users");
    let brokers = serve.brokers;
    let Some(folder) = serve.manifests else { return };
    let mut manifests = Manifests { control, folder, passwords, brokers, ..Default::default() };
    loop {
        manifests.apply_changes().await;
        tokio::time::sleep(INTERVAL).await;
    }
}

/// State of a folder of manifests.
#[derive(Default)]
struct Manifests {
    control: Control,
    folder: PathBuf,
    /// Folder with the password of each user, in the file `NAMESPACE/NAME.password`.
    passwords: PathBuf,
    brokers: u16,
    /// Last applied version of each resource, by kind and name.
    applied: HashMap<String, Change>,
    /// Kind and name of each policy and user that brokers may have.
    owned: BTreeSet<String>,
    /// Whether `owned` includes those of earlier processes.
    has_listed: bool,
    /// Errors of the last iteration, which have been reported.
    reported: BTreeSet<Fault>,
}

/// File and line of an error, by which errors are sorted, and its text.
type Fault = (PathBuf, usize, String);

#[derive(Clone, PartialEq)]
enum Change {
    Topic(v1::ApplyTopicRequest),
    Subscription(Box<v1::ApplySubscriptionRequest>),
    Exchange(v1::ApplyExchangeRequest),
    QueuePolicy(v1::QueuePolicy),
    Policy(v1::ApplyPolicyRequest),
    User {
        name: String,
        mechanisms: Vec<scram::Hash>,
        password: Vec<u8>,
        salt: Vec<u8>,
    },
    /// Deletes the policy or the user with this kind and name.
    Delete(String),
}

impl Change {
    fn subscription(valid: &ValidatedSubscription) -> Self {
        Self::Subscription(subscription_request(valid).into())
    }

    fn of_round(Round { subscriptions, policies }: Round) -> Vec<Self> {
        let policies = policies.into_iter().map(Self::QueuePolicy);
        subscriptions.iter().map(Self::subscription).chain(policies).collect()
    }

    /// Returns the kind and the name, as in [`Declared::origins`].
    fn subject(&self) -> String {
        match self {
            Self::Topic(topic) => format!("topic {}", topic.name),
            Self::Subscription(subscription) => format!("subscription {}", subscription.name),
            Self::Exchange(exchange) => format!("exchange {}", exchange.name),
            Self::QueuePolicy(policy) => format!("queue policy {}", policy.name),
            Self::Policy(policy) => format!("policy {}", policy.name),
            Self::User { name, .. } => format!("user {name}"),
            Self::Delete(subject) => subject.clone(),
        }
    }

    async fn send(self, broker: Channel) -> Result<Response<v1::ApplyResponse>, Status> {
        let mut admin = AdminClient::new(broker.clone());
        let mut exchanges = ExchangesClient::new(broker.clone());
        let mut queues = QueuesClient::new(broker.clone());
        let mut security = SecurityClient::new(broker);
        let owner_uid = OWNER.to_owned();
        match self {
            Self::Topic(topic) => admin.apply_topic(topic).await,
            Self::Subscription(subscription) => admin.apply_subscription(*subscription).await,
            Self::Exchange(exchange) => exchanges.apply_exchange(exchange).await,
            Self::QueuePolicy(policy) => {
                queues.apply_queue_policy(v1::ApplyQueuePolicyRequest::from(policy)).await
            }
            Self::Policy(policy) => {
                let request = v1::ApplyPolicyRequest { owner_uid, generation: 0, ..policy };
                security.apply_policy(request).await
            }
            Self::User { name, mechanisms, password, salt } => {
                let verifiers = mechanisms.iter().map(|m| verifier(*m, &password, &salt)).collect();
                let request = v1::ApplyUserRequest { name, verifiers, owner_uid, generation: 0 };
                security.apply_user(request).await
            }
            Self::Delete(subject) => {
                let (kind, name) = subject.split_once(' ').expect("a kind and a name");
                let request = v1::DeleteRequest { name: name.into(), owner_uid, release: false };
                let deleted = match kind {
                    "user" => security.delete_user(request).await,
                    _ => security.delete_policy(request).await,
                };
                match deleted {
                    Err(status) if status.code() == Code::NotFound => {
                        Ok(Response::new(Default::default()))
                    }
                    deleted => deleted,
                }
            }
        }
    }
}

async fn read_setup(broker: Channel) -> Result<Response<Setup>, Status> {
    let page = |request| {
        let mut client = MetadataClient::new(broker.clone());
        async move { Ok::<_, Status>(client.get(request).await?.into_inner()) }
    };
    let metadata = pages::metadata(Default::default(), page).await?;

    let page = |request| {
        let mut client = QueuesClient::new(broker.clone());
        async move { client.list_queue_policies(request).await.map(Response::into_inner) }
    };
    let policies = pages::queue_policies(page).await?;
    Ok(Response::new(Setup::new(&policies, &metadata.subscriptions).with_topics(&metadata.topics)))
}

impl Manifests {
    /// Applies the resources that have changed. An invalid resource holds back only queue policies,
    /// changes of queues, and queues with a dead-letter exchange. Each error is reported once.
    async fn apply_changes(&mut self) {
        self.has_listed = self.has_listed || self.list_owned().await.is_ok();
        let mut declared = Declared::default();
        let mut errors = Vec::new();
        let found = match manifest::read_folder(&self.folder, &mut declared, &mut errors) {
            Ok(()) => {
                let fault = |e: ManifestError| (e.file.clone(), e.line, e.to_string());
                let mut found: BTreeSet<Fault> = errors.into_iter().map(fault).collect();
                let notes = std::mem::take(&mut declared.notes);
                self.apply(declared, &mut found).await;
                found.extend(notes.into_iter().map(fault));
                found
            }
            Err(error) => {
                let text = format!("{}: {error}", self.folder.display());
                BTreeSet::from([(self.folder.clone(), 0, text)])
            }
        };
        let new = found.difference(&self.reported);
        new.for_each(|(_, _, text)| warning(format_args!("weir: {text}")));
        self.reported = found;
    }

    async fn list_owned(&mut self) -> Result<(), Status> {
        let mut request = v1::ListObjectsRequest::default();
        loop {
            let list =
                |broker| async { SecurityClient::new(broker).list_objects(request.clone()).await };
            let page = self.control.call(list).await?;
            for (kind, objects) in [("policy", page.policies), ("user", page.users)] {
                for object in objects.into_iter().filter(|object| object.owner_uid == OWNER) {
                    self.owned.insert(format!("{kind} {}", object.name));
                }
            }
            if page.next_page_token.is_empty() {
                return Ok(());
            }
            request.page_token = page.next_page_token;
        }
    }

    /// Orders the subscriptions and queue policies that have changed.
    async fn schedule(
        &self,
        mut subscriptions: Vec<ValidatedSubscription>,
        mut policies: Vec<v1::QueuePolicy>,
    ) -> Result<Schedule, Status> {
        let is_new = |change: Change| self.applied.get(&change.subject()) != Some(&change);
        subscriptions.retain(|valid| is_new(Change::subscription(valid)));
        policies.retain(|policy| is_new(Change::QueuePolicy(policy.clone())));
        if subscriptions.is_empty() && policies.is_empty() {
            return Ok(Schedule::default());
        }

        let setup = self.control.call(read_setup).await?;
        Ok(setup.schedule(subscriptions, policies))
    }

    /// Returns the password of a user. There are no Secrets here, so it is always in a file.
    fn password(&self, user: &str) -> anyhow::Result<Vec<u8>> {
        let path = self.passwords.join(format!("{user}.password"));
        let on_new =
            || note(format_args!("weir: the password of user {user} is in {}", path.display()));
        password(&path, on_new)
    }

    /// Returns the change that declares a user. Its salt is kept in a file, because another one
    /// would replace the password at each start, and end the sessions that have just begun.
    fn user(&self, name: &str, mechanisms: Vec<scram::Hash>) -> anyhow::Result<Change> {
        let password = self.password(name)?;
        let path = self.passwords.join(format!("{name}.salt"));
        let salt = crate::private::read_or(&path, || Ok(scram::salt()))?;
        Ok(Change::User { name: name.to_owned(), mechanisms, password, salt })
    }

    async fn apply(&mut self, declared: Declared, found: &mut BTreeSet<Fault>) {
        let Declared {
            topics,
            subscriptions,
            exchanges,
            queue_policies,
            policies,
            users,
            origins,
            ..
        } = declared;
        // A manifest that cannot be read may be that of an exchange.
        let has_unread = !found.is_empty();
        // Also after a mistake in a file, because the same edit may have removed a grant.
        let gone = self.owned.iter().filter(|subject| !origins.contains_key(*subject));
        let deletions: Vec<_> = gone.cloned().map(Change::Delete).collect();
        let folder = self.folder.clone();
        let origin = |subject: &str| origins.get(subject).cloned().unwrap_or((folder.clone(), 0));
        let mut refused = |subject: &str, error: &str| {
            let (file, line) = origin(subject);
            let text = format!("{}:{line}: {subject}: {error}", file.display());
            found.insert((file, line, text));
        };
        // Policies are first: subscriptions need grants, and a renamed policy leaves no gap.
        let mut changes: Vec<_> =
            policies.into_iter().map(Change::Policy).chain(deletions).collect();
        for user in users {
            let name = user.name;
            if user.secret.is_some() {
                let file = self.passwords.join(format!("{name}.password"));
                let text = format!("spec.password has no effect here; edit {}", file.display());
                refused(&format!("user {name}"), &text);
            }
            match self.user(&name, user.mechanisms) {
                Ok(change) => changes.push(change),
                Err(error) => refused(&format!("user {name}"), &format!("{error:#}")),
            }
        }
        for mut topic in topics {
            // With fewer brokers than replicas, the topic gets fewer replicas, even if the manifest
            // specifies them, so that manifests for a cluster also work on a laptop.
            topic.spec.replicas = replicas_on(self.brokers.into(), topic.spec.replicas);
            changes.push(Change::Topic(topic_request(&topic)));
        }

        let schedule = self.schedule(subscriptions, queue_policies).await;
        let Schedule { early, rounds, stuck } = schedule.unwrap_or_else(|status| {
            if status.code() != Code::Unavailable {
                refused("subscriptions and queue policies", status.message());
            }
            Schedule::default()
        });
        for change in Change::of_round(stuck) {
            refused(&change.subject(), NO_SAFE_ORDER);
        }

        changes.extend(early.iter().map(Change::subscription));
        changes.extend(exchanges.into_iter().map(Change::Exchange));
        let first_late = changes.len();
        changes.extend(rounds.into_iter().flat_map(Change::of_round));

        // Limits could drop messages without their exchange, or without a policy that outranks them.
        let mut needed = Vec::<String>::new();
        let mut queues = Vec::new();
        let mut has_errors = has_unread;
        for (index, change) in changes.into_iter().enumerate() {
            let subject = change.subject();
            // A refused queue holds back only policies, and what follows them.
            if matches!(change, Change::QueuePolicy(_)) {
                needed.append(&mut queues);
            } else if index >= first_late {
                queues.push(subject.clone());
            }
            if index >= first_late {
                needed.retain(|earlier| !self.applied.contains_key(earlier));
                if has_unread || !needed.is_empty() {
                    if has_errors && self.applied.get(&subject) != Some(&change) {
                        refused(&subject, "skipped until the errors are fixed");
                    }
                    continue;
                }
            }
            if matches!(change, Change::Exchange(_) | Change::QueuePolicy(_)) {
                needed.push(subject.clone());
            }

            let gives_access = matches!(change, Change::Policy(_) | Change::User { .. });
            let may_be_stored = self.owned.contains(&subject);
            if gives_access {
                self.owned.insert(subject.clone());
            }
            if self.applied.get(&subject) == Some(&change) {
                continue;
            }
            self.applied.remove(&subject); // a call without an answer may take effect
            match self.control.call(|broker| change.clone().send(broker)).await {
                Ok(_) if matches!(change, Change::Delete(_)) => self.on_deleted(&subject),
                Ok(_) => drop(self.applied.insert(subject, change)),
                // Brokers that have just started have no leader for a moment. The next iteration
                // tries again.
                Err(status) if status.code() == Code::Unavailable => {}
                Err(status) if gives_access && status.code() == Code::InvalidArgument => {
                    refused(&subject, status.message());
                    let withdraw = |broker| Change::Delete(subject.clone()).send(broker);
                    if !may_be_stored {
                        self.owned.remove(&subject);
                    } else if self.control.call(withdraw).await.is_ok() {
                        self.on_deleted(&subject);
                    }
                }
                Err(status) => {
                    has_errors = true;
                    refused(&subject, status.message());
                }
            }
        }
    }

    fn on_deleted(&mut self, subject: &str) {
        self.owned.remove(subject);
        warning(format_args!(
            "weir: {subject} is withdrawn, because no valid manifest declares it"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn errors_are_reported_in_the_order_of_their_lines() {
        let data = tempfile::tempdir().unwrap();
        std::fs::write(data.path().join("a.yaml"), "kind: Topic\n---\n".repeat(12)).unwrap();
        let mut manifests = Manifests { folder: data.path().to_owned(), ..Default::default() };
        manifests.apply_changes().await;
        let lines: Vec<usize> = manifests.reported.iter().map(|(_, line, _)| *line).collect();
        assert_eq!(lines, (0..12).map(|document| 2 * document + 1).collect::<Vec<_>>());
    }

    #[test]
    fn a_user_has_the_same_verifier_after_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let after_start = |name| {
            let manifests = Manifests { passwords: folder.path().into(), ..Default::default() };
            let Ok(Change::User { password, salt, .. }) = manifests.user(name, Vec::new()) else {
                panic!("it is a user");
            };
            verifier(scram::Hash::Sha256, &password, &salt)
        };
        assert_eq!(after_start("a/b"), after_start("a/b"));
        assert_ne!(after_start("a/b").salt, after_start("a/c").salt);
    }
}
