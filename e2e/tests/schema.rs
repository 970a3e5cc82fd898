//! Tests of the resource definitions with an API server and etcd alone: refused resources, columns
//! of `kubectl get`, and the owner of the number of brokers.

use anyhow::Context as _;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams, PostParams};
use kube::runtime::wait::{await_condition, conditions};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use weir_crds::{StreamCluster, Topic};
use weir_e2e::alone::ApiServer;
use weir_e2e::{apply, invalid};

/// Folder of the programs that `make e2e` built.
fn programs() -> anyhow::Result<PathBuf> {
    let folder = std::env::var_os("WEIR_E2E_BIN").context("WEIR_E2E_BIN is set by make e2e")?;
    Ok(folder.into())
}

async fn start(name: &str, programs: &Path) -> anyhow::Result<ApiServer> {
    let home = std::env::temp_dir().join(format!("weir-{name}-{}", std::process::id()));
    let begun = std::time::Instant::now();
    let server = ApiServer::start(programs, home).await?;
    println!("an API server alone is up after {:.1} s", begun.elapsed().as_secs_f64());
    Ok(server)
}

#[tokio::test]
#[ignore = "needs kube-apiserver and etcd: make e2e"]
async fn definitions_refuse_invalid_resources_and_have_columns_and_descriptions()
-> anyhow::Result<()> {
    let server = start("schema", &programs()?).await?;
    let client = &server.client;
    let definitions: Api<CustomResourceDefinition> = Api::all(client.clone());
    for (path, yaml) in
        weir_crds::crd_files().into_iter().filter(|(path, _)| path.starts_with("crds/"))
    {
        let definition: CustomResourceDefinition = serde_yaml_ng::from_str(&yaml)?;
        definitions.create(&PostParams::default(), &definition).await.context(path)?;
        await_condition(
            definitions.clone(),
            &definition.name_any(),
            conditions::is_crd_established(),
        )
        .await?;
    }
    let namespace = "default";
    let cluster = "apiVersion: weir.dev/v1alpha1\nkind: StreamCluster\nmetadata: {name: default}\n\
        spec: {brokers: 3}\n";
    // a definition is served shortly after it is established
    let mut served = Err(None);
    for _ in 0..50 {
        served = apply(client, namespace, cluster).await.map_err(Some);
        if served.is_ok() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    served.map_err(|e| anyhow::anyhow!("{e:?}"))?;
    apply(client, namespace, invalid::VALID).await?;
    apply(client, namespace, include_str!("../../examples/orders.yaml")).await?;
    invalid::names_and_storage(client, namespace).await?;
    for (yaml, message) in invalid::cases() {
        let refused = apply(client, namespace, &yaml).await.expect_err(&yaml).to_string();
        assert!(refused.contains(message), "{yaml}: {refused:?} does not say {message:?}");
    }
    println!("{} invalid resources refused", invalid::cases().len());
    queues(&server).await?;
    security(&server).await?;
    refused_changes_can_be_taken_back(&server).await?;
    scaled(&server).await?;
    columns(&server).await?;
    volume_is_injected(&server).await?;
    kubectl_explains(&server).await
}

/// The manual's queue and exchange are accepted, and what identifies an exchange cannot change.
async fn queues(server: &ApiServer) -> anyhow::Result<()> {
    let apply = async |yaml: &str| apply(&server.client, "default", yaml).await;
    for block in include_str!("../../docs/reference/resources.md").split("```yaml\n").skip(1) {
        apply(block.split("```").next().context("a block")?).await?;
    }
    for (spec, message) in [
        ("type: fanout", "type cannot change"),
        ("type: topic, exchangeName: Events", "exchangeName cannot change"),
        ("type: topic, clusterRef: {name: other}", "clusterRef cannot change"),
    ] {
        let refused = apply(&invalid::exchange("events", spec)).await.expect_err(spec).to_string();
        assert!(refused.contains(message), "{refused:?} does not say {message:?}");
    }
    apply(&invalid::topic("volatile", "durability: memory, cleanup: {}")).await?;
    let amqp = "{name: amqp, port: 5672, protocol: amqp, exposure: {bootstrapHost: a.test}}";
    apply(&invalid::cluster("amqp", &format!("listeners: [{{name: grpc}}, {amqp}]"))).await?;
    Ok(())
}

/// The examples of policies and users are accepted, and invalid variants of them are refused.
async fn security(server: &ApiServer) -> anyhow::Result<()> {
    let policy = include_str!("../../examples/security/policy.yaml");
    let user = include_str!("../../examples/security/user.yaml");
    for (valid, part, changed, message) in [
        (policy, "allow: [Publish]", "allow: [Seek]", "Consume and Seek need subscriptions"),
        (policy, "[Consume, Seek]", "[Read]", "Publish and Read need topics"),
        (policy, "subscriptions: [mail]", "", "a rule needs topics, subscriptions or"),
        (policy, "[Publish]", "[Administer]", "Unsupported value"),
        (policy, "[orders]", "[bank/orders]", "spec.rules[0].topics[0]"),
        (policy, "[orders]", "[]", "at least 1 items"),
        (policy, "[mail]", "[mail*]", "spec.rules[2].subscriptions[0]"),
        (policy, "{user: erp}", "{user: erp, group: a}", "spec.rules[1].from[1]"),
        (policy, "namespace: weir", "namespace: other", "clusterRef cannot change"),
        (user, "name: default", "name: other", "clusterRef cannot change"),
        (user, "spec:", "spec:\n  mechanisms: [SCRAM-SHA-1]", "Unsupported value"),
    ] {
        apply(&server.client, "default", valid).await?;
        let refused = apply(&server.client, "default", &valid.replace(part, changed)).await;
        let refused = refused.expect_err(message).to_string();
        assert!(refused.contains(message), "{refused:?} does not say {message:?}");
    }
    // the operator reads the signing keys with this request
    let request = http::Request::get("/openid/v1/jwks").body(Vec::new())?;
    assert!(server.client.request_text(request).await?.contains("\"kid\""));
    Ok(())
}

/// The example of a client is accepted, and the admission policy gives a labelled pod its volume.
async fn volume_is_injected(server: &ApiServer) -> anyhow::Result<()> {
    let create = async |path: &str, yaml: &str| -> anyhow::Result<Value> {
        let request = http::Request::post(path).header("Content-Type", "application/yaml");
        Ok(server.client.request(request.body(yaml.into())?).await?)
    };
    let client = include_str!("../../examples/security/client.yaml").split("\n---");
    let policy = include_str!("../../examples/security/inject-volume.yaml").split("\n---");
    for (yaml, path) in client.chain(policy).zip([
        "/api/v1/namespaces/default/serviceaccounts",
        "/apis/apps/v1/namespaces/default/deployments",
        "/apis/admissionregistration.k8s.io/v1beta1/mutatingadmissionpolicies",
        "/apis/admissionregistration.k8s.io/v1beta1/mutatingadmissionpolicybindings",
    ]) {
        create(&format!("{path}?fieldValidation=Strict"), yaml).await?;
    }
    let pod = "metadata: {name: a, labels: {weir.dev/client: default}}\nspec: {serviceAccountName: \
        mail, automountServiceAccountToken: false, containers: [{name: a, image: a}]}";
    let mut created = String::new();
    for _ in 0..100 {
        created = format!("{:?}", create("/api/v1/namespaces/default/pods?dryRun=All", pod).await);
        let parts = ["weir.dev/weir/default", "/var/run/secrets/weir.dev"];
        if created.starts_with("Ok") && parts.iter().all(|part| created.contains(part)) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    anyhow::bail!("the pod has no volume: {created}")
}

/// Rules compare a change with what the operator has applied, which a status stands in for here.
async fn refused_changes_can_be_taken_back(server: &ApiServer) -> anyhow::Result<()> {
    let now = "2027-01-01T00:00:00Z";
    let not_found = json!([{"type": "Ready", "status": "False", "reason": "ClusterNotFound",
        "message": "", "lastTransitionTime": now}]);
    let partitions = [json!({"partitions": 20}), json!({"partitions": 2})];
    let moved = json!({"clusterRef": {"name": "other"}});
    let policy = [json!({"rules": []}), moved.clone()];
    let user = [json!({}), moved];

    let cases = [
        ("Topic", &partitions, json!({"measuredAt": now, "appliedPartitions": 2}), true),
        ("Topic", &partitions, json!({"measuredAt": now, "appliedPartitions": 3}), false),
        ("Topic", &partitions, json!({"measuredAt": now}), false), // as version 0.3.0 wrote it
        ("Topic", &partitions, json!({}), true),
        ("AccessPolicy", &policy, json!({}), true),
        ("AccessPolicy", &policy, json!({"appliedGeneration": 1}), false),
        ("StreamUser", &user, json!({}), true),
        ("StreamUser", &user, json!({"secret": "a"}), false),
    ];
    for (at, (kind, [spec, change], mut status, is_accepted)) in cases.into_iter().enumerate() {
        let name = format!("undone-{at}");
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("weir.dev", "v1alpha1", kind));
        let api = Api::namespaced_with(server.client.clone(), "default", &resource);
        let object = DynamicObject::new(&name, &resource).data(json!({"spec": spec}));
        api.create(&PostParams::default(), &object).await?;

        status["conditions"] = not_found.clone();
        let parameters = PatchParams::default();
        api.patch_status(&name, &parameters, &Patch::Merge(json!({"status": status}))).await?;
        let changed = api.patch(&name, &parameters, &Patch::Merge(json!({"spec": change}))).await;
        assert_eq!(changed.is_ok(), is_accepted, "{kind} with {status}: {changed:?}");
    }
    Ok(())
}

/// `kubectl scale` changes the spec, within what the rules allow.
async fn scaled(server: &ApiServer) -> anyhow::Result<()> {
    let clusters: Api<StreamCluster> = Api::namespaced(server.client.clone(), "default");
    let to = |brokers: i32| Patch::Merge(json!({"spec": {"replicas": brokers}}));
    clusters.patch_scale("default", &PatchParams::default(), &to(5)).await?;
    assert_eq!(clusters.get("default").await?.spec.brokers, 5);
    let refused = clusters.patch_scale("default", &PatchParams::default(), &to(0)).await;
    assert!(refused.is_err(), "no broker at all");
    // a status is written separately from the spec
    let topics: Api<Topic> = Api::namespaced(server.client.clone(), "default");
    let before = topics.get("load").await?.metadata.generation;
    let status = Patch::Merge(json!({"status": {"size": "1Ki"}, "spec": {"partitions": 9}}));
    let after = topics.patch_status("load", &PatchParams::default(), &status).await?;
    assert_eq!((after.metadata.generation, after.spec.partitions), (before, 6));
    Ok(())
}

/// `kubectl get` shows the columns.
async fn columns(server: &ApiServer) -> anyhow::Result<()> {
    for (plural, wanted) in [
        ("streamclusters", ["Brokers", "Ready"]),
        ("topics", ["Partitions", "Ready"]),
        ("subscriptions", ["Topic", "Backlog"]),
        ("exchanges", ["Type", "Bindings"]),
        ("queuepolicies", ["Pattern", "Queues"]),
        ("accesspolicies", ["Brokers", "Ready"]),
        ("streamusers", ["Secret", "Ready"]),
    ] {
        let request = http::Request::get(format!("/apis/weir.dev/v1alpha1/{plural}"))
            .header("Accept", "application/json;as=Table;v=v1;g=meta.k8s.io")
            .body(Vec::new())?;
        let table: Value = server.client.request(request).await?;
        let names: Vec<&str> = table["columnDefinitions"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|c| c["name"].as_str())
            .collect();
        assert!(wanted.iter().all(|w| names.contains(w)), "{plural}: {names:?}");
        assert!(!table["rows"].as_array().context("rows")?.is_empty());
    }
    Ok(())
}

/// `kubectl` lists resources by their short names and explains fields.
async fn kubectl_explains(server: &ApiServer) -> anyhow::Result<()> {
    let kubectl = |arguments: &[&str]| {
        let said = Command::new(weir_e2e::tool("kubectl"))
            .arg("--kubeconfig")
            .arg(&server.kubeconfig)
            .args(arguments)
            .output();
        said.map(|s| {
            String::from_utf8_lossy(&s.stdout).into_owned() + &String::from_utf8_lossy(&s.stderr)
        })
    };
    let all = kubectl(&["get", "weir"]).context("kubectl")?;
    for name in
        ["streamcluster.weir.dev/default", "topic.weir.dev/load", "subscription.weir.dev/mail"]
    {
        assert!(all.contains(name), "kubectl get weir: {all}");
    }
    println!("$ kubectl get weir\n{all}");
    let mut explained = String::new();
    for _ in 0..50 {
        explained = kubectl(&["explain", "topic.spec"])?;
        if !explained.starts_with("error") {
            break; // documentation follows the definition after a while
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert!(
        explained.contains("Number of partitions") && explained.contains("deletionPolicy"),
        "{explained}"
    );
    println!("$ kubectl explain topic.spec\n{explained}");
    Ok(())
}

/// Helm 3 sends the differences between two releases. Helm 4 uses server-side apply, in which each
/// field has an owner.
#[tokio::test]
#[ignore = "needs kube-apiserver, etcd, Helm 3 and Helm 4: make e2e"]
async fn an_upgrade_keeps_the_number_of_brokers_that_kubectl_set_where_the_release_has_none()
-> anyhow::Result<()> {
    let programs = programs()?;
    let server = start("upgrade", &programs).await?;
    let clusters: Api<StreamCluster> = Api::namespaced(server.client.clone(), "weir");
    let brokers = async || anyhow::Ok(clusters.get("default").await?.spec.brokers);
    let chart = weir_e2e::chart().display().to_string();
    for program in ["helm", "helm4"] {
        let helm = |arguments: &[&str]| -> anyhow::Result<()> {
            let mut command = Command::new(programs.join(program));
            command.env("KUBECONFIG", &server.kubeconfig).args(["-n", "weir"]).args(arguments);
            let done = command.output().context(program)?;
            anyhow::ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
            Ok(())
        };
        let upgrade = |brokers: &str| {
            let brokers = format!("cluster.brokers={brokers}");
            let release = ["upgrade", "--install", "weir", &chart, "--create-namespace"];
            helm(&[&release[..], &["--set", &brokers]].concat())
        };
        upgrade("5")?;
        assert_eq!(brokers().await?, 5, "{program}");
        upgrade("null")?;
        assert_eq!(brokers().await?, 3, "{program}: the default, once the release has no number");
        let scale = Patch::Merge(json!({"spec": {"replicas": 7}}));
        let kubectl = PatchParams { field_manager: Some("kubectl".into()), ..Default::default() };
        clusters.patch_scale("default", &kubectl, &scale).await?;
        helm(&["upgrade", "weir", &chart, "--reset-values"])?;
        assert_eq!(brokers().await?, 7, "{program}: the default values keep kubectl's number");
        upgrade("5")?;
        assert_eq!(brokers().await?, 5, "{program}: a number that is new in the release");
        clusters.patch_scale("default", &kubectl, &scale).await?;
        let again = upgrade("5");
        if program == "helm4" {
            let error = again.expect_err("kubectl owns the field").to_string();
            assert!(error.contains("conflict") && error.contains(".spec.brokers"), "{error}");
        } else {
            again?; // Helm 3 sends only the differences between two releases
            assert_eq!(brokers().await?, 7, "{program}");
        }
        // nothing runs the chart's Job that precedes an uninstallation
        helm(&["uninstall", "weir", "--no-hooks"])?;
    }
    Ok(())
}
