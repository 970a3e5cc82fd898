//! Calls from the test process to brokers, with what a pod would have: a CA and a token.

use crate::{AUDIENCE, Kubernetes, NAMESPACE};
use anyhow::Context as _;
use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, ServiceAccount};
use kube::Api;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tonic::Request;
use tonic::transport::{Channel, Endpoint};
pub use weir_proto::now_ms;
use weir_tls::Identity;
use weir_tls::dial::Connector;

/// Name of the Service for clients.
pub const SERVICE: &str = "default.weir.svc";
/// Lifetime of the certificates that tests issue.
pub const DAY: Duration = Duration::from_hours(24);

/// Returns a connector for clients that trust the CAs of a PEM bundle.
pub fn trusting(bundle: &str) -> anyhow::Result<Connector> {
    let config = Arc::new(weir_tls::config::client(weir_tls::config::roots(bundle)?, None)?);
    Ok(weir_tls::dial::connector(Some(SERVICE.to_owned()), move || Ok(Some(config.clone()))))
}

/// Returns a request with a token.
pub fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let value = format!("Bearer {token}").parse().expect("a token is ASCII");
    request.metadata_mut().insert("authorization", value);
    request
}

impl Kubernetes {
    /// Returns a channel to a port of each broker. They connect when they are used.
    pub async fn channels(&self, port: u16, connector: Connector) -> anyhow::Result<Vec<Channel>> {
        let mut channels = Vec::new();
        for pod in self.brokers().await? {
            let ip = pod.status.and_then(|status| status.pod_ip).context("an address")?;
            let endpoint = Endpoint::from_shared(format!("http://{ip}:{port}"))?;
            channels.push(endpoint.connect_with_connector_lazy(connector.clone()));
        }
        Ok(channels)
    }

    /// Returns a channel to the client port of each broker.
    pub async fn client_channels(&self) -> anyhow::Result<Vec<Channel>> {
        self.channels(7420, trusting(&self.published_ca().await?)?).await
    }

    /// Returns the CAs that the operator publishes for clients.
    pub async fn published_ca(&self) -> anyhow::Result<String> {
        let map = self.api::<ConfigMap>().get("weir-default-ca").await?;
        map.data.unwrap_or_default().remove("ca.crt").context("ca.crt")
    }

    /// Returns a token of a ServiceAccount, which is created if necessary.
    pub async fn token(&self, namespace: &str, name: &str) -> anyhow::Result<String> {
        let account =
            format!("{{apiVersion: v1, kind: ServiceAccount, metadata: {{name: {name}}}}}");
        crate::apply(&self.client, namespace, &account).await?;
        let request: TokenRequest =
            serde_json::from_value(json!({"metadata": {}, "spec": {"audiences": [AUDIENCE]}}))?;
        let accounts: Api<ServiceAccount> = Api::namespaced(self.client.clone(), namespace);
        let issued = accounts.create_token_request(name, &Default::default(), &request).await?;
        Ok(issued.status.context("a token")?.token)
    }

    /// Returns a value of a Secret in the namespace of Weir.
    pub async fn secret(&self, name: &str, key: &str) -> anyhow::Result<String> {
        let mut data = self.api::<Secret>().get(name).await?.data.unwrap_or_default();
        Ok(String::from_utf8(data.remove(key).with_context(|| format!("{key} in {name}"))?.0)?)
    }

    /// Stores a certificate with its key and its CA in a labelled Secret.
    pub async fn put_certificate(
        &self,
        name: &str,
        leaf: &Identity,
        ca: &Identity,
    ) -> anyhow::Result<()> {
        let secret = json!({"apiVersion": "v1", "kind": "Secret",
            "metadata": {"name": name, "labels": {"weir.dev/credentials": "true"}},
            "stringData": {"tls.crt": leaf.chain, "tls.key": leaf.key, "ca.crt": ca.chain}});
        Ok(crate::apply(&self.client, NAMESPACE, &secret.to_string()).await?)
    }
}
