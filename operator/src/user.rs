//! The resource kind StreamUser, see [`Declared`], and the Secret of a generated password.

use crate::apply;
use crate::brokers::{BrokerError, ClusterSnapshot};
use crate::conditions::ConditionUpdate;
use crate::context::{Context, MANAGER};
use crate::declared::{Applied, Declared, Existing, Lookup, Named, Owner};
use crate::locate::check_current;
use crate::reason::{Blocked, Reason};
use crate::secrets::LABEL;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::{ObjectMeta, PostParams};
use kube::{Api, Resource as _, ResourceExt as _};
use std::sync::Arc;
use tonic::transport::Channel;
use weir_crds::access::{SecretKeyRef, StreamUser, StreamUserStatus};
use weir_crds::{ClusterRef, StreamCluster};
use weir_proto::v1;
use weir_proto::v1::security_client::SecurityClient;

/// Key of the user's full name in a generated Secret.
const USERNAME_KEY: &str = "username";

impl Declared for StreamUser {
    type Spec = Vec<v1::ScramVerifier>;

    const FINALIZER: &'static str = "weir.dev/stream-user";
    const READS_SECRETS: bool = true;
    const GIVES_ACCESS: bool = true;

    fn cluster_ref(&self) -> Option<&ClusterRef> {
        self.spec.cluster_ref.as_ref()
    }

    fn validate_in(&self, _: &StreamCluster) -> Result<Named<Self::Spec>, Blocked> {
        Ok(Named { name: self.validate()?.name, spec: Vec::new() })
    }

    async fn dereference(
        &self,
        context: &Context,
        wanted: &mut Self::Spec,
        applied: Option<&Self::Spec>,
    ) -> Result<(), Blocked> {
        let password = password(self, context).await.map_err(|mut blocked| {
            if applied.is_some() {
                blocked.message.insert_str(0, "the previous password stays valid: ");
            }
            blocked
        })?;
        let uid = self.uid().unwrap_or_default();
        let applied = applied.map_or(&[][..], |a| a);
        let now_ms = weir_proto::now_ms();
        *wanted = context.verifiers.plan(&self.validate()?, &uid, &password, applied, now_ms);
        Ok(())
    }

    async fn find(lookup: Lookup<'_>) -> Result<Option<Existing<Self::Spec>>, BrokerError> {
        let found = lookup.get(|mut at, request| async move { at.get_user(request).await });
        Ok(found.await?.map(|u| Existing { spec: Some(u.verifiers), owner_uid: u.owner_uid }))
    }

    async fn apply(
        to: Channel,
        Named { name, spec: verifiers }: Named<Self::Spec>,
        Owner { uid: owner_uid, generation }: Owner,
    ) -> Applied {
        let request = v1::ApplyUserRequest { name, verifiers, owner_uid, generation };
        SecurityClient::new(to).apply_user(request).await
    }

    async fn delete(to: Channel, request: v1::DeleteRequest) -> Applied {
        SecurityClient::new(to).delete_user(request).await
    }

    fn observe(
        &self,
        applied: &Named<Self::Spec>,
        snapshot: &ClusterSnapshot,
        _: Option<u64>,
    ) -> (StreamUserStatus, Vec<ConditionUpdate>) {
        // whole seconds, as the API server stores them
        let until = applied.spec.iter().filter_map(|v| v.until_ms).max().map(|ms| ms / 1_000);
        let mut status = StreamUserStatus {
            secret: Some(source(self).name),
            previous_password_until: until
                .and_then(|s| Timestamp::from_second(s as i64).ok())
                .map(Time),
            ..Default::default()
        };
        let takes_passwords = |report: &v1::SecurityReport| {
            let mut accepted = report.listeners.iter().flat_map(|l| &l.authentication);
            accepted.any(|mechanism| mechanism == "scram" || mechanism == "plain")
        };
        if !snapshot.reports().all(takes_passwords) {
            status.warnings.push("no listener of the cluster accepts scram or plain".to_owned());
        }
        let text = format!("sign in as {}", applied.name);
        (status, vec![ConditionUpdate::serving(text)])
    }
}

fn source(user: &StreamUser) -> SecretKeyRef {
    match &user.spec.password {
        Some(password) => password.secret_ref.clone(),
        None => SecretKeyRef { name: format!("{}-weir", user.name_any()), key: "password".into() },
    }
}

