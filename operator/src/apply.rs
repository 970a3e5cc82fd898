//! Writes objects with server-side apply under one field manager, and statuses only if they have
//! changed. Keys and certificates are written with a precondition instead.

use crate::context::MANAGER;
use crate::watched::Namespaced;
use kube::api::{DeleteParams, ObjectMeta, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::fmt::Debug;

/// Returns the text of an error for a status or an event, without the dump that kube adds.
pub(crate) fn explain(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if !status.message.is_empty() => status.message.clone(),
        other => other.to_string(),
    }
}

/// Applies an object in its namespace.
pub async fn apply<K: Namespaced>(client: &Client, object: &K) -> Result<K, kube::Error> {
    let api = object.api(client);
    api.patch(&object.name_any(), &PatchParams::apply(MANAGER).force(), &Patch::Apply(object)).await
}

/// Creates a Secret or a ConfigMap, or replaces the data and the StreamCluster that owns the one
/// that was `found`. It fails with a conflict if that read is outdated, and makes no request if
/// nothing differs.
pub async fn replace_data<K: Namespaced>(
    client: &Client,
    found: Option<&K>,
    wanted: &K,
) -> Result<(), kube::Error> {
    let api = wanted.api(client);
    let field_manager = Some(MANAGER.to_owned());
    let Some(found) = found else {
        return api.create(&PostParams { field_manager, dry_run: false }, wanted).await.map(drop);
    };
    let before = json!(found);
    let mut patch = json!(wanted);
    let others = found.owner_references().iter().filter(|owner| owner.kind != "StreamCluster");
    let owners = Vec::from_iter(others.chain(wanted.owner_references()).cloned());
    if owners != found.owner_references() {
        patch["metadata"]["ownerReferences"] = json!(Some(owners).filter(|all| !all.is_empty()));
    } else if before["data"] == patch["data"] {
        return Ok(());
    }
    for (key, _) in before["data"].as_object().into_iter().flatten() {
        if patch["data"].get(key).is_none() {
            patch["data"][key] = Value::Null;
        }
    }
    patch["metadata"]["resourceVersion"] = json!(found.resource_version());
    let parameters = PatchParams { field_manager, ..Default::default() };
    api.patch(&wanted.name_any(), &parameters, &Patch::Merge(patch)).await.map(drop)
}

/// Deletes an object if it exists and belongs to `owner`.
pub async fn delete_owned<K: Resource + Clone + Debug + DeserializeOwned>(
    api: &Api<K>,
    name: &str,
    owner: &ObjectMeta,
) -> Result<(), kube::Error> {
    let is_owned = |k: &K| k.owner_references().iter().any(|o| Some(&o.uid) == owner.uid.as_ref());
    let Some(found) = api.get_opt(name).await?.filter(is_owned) else { return Ok(()) };
    let exactly = Preconditions { uid: found.uid(), resource_version: found.resource_version() };
    let parameters = DeleteParams { preconditions: Some(exactly), ..Default::default() };
    match api.delete(name, &parameters).await {
        Err(kube::Error::Api(e)) if e.code == 404 || e.code == 409 => Ok(()), // retried later
        other => other.map(drop),
    }
}

/// Applies a status if it differs from the current one.
pub async fn status<K: Namespaced, S: Serialize + PartialEq>(
    client: &Client,
    object: &K,
    before: Option<&S>,
    after: &S,
) -> Result<(), kube::Error> {
    if before == Some(after) {
        return Ok(());
    }
    let api = object.api(client);
    let patch = json!({"apiVersion": K::api_version(&()), "kind": K::kind(&()),
        "status": after});
    api.patch_status(
        &object.name_any(),
        &PatchParams::apply(MANAGER).force(),
        &Patch::Apply(patch),
    )
    .await?;
    Ok(())
}

/// Replaces the finalizers of an object. Fails if it has changed since it was read.
pub(crate) async fn set_finalizers<'a, K>(
    api: &Api<K>,
    object: &K,
    finalizers: impl Iterator<Item = &'a str>,
) -> kube::Result<()>
where
    K: kube::Resource + Clone + serde::de::DeserializeOwned + std::fmt::Debug,
{
    let metadata = object.meta();
    let patch = serde_json::json!({"metadata": {
        "finalizers": Vec::from_iter(finalizers), "resourceVersion": metadata.resource_version}});
    let name = metadata.name.as_deref().unwrap_or_default();
    api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
}
