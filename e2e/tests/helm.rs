//! How the resource definitions are installed, upgraded and kept, and how an uninstallation fails,
//! with Helm 3, Helm 4 and kubectl against an API server alone. The tests run the Jobs of hooks in
//! place of a node.

use anyhow::{Context as _, ensure};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::process::Command;
use weir_e2e::alone::ApiServer;
use weir_e2e::{NAMESPACE, invalid, tool};

/// The names of the Jobs that ran.
type Hooks = Vec<String>;

const NO_HOOKS: [&str; 0] = [];

#[tokio::test]
#[ignore = "needs kube-apiserver, etcd, Helm 3 and Helm 4: make e2e"]
async fn definitions_follow_the_chart_and_are_never_removed() -> anyhow::Result<()> {
    let home = std::env::temp_dir().join(format!("weir-helm-{}", std::process::id()));
    let server = ApiServer::start(&tool(""), home).await?;
    for helm in ["helm", "helm4"] {
        let session = Session { server: &server, helm };
        first_installation(&session).await.context(helm)?;
        upgrade_and_rollback(&session).await.context(helm)?;
        installation_over_earlier_definitions(&session).await.context(helm)?;
    }
    without_a_release(&Session { server: &server, helm: "helm" }).await
}

#[tokio::test]
#[ignore = "needs kube-apiserver, etcd, Helm 3 and Helm 4: make e2e"]
async fn an_uninstallation_that_fails_stops_no_operator() -> anyhow::Result<()> {
    let home = std::env::temp_dir().join(format!("weir-uninstall-{}", std::process::id()));
    let server = ApiServer::start(&tool(""), home).await?;
    for helm in ["helm", "helm4"] {
        let session = Session { server: &server, helm };
        job_of_an_earlier_installation(&session).await.context(helm)?;
        protected_cluster(&session).await.context(helm)?;
    }
    Ok(())
}

async fn job_of_an_earlier_installation(s: &Session<'_>) -> anyhow::Result<()> {
    s.helm("install weir $NEW --create-namespace").await?;
    // Nothing runs the Job, as if its image were missing. Creation times have whole seconds.
    let timed_out = s.shell("helm -n weir uninstall weir --timeout 2s").await;
    ensure!(timed_out.is_err(), "Helm has not waited for the Job");
    s.shell("helm -n weir uninstall weir --no-hooks; helm -n weir install weir $NEW").await?;

    let jobs: Api<Job> = Api::namespaced(s.server.client.clone(), NAMESPACE);
    let refusal = s.run(&jobs, &jobs.get("weir-retire").await?).await?;
    ensure!(refusal.contains("delete the Job"), "{refusal}");
    assert_eq!(s.operators().await?, "2");

    s.shell("kubectl -n weir delete job weir-retire").await?;
    s.remove_everything().await
}

async fn protected_cluster(s: &Session<'_>) -> anyhow::Result<()> {
    s.helm("install weir $NEW --set deletionProtection=true").await?;
    let refused = s.helm("uninstall weir").await.expect_err("it is protected");
    ensure!(format!("{refused:#}").contains("StreamCluster default is protected"), "{refused:#}");
    assert_eq!(s.operators().await?, "2");
    s.shell("kubectl get validatingadmissionpolicy weir-deletion-protection").await?;

    s.helm("rollback weir 1").await?;
    s.helm("upgrade weir $NEW --reuse-values").await?;
    s.helm("uninstall weir").await.expect_err("it is still protected");
    s.shell("kubectl -n weir annotate streamcluster default weir.dev/allow-deletion=true").await?;
    assert_eq!(s.helm("uninstall weir").await?, ["weir-retire"]);
    s.remove_everything().await
}

async fn first_installation(s: &Session<'_>) -> anyhow::Result<()> {
    let hooks = s.helm("install weir $NEW --create-namespace --set podLabels.team=a").await?;
    assert_eq!(hooks, NO_HOOKS, "Helm has just created the definitions");
    assert_eq!(s.team().await?, "a");
    s.remove_everything().await
}