/// Reads the password of a user, and generates it first if necessary.
async fn password(user: &StreamUser, context: &Context) -> Result<Vec<u8>, Blocked> {
    let SecretKeyRef { name, key } = source(user);
    let is_own =
        |s: &Secret| s.owner_references().iter().any(|o| Some(o.uid.clone()) == user.uid());
    let secret = match context.secret(&user.namespace().unwrap_or_default(), &name).await {
        named if user.spec.password.is_some() => named?,
        Ok(secret) if is_own(&secret) => secret,
        Ok(secret) if is_restored(&secret, user) => adopt(&secret, user, context).await?,
        Err(Blocked { reason: Reason::SecretNotFound, .. }) => generate(user, context).await?,
        Ok(_) | Err(Blocked { reason: Reason::SecretNotLabelled, .. }) => {
            let message = format!(
                "Secret {name} exists, but it is not the labelled Secret of this StreamUser; \
                 delete it, or set spec.password.secretRef"
            );
            return Err(Blocked { reason: Reason::Conflict, message });
        }
        Err(other) => return Err(other),
    };
    let value = secret.data.as_ref().and_then(|data| data.get(&key)).map_or(&[][..], |v| &v.0);
    let last = value.iter().rposition(|byte| !b"\r\n".contains(byte)).ok_or_else(|| Blocked {
        reason: Reason::SecretNotFound,
        message: format!("Secret {name} has no value with the key {key}"),
    })?;
    Ok(value[..=last].to_vec())
}

fn username(user: &StreamUser) -> String {
    format!("{}/{}", user.namespace().unwrap_or_default(), user.name_any())
}

/// Returns true for a Secret that was generated for a user of this name and has no owner, as after
/// a restore. One with another owner is about to be deleted with that.
fn is_restored(secret: &Secret, user: &StreamUser) -> bool {
    let named = secret.data.as_ref().and_then(|data| data.get(USERNAME_KEY));
    secret.owner_references().is_empty() && named.is_some_and(|n| n.0 == username(user).as_bytes())
}

async fn adopt(
    secret: &Secret,
    user: &StreamUser,
    context: &Context,
) -> Result<Arc<Secret>, Blocked> {
    check_current(context, user).await?;

    let mut owned = secret.clone();
    owned.metadata.owner_references = Some(Vec::from_iter(user.owner_ref(&())));
    match apply::replace_data(&context.client, Some(secret), &owned).await {
        Ok(()) => Ok(Arc::new(owned)),
        Err(error) => {
            let is_outdated = matches!(&error, kube::Error::Api(status) if status.code == 409);
            let reason = if is_outdated { Reason::Outdated } else { Reason::ApplyFailed };
            Err(Blocked {
                reason,
                message: format!("adopting the Secret of the password: {}", apply::explain(&error)),
            })
        }
    }
}

/// Creates the Secret with a new password. Unlike an apply, this fails if the name is taken.
async fn generate(user: &StreamUser, context: &Context) -> Result<Arc<Secret>, Blocked> {
    check_current(context, user).await?;
    let random = ring::rand::generate::<[u8; 32]>(&ring::rand::SystemRandom::new());
    let random = random.expect("the system has random numbers").expose();
    let namespace = user.namespace().unwrap_or_default();
    let SecretKeyRef { name, key } = source(user);
    let data = [(USERNAME_KEY.to_owned(), username(user)), (key, hex::encode(random))];
    let secret = Secret {
        metadata: ObjectMeta {
            name: Some(name),
            namespace: Some(namespace.clone()),
            labels: Some([(LABEL.to_owned(), "true".to_owned())].into()),
            owner_references: Some(Vec::from_iter(user.owner_ref(&()))),
            ..Default::default()
        },
        data: Some(data.map(|(key, value)| (key, ByteString(value.into()))).into()),
        ..Default::default()
    };
    let parameters = PostParams { field_manager: Some(MANAGER.into()), ..Default::default() };
    let secrets = Api::namespaced(context.client.clone(), &namespace);
    secrets.create(&parameters, &secret).await.map(Arc::new).map_err(|error| Blocked {
        reason: Reason::ApplyFailed,
        message: format!("creating the Secret of the password: {}", apply::explain(&error)),
    })
}
