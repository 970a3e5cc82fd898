//! The Kubernetes objects of a drill, which are named `KIND/NAME`, and their conditions.

use super::site::{Site, until};
use anyhow::{Context as _, Result, ensure};
use kube::Api;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch};
use serde_json::{Value, json};

fn parse(object: &str) -> (ApiResource, &str) {
    let (kind, name) = object.split_once('/').expect("KIND/NAME");
    let (group, version) = match kind {
        "ConfigMap" | "Pod" | "ResourceQuota" | "Secret" | "Service" | "ServiceAccount" => {
            ("", "v1")
        }
        "CronJob" => ("batch", "v1"),
        "NetworkPolicy" => ("networking.k8s.io", "v1"),
        "RoleBinding" => ("rbac.authorization.k8s.io", "v1"),
        _ => ("weir.dev", "v1alpha1"),
    };
    (ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind)), name)
}

impl Site {
    fn api<'a>(&self, object: &'a str) -> (Api<DynamicObject>, &'a str) {
        let (kind, name) = parse(object);
        (Api::namespaced_with(self.k.client.clone(), self.namespace, &kind), name)
    }

    pub(crate) async fn get(&self, object: &str) -> Result<Value> {
        let (api, name) = self.api(object);
        Ok(json!(api.get(name).await?))
    }

    /// Applies an object with these top-level fields.
    pub(crate) async fn apply(&self, object: &str, mut fields: Value) -> Result<()> {
        let (kind, name) = parse(object);
        fields["apiVersion"] = json!(kind.api_version);
        fields["kind"] = json!(kind.kind);
        fields["metadata"]["name"] = json!(name);
        Ok(weir_e2e::apply(&self.k.client, self.namespace, &fields.to_string()).await?)
    }

    pub(crate) async fn declare(&self, object: &str, spec: Value) -> Result<()> {
        self.apply(object, json!({"spec": spec})).await
    }

    /// Merges fields into a spec.
    pub(crate) async fn change(&self, object: &str, spec: Value) -> Result<()> {
        let (api, name) = self.api(object);
        api.patch(name, &Default::default(), &Patch::Merge(json!({"spec": spec}))).await?;
        Ok(())
    }

    pub(super) async fn delete(&self, object: &str) -> Result<()> {
        let (api, name) = self.api(object);
        api.delete(name, &Default::default()).await?;
        self.gone(object).await
    }

    pub(super) async fn gone(&self, object: &str) -> Result<()> {
        let (api, name) = self.api(object);
        until(&format!("{object} is gone"), async || {
            let status = api.get_opt(name).await?.map(|found| found.data["status"].to_string());
            ensure!(status.is_none(), "{status:?}");
            Ok(())
        })
        .await
    }

    /// Returns the conditions, if they describe the current spec.
    async fn conditions(&self, object: &str) -> Result<Vec<Value>> {
        let found = self.get(object).await?;
        let status = &found["status"];
        ensure!(status["observedGeneration"] == found["metadata"]["generation"], "{status}");
        status["conditions"].as_array().cloned().context("no conditions")
    }

    /// Waits until a condition has this reason, and returns its message.
    pub(crate) async fn shows(&self, object: &str, reason: &str) -> Result<String> {
        let message = until(&format!("{object} shows {reason}"), async || {
            let all = self.conditions(object).await?;
            let found = all.iter().find(|condition| condition["reason"] == reason);
            let message = found.and_then(|condition| condition["message"].as_str());
            message.map(str::to_owned).with_context(|| json!(all))
        })
        .await?;
        println!("{}: {object} shows {reason}: {message}", self.namespace);
        Ok(message)
    }

    /// Waits until the condition of this type is true.
    pub(super) async fn holds(&self, object: &str, kind: &str) -> Result<()> {
        until(&format!("{object} is {kind}"), async || {
            let all = self.conditions(object).await?;
            ensure!(all.iter().any(|c| c["type"] == kind && c["status"] == "True"), json!(all));
            Ok(())
        })
        .await
    }

    pub(crate) async fn ready(&self, object: &str) -> Result<()> {
        self.holds(object, "Ready").await
    }

    /// Waits until no condition has this reason, and the object is ready.
    pub(super) async fn recovers(&self, object: &str, reason: &str) -> Result<()> {
        until(&format!("{object} no longer shows {reason}"), async || {
            let all = self.conditions(object).await?;
            ensure!(all.iter().all(|condition| condition["reason"] != reason), json!(all));
            Ok(())
        })
        .await?;
        self.ready(object).await
    }

    /// Waits until a command prints a line with all these words.
    pub(super) async fn prints(&self, command: &str, words: &[&str]) -> Result<()> {
        until(&format!("`{command}` prints {words:?}"), async || {
            let output = self.run(command).await?;
            let has_words = |line: &str| words.iter().all(|word| line.contains(word));
            ensure!(output.lines().any(has_words), "{output}");
            Ok(())
        })
        .await
    }

    /// Waits until the first broker has logged a line with all these words.
    pub(super) async fn logs(&self, words: &[&str]) -> Result<()> {
        self.prints("kubectl logs default-broker-0", words).await
    }
}