async fn upgrade_and_rollback(s: &Session<'_>) -> anyhow::Result<()> {
    s.helm("install weir $OLD").await?;
    weir_e2e::apply(&s.server.client, NAMESPACE, invalid::VALID).await?;
    let topic =
        async || s.shell("kubectl get topic load -n weir -o jsonpath={.metadata.uid}").await;
    let before = topic().await?;
    assert!(!s.definitions_are_current().await?);

    let hooks = s.helm("upgrade weir $NEW --reuse-values --set podLabels.team=a").await?;
    assert_eq!(hooks, ["weir-definitions"]);
    assert!(s.definitions_are_current().await?);
    assert_eq!(s.team().await?, "a", "a new field is set by the upgrade that brings it");
    let left = s.shell("kubectl get clusterroles,clusterrolebindings -o name").await?;
    assert!(!left.contains("weir-definitions"), "the right to change definitions ends: {left}");

    assert_eq!(s.helm("rollback weir").await?, NO_HOOKS);
    assert_eq!(s.team().await?, "", "the earlier operator refuses unknown fields");
    assert_eq!(s.helm("upgrade weir $NEW").await?, NO_HOOKS);
    assert_eq!(s.helm("uninstall weir").await?, ["weir-retire"]);
    assert!(s.definitions_are_current().await?);
    assert_eq!(topic().await?, before);
    s.remove_everything().await
}

async fn installation_over_earlier_definitions(s: &Session<'_>) -> anyhow::Result<()> {
    s.helm("install weir $OLD").await?;
    s.helm("uninstall weir --no-hooks").await?;
    s.helm("install weir $NEW --set podLabels.team=a").await?;
    assert!(s.definitions_are_current().await?);
    assert_eq!(s.team().await?, "a");
    s.remove_everything().await
}

/// Runs the commands of the manual, first as an installation and then as an upgrade.
async fn without_a_release(s: &Session<'_>) -> anyhow::Result<()> {
    let page = weir_e2e::repository().join("docs/operations/gitops.md");
    let page = std::fs::read_to_string(page)?;
    let commands = page.split("```").find(|block| block.contains("helm template weir"));
    let commands = commands.and_then(|block| block.strip_prefix("sh\n")).context("commands")?;
    let values = s.server.kubeconfig.with_file_name("values.yaml");
    for team in ["a", "b"] {
        std::fs::write(&values, json!({"podLabels": {"team": team}}).to_string())?;
        s.shell(&format!("CHART=$NEW\n{commands}")).await?;
        assert!(s.definitions_are_current().await?);
        assert_eq!(s.team().await?, team);
    }
    assert_eq!(s.shell("kubectl get jobs,pods -n weir -o name").await?, "", "no hook is started");
    Ok(())
}

/// An API server, and the version of Helm that is used with it.
struct Session<'a> {
    server: &'a ApiServer,
    helm: &'a str,
}

