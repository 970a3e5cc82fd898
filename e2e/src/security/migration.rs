//! An open cluster is secured while clients publish. They change to certificates, which need no
//! feature level, so that the upgrade afterwards also runs with TLS and enforced grants.

use super::direct::{DAY, now_ms};
use crate::load::Load;
use crate::{Kubernetes, LONG};
use anyhow::ensure;
use serde_json::{Value, json};
use weir_tls::{Identity, Leaf};

/// Secures a cluster that was installed with `security.mode=Off` and has the topic `load`.
pub async fn run(k: &Kubernetes) -> anyhow::Result<()> {
    let ca = Identity::authority("clients", now_ms(), DAY)?;
    let leaf = Leaf { name: "load".into(), lifetime: DAY, ..Default::default() };
    k.put_certificate("clients", &ca.issue(&leaf, now_ms())?, &ca).await?;
    let arguments = ["--topic=weir/load", "--rate=300"];
    k.mount(json!([]));
    let anonymous = Load::start(k, &arguments).await?;
    let mapping = json!({"match": "CN=(.*)", "principal": "user:weir/$1"});
    k.change_cluster(json!({"authorization": {"administrators": [{"user": "load"}]},
        "tls": {"clientCAs": [{"secretRef": {"name": "clients"}}],
            "certificateMappings": [mapping]}}))
        .await?;
    change(k, "Optional", json!(["certificate", "anonymous"]), "Audit").await?;
    k.mount_certificate("clients");
    let certified = Load::start(k, &arguments).await?;
    anonymous.verify(k, "migration, a client without TLS").await?;
    change(k, "Required", json!(["certificate", "serviceAccount"]), "Enforce").await?;
    k.mount(json!([]));
    let (verified, refused) = tokio::join!(
        certified.verify(k, "migration, a client with a certificate"),
        k.run("anonymous", &["topic", "list"])
    );
    ensure!(refused.as_ref().is_err_and(|e| e.to_string().contains("WEIR_CA_FILE")), "{refused:?}");
    k.mount_certificate("clients");
    verified.map(drop)
}

async fn change(k: &Kubernetes, tls: &str, accepted: Value, mode: &str) -> anyhow::Result<()> {
    let listener =
        json!({"name": "grpc", "port": 7420, "tls": {"mode": tls}, "authentication": accepted});
    k.change_cluster(json!({"listeners": [listener], "authorization": {"mode": mode}})).await?;
    let is_reported = async || {
        let security = k.cluster().await.ok()?.status?.security?;
        let is_loaded = security.brokers_current == 3 && security.listeners.first()?.tls == tls;
        (is_loaded && security.authorization? == mode).then_some(())
    };
    k.until(&format!("TLS is {tls}"), LONG, is_reported).await.map(drop)
}