impl Session<'_> {
    /// Runs commands in which $OLD is the chart of version 0.1.0, and $NEW is this one.
    async fn shell(&self, commands: &str) -> anyhow::Result<String> {
        let home = self.server.kubeconfig.parent().context("a folder")?;
        let released = weir_e2e::repository().join("tests/released/interfaces/0.1.0/chart.tgz");
        let functions = r#"helm() { "$HELM" "$@"; }; kubectl() { "$KUBECTL" "$@"; }"#;
        let mut command = Command::new("bash");
        command.args(["-euo", "pipefail", "-c", &format!("{functions}\n{commands}")]);
        command.current_dir(home).env("KUBECONFIG", &self.server.kubeconfig);
        command.env("KUBECACHEDIR", home.join("cache"));
        command.env("HELM", tool(self.helm)).env("KUBECTL", tool("kubectl"));
        command.env("OLD", released).env("NEW", weir_e2e::chart());
        let done = command.output().await?;
        ensure!(done.status.success(), "{commands}: {}", String::from_utf8_lossy(&done.stderr));
        Ok(String::from_utf8(done.stdout)?)
    }

    /// Runs Helm, and the Jobs that it starts. An error includes the refusals of Jobs.
    async fn helm(&self, arguments: &str) -> anyhow::Result<Hooks> {
        let jobs: Api<Job> = Api::namespaced(self.server.client.clone(), NAMESPACE);
        let command = format!("helm -n {NAMESPACE} {arguments}");
        let mut helm = std::pin::pin!(self.shell(&command));
        let mut hooks = Hooks::new();
        let mut refusals = String::new();
        loop {
            tokio::select! {
                done = &mut helm => return done.map(|_| hooks).context(refusals),
                () = tokio::time::sleep(Duration::from_millis(100)) => {}
            }
            for job in jobs.list(&ListParams::default()).await? {
                if job.status.as_ref().is_none_or(|status| status.start_time.is_none()) {
                    refusals += &self.run(&jobs, &job).await?;
                    hooks.push(job.name_any());
                }
            }
        }
    }

    /// Runs the program of a Job with the permissions of its ServiceAccount, and ends the Job. Returns
    /// its messages if the Job's policy takes its exit code for a refusal.
    async fn run(&self, jobs: &Api<Job>, job: &Job) -> anyhow::Result<String> {
        let pod = job.spec.clone().and_then(|spec| spec.template.spec).context("a pod")?;
        let account = pod.service_account_name.context("an account")?;
        Api::<ServiceAccount>::namespaced(self.server.client.clone(), NAMESPACE)
            .get(&account)
            .await?;
        let mut config: Value =
            serde_yaml_ng::from_str(&std::fs::read_to_string(&self.server.kubeconfig)?)?;
        config["users"][0]["user"]["as"] = json!(format!("system:serviceaccount:weir:{account}"));
        let file = self.server.kubeconfig.with_file_name("hook");
        std::fs::write(&file, config.to_string())?;

        let container = &pod.containers[0];
        let mut command = Command::new(weir_harness::programs().join("weir-operator"));
        command.args(&container.command.as_ref().context("a command")?[1..]);
        for variable in container.env.iter().flatten() {
            // the others are the name and the namespace of the pod
            command.env(&variable.name, variable.value.as_deref().unwrap_or(NAMESPACE));
        }
        let done = command.env("KUBECONFIG", file).output().await?;
        let messages = String::from_utf8(done.stderr)?;
        let refusal_codes = &json!(job.spec)["podFailurePolicy"]["rules"][0]["onExitCodes"];
        let is_refused = refusal_codes["values"] == json!([done.status.code()]);
        ensure!(done.status.success() || is_refused, "{account}: {messages}");

        let now = &job.metadata.creation_timestamp;
        let conditions =
            |kinds: [&str; 2]| kinds.map(|kind| json!({"type": kind, "status": "True"}));
        let status = if is_refused {
            json!({"startTime": now, "failed": 1, "conditions": conditions(["FailureTarget", "Failed"])})
        } else {
            json!({"startTime": now, "completionTime": now, "succeeded": 1,
                "conditions": conditions(["SuccessCriteriaMet", "Complete"])})
        };
        let status = Patch::Merge(json!({"status": status}));
        jobs.patch_status(&job.name_any(), &PatchParams::default(), &status).await?;
        Ok(if is_refused { messages } else { String::new() })
    }

    async fn operators(&self) -> anyhow::Result<String> {
        self.shell("kubectl -n weir get deployment weir-operator -o jsonpath={.spec.replicas}")
            .await
    }

    /// Returns the label `team` in the pod template of the default cluster, a field since 0.2.0.
    async fn team(&self) -> anyhow::Result<String> {
        let path = ".spec.template.metadata.labels.team";
        self.shell(&format!("kubectl get wsc default -n weir -o jsonpath={{{path}}}")).await
    }

    /// Returns true if applying the definitions of this chart would change none of them.
    async fn definitions_are_current(&self) -> anyhow::Result<bool> {
        let specs = "-f $NEW/crds -o jsonpath={..spec.versions}";
        let found = self.shell(&format!("kubectl get --ignore-not-found {specs}")).await?;
        let apply = "kubectl apply --server-side --force-conflicts --dry-run=server";
        ensure!(found.contains("openAPIV3Schema"), "there are no definitions");
        Ok(found == self.shell(&format!("{apply} {specs}")).await?)
    }

    async fn remove_everything(&self) -> anyhow::Result<()> {
        let uninstall = "helm -n weir uninstall weir --no-hooks --ignore-not-found";
        self.shell(&format!("{uninstall}\nkubectl delete --ignore-not-found -f $NEW/crds"))
            .await
            .map(drop)
    }
}
