//! Renders the chart with each of its values, and compares it, with all options enabled, with the
//! recorded one. `WEIR_BLESS=1` records it.

use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;
use weir_e2e::render::{WITH_HOOKS, documents, helms, objects, rendered, template};

/// Renders the chart with all hooks and these values.
fn with(values: &Value) -> Vec<String> {
    let values = values.as_object().unwrap().iter().map(|(name, value)| format!("{name}={value}"));
    rendered("upgradeDefinitions=true", &["--set-json", &values.collect::<Vec<_>>().join(",")])
}

/// Returns the metadata and the spec of each pod: the operator's first, then Jobs, then the test.
fn pods(rendered: &str) -> Vec<Value> {
    let owners = [documents(rendered, "Deployment"), documents(rendered, "Job")].concat();
    let templates = owners.iter().map(|owner| owner["spec"]["template"].clone());
    templates.chain(documents(rendered, "Pod")).collect()
}

/// Returns the spec of the default cluster.
fn cluster(rendered: &str) -> Value {
    documents(rendered, "StreamCluster")[0]["spec"].clone()
}

/// Returns the variable of the first container of a pod.
fn variable<'a>(pod: &'a Value, name: &str) -> &'a Value {
    let all = pod["spec"]["containers"][0]["env"].as_array().unwrap();
    all.iter()
        .find(|variable| variable["name"] == name)
        .map_or(&Value::Null, |found| &found["value"])
}

/// Copies the chart to a new folder.
fn copy_of_chart(name: &str) -> PathBuf {
    let copy = std::env::temp_dir().join(format!("weir-{name}-{}", std::process::id()));
    let _ = std::fs::remove_dir_all(&copy);
    let copied = Command::new("cp").arg("-r").arg(weir_e2e::chart()).arg(&copy).status();
    assert!(copied.unwrap().success());
    copy
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn the_number_of_brokers_is_left_to_others_unless_it_is_set() {
    for (value, wanted) in [
        ("cluster.create=true", serde_json::Value::Null),
        ("cluster.brokers=null", serde_json::Value::Null),
        ("cluster.brokers=5", 5.into()),
    ] {
        for text in rendered(value, &[]) {
            let cluster = documents(&text, "StreamCluster").remove(0);
            assert_eq!(cluster["spec"]["brokers"], wanted, "{value}");
            assert_eq!(cluster["spec"]["storage"]["size"], "10Gi", "the rest is there");
        }
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn hibernation_lost_volumes_and_deletion_protection_are_rendered_only_if_they_are_set() {
    for text in rendered("cluster.hibernated=false", &[]) {
        assert!(cluster(&text)["hibernated"].is_null(), "an earlier operator would refuse it");
        assert_eq!(cluster(&text)["storage"], json!({"size": "10Gi"}));
        assert!(documents(&text, "ValidatingAdmissionPolicy").is_empty());
    }
    let all = "cluster.hibernated=true,cluster.acceptDataLoss.id=outage-1,\
        cluster.storage.replaceLostVolumes.after=30m,\
        deletionProtection=true,watchNamespaces={shop}";
    for text in rendered(all, &[]) {
        assert_eq!(cluster(&text)["hibernated"], true);
        assert_eq!(cluster(&text)["acceptDataLoss"]["id"], "outage-1");
        assert_eq!(cluster(&text)["storage"]["replaceLostVolumes"]["after"], "30m");
        let binding = documents(&text, "ValidatingAdmissionPolicyBinding").remove(0);
        let selector = &binding["spec"]["matchResources"]["namespaceSelector"];
        assert_eq!(selector["matchExpressions"][0]["values"], json!(["weir", "shop"]));
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn secrets_of_a_private_registry_are_in_every_pod() {
    for text in with(&json!({"pullSecrets": [{"name": "registry"}]})) {
        let specs = pods(&text).into_iter().map(|pod| pod["spec"].clone());
        let specs: Vec<_> = specs.chain([cluster(&text)]).collect();
        assert_eq!(specs.len(), 5, "the operator, three hooks, and the cluster's pods");
        for spec in specs {
            assert_eq!(spec["imagePullSecrets"][0]["name"], "registry", "{spec}");
        }
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn each_security_mode_is_a_valid_cluster_with_a_test_pod_that_fits_it() {
    for (mode, wanted) in [
        ("", "Enforce Required [ServiceAccount, Certificate]"),
        ("Enforce", "Enforce Required [ServiceAccount, Certificate]"),
        ("Optional", "Audit Optional [ServiceAccount, Certificate, Anonymous]"),
        ("Off", "Off Off [Anonymous]"),
    ] {
        for text in rendered(&format!("security.mode={mode},security.audit.sessions=true"), &[]) {
            let cluster = documents(&text, "StreamCluster").remove(0);
            let cluster: weir_crds::StreamCluster = serde_json::from_value(cluster).unwrap();
            // an upgrade with the default values must not lock out the clients of an open cluster
            assert_eq!(cluster.spec.listeners.is_empty(), mode.is_empty());
            let settings = cluster.spec.settings("weir").unwrap();
            let (grants, port) = (settings.authorization, &settings.listeners[0]);
            assert_eq!(
                format!("{:?} {:?} {:?}", grants.mode, port.tls, port.authentication),
                wanted
            );
            assert!(settings.audit_sessions && grants.same_namespace.len() == 3);
            let pod = documents(&text, "Pod").remove(0);
            assert_eq!(pod.to_string().contains(&cluster.audience()), mode != "Off");
        }
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn the_amqp_listener_has_the_security_of_the_mode_and_accepts_passwords_with_tls() {
    for (mode, wanted) in [
        ("", "Required [ServiceAccount, Certificate, Plain]"),
        ("Optional", "Optional [ServiceAccount, Certificate, Anonymous, Plain]"),
        ("Off", "Off [Anonymous]"),
    ] {
        for text in rendered(&format!("security.mode={mode},cluster.amqp.enabled=true"), &[]) {
            let spec: weir_crds::StreamClusterSpec =
                serde_json::from_value(cluster(&text)).unwrap();
            let amqp = spec.settings("weir").unwrap().listeners.remove(1);
            assert_eq!((amqp.protocol.row().name, amqp.port), ("amqp", Some(5672)));
            assert_eq!(format!("{:?} {:?}", amqp.tls, amqp.authentication), wanted);
        }
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn stomp_has_the_security_of_amqp_and_zmtp_has_only_passwords_without_tls() {
    let zmtp = "cluster.zmtp.enabled=true,cluster.zmtp.topic=jobs";
    for (security, wanted) in [
        (
            "cluster.zmtp.allowPlaintextCredentials=true",
            ["Required [ServiceAccount, Certificate, Plain] None", "Off [Plain] Some(\"jobs\")"],
        ),
        ("security.mode=Off", ["Off [Anonymous] None", "Off [Anonymous] Some(\"jobs\")"]),
    ] {
        for text in rendered(&format!("{security},cluster.stomp.enabled=true,{zmtp}"), &[]) {
            let spec: weir_crds::StreamClusterSpec =
                serde_json::from_value(cluster(&text)).unwrap();
            let listeners = spec.settings("weir").unwrap().listeners.split_off(1);
            let found = listeners
                .iter()
                .map(|l| format!("{:?} {:?} {:?}", l.tls, l.authentication, l.topic));
            assert_eq!(Vec::from_iter(found), wanted);
        }
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn secrets_and_workloads_are_granted_only_in_the_listed_namespaces() {
    for text in rendered("secretNamespaces={shop,weir}", &[]) {
        let bound = |kind: &str| -> Vec<_> {
            let all = documents(&text, kind).into_iter();
            let found = all.filter(|b| b["roleRef"]["name"] == "weir-operator-secrets");
            found.map(|binding| binding["metadata"]["namespace"].clone()).collect()
        };
        assert_eq!(bound("RoleBinding"), ["weir", "shop"]);
        assert!(bound("ClusterRoleBinding").is_empty());
        let roles = |verb: &str, resource: &str| -> Vec<_> {
            let has = |list: &serde_json::Value, item: &str| {
                list.as_array().is_some_and(|list| list.contains(&item.into()))
            };
            let mut all = documents(&text, "ClusterRole");
            all.retain(|role| {
                let mut rules = role["rules"].as_array().unwrap().iter();
                rules.any(|rule| has(&rule["verbs"], verb) && has(&rule["resources"], resource))
            });
            all.iter().map(|role| role["metadata"]["name"].clone()).collect()
        };
        for (verb, resource) in [("get", "secrets"), ("create", "statefulsets"), ("patch", "pods")]
        {
            assert_eq!(roles(verb, resource), ["weir-operator-secrets"]);
        }
        assert_eq!(roles("create", "accesspolicies"), ["weir-admin"]);
        assert_eq!(roles("create", "exchanges"), ["weir-edit"]);
        assert_eq!(roles("create", "queuepolicies"), ["weir-edit"]);
    }
}

/// Returns the settings of a pod that OpenShift's class `restricted-v2` refuses.
fn refused(pod: &serde_json::Value) -> Vec<String> {
    const VOLUMES: [&str; 8] = [
        "configMap",
        "csi",
        "downwardAPI",
        "emptyDir",
        "ephemeral",
        "persistentVolumeClaim",
        "projected",
        "secret",
    ];
    let mut out = Vec::new();
    let mut check = |holds: bool, what: &str| out.extend((!holds).then(|| what.to_owned()));
    let list = |value: &serde_json::Value| value.as_array().cloned().unwrap_or_default();
    for field in ["hostNetwork", "hostPID", "hostIPC"] {
        check(pod[field].is_null(), field);
    }
    for volume in list(&pod["volumes"]) {
        let kinds = volume.as_object().unwrap().keys().filter(|key| *key != "name");
        check(kinds.clone().all(|kind| VOLUMES.contains(&kind.as_str())), "a volume");
    }
    check(pod["securityContext"]["fsGroup"].is_null(), "a group of its own for volumes");
    check(
        pod["securityContext"]["seccompProfile"]["type"] == "RuntimeDefault",
        "a seccomp profile",
    );
    for container in list(&pod["containers"]).iter().chain(&list(&pod["initContainers"])) {
        let context = &container["securityContext"];
        check(context["allowPrivilegeEscalation"] == false, "privilege escalation");
        check(context["privileged"].is_null(), "privileges");
        check(context["capabilities"] == serde_json::json!({"drop": ["ALL"]}), "capabilities");
        check(
            list(&container["ports"]).iter().all(|port| port["hostPort"].is_null()),
            "a port of the host",
        );
        for place in [context, &pod["securityContext"]] {
            check(
                place["runAsUser"].is_null() && place["runAsGroup"].is_null(),
                "a user of its own",
            );
            check(place["seLinuxOptions"].is_null(), "a label of SELinux");
        }
    }
    out
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn no_user_is_asked_for_where_the_platform_chooses_users() {
    let there = ["--api-versions", "security.openshift.io/v1"];
    for (values, more, fixed) in [
        ("openshift=auto", &[][..], true),
        ("openshift=auto", &there[..], false),
        ("openshift=true", &[][..], false),
        ("openshift=false", &there[..], true),
    ] {
        for text in rendered(&format!("upgradeDefinitions=true,{values}"), more) {
            assert_eq!(text.contains("runAsUser: 65532"), fixed, "{values} {more:?}");
            let pods = pods(&text);
            assert_eq!(pods.len(), 4, "the operator, and three hooks");
            for pod in pods.iter().map(|pod| &pod["spec"]) {
                if !fixed {
                    let why = refused(pod);
                    assert!(why.is_empty(), "{values} {more:?}: {why:?} in {pod}");
                }
                assert_eq!(pod["securityContext"]["runAsNonRoot"], true, "{pod}");
            }
        }
    }
}

#[test]
fn the_example_services_meet_the_rules_of_openshift() {
    for language in ["go", "java", "node", "python", "rust"] {
        let file = format!("examples/services/kubernetes/{language}.yaml");
        let pods = pods(&std::fs::read_to_string(weir_e2e::repository().join(file)).unwrap());
        assert_eq!(pods.len(), 2, "a publisher and a consumer");
        for pod in pods {
            assert_eq!(refused(&pod["spec"]), [""; 0], "{pod}");
        }
    }
}

/// Returns a copy of the chart that has its notes in a ConfigMap; `helm template` leaves them out.
fn chart_with_notes() -> PathBuf {
    let copy = copy_of_chart("notes");
    let templates = copy.join("templates");
    let text = std::fs::read_to_string(templates.join("NOTES.txt")).unwrap();
    let named = format!("{{{{ define \"notes\" }}}}{text}{{{{ end }}}}");
    std::fs::write(templates.join("_notes.tpl"), named).unwrap();
    let map = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: notes}\ndata:\n";
    let data = "  notes: {{ include \"notes\" . | quote }}\n";
    std::fs::write(templates.join("notes.yaml"), format!("{map}{data}")).unwrap();
    copy
}

fn notes(chart: &Path, values: &str) -> Vec<String> {
    let read = |rendered: Result<String, String>| {
        let map = documents(&rendered.unwrap(), "ConfigMap").remove(0);
        map["data"]["notes"].as_str().unwrap().to_owned()
    };
    template(chart, &["--set", values]).into_iter().map(read).collect()
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn the_examples_of_the_notes_fit_the_values() {
    let chart = chart_with_notes();
    for (values, example) in [
        ("cluster.brokers=1", "\n  partitions: 6\n  replicas: 1\n---\n"),
        ("cluster.spec.brokers=1", "\n  partitions: 6\n  replicas: 1\n---\n"),
        ("cluster.brokers=3", "\n  partitions: 6\n---\n"),
        ("cluster.brokers=null", "\n  partitions: 6\n---\n"),
        // kubectl 1.30 takes a brace for JSON, and a shell does not end at an indented EOF
        ("cluster.create=true", "<<EOF\napiVersion: weir.dev/v1alpha1\n"),
        ("cluster.create=true", "\nEOF\n"),
        ("podLabels.team=a", r#""team":"a""#),
        ("watchNamespaces={shop}", "outside these namespaces: weir, shop."),
        ("monitoring.podMonitor.enabled=true", "monitoring.podMonitor.labels is empty"),
        ("monitoring.podMonitor.enabled=true", "monitoring.namespaces is empty"),
        ("monitoring.rules.enabled=true", "monitoring.rules.labels is empty"),
        ("pullSecrets[0].name=registry", r#""imagePullSecrets":[{"name":"registry"}]"#),
        ("security.mode=Enforce", r#""audience":"weir.dev/weir/default""#),
        ("security.mode=Optional", "WARNING: security.mode is Optional"),
        ("monitoring.readers[0].namespace=a", "monitoring.readers has no effect"),
        ("cluster.amqp.enabled=true", "amqps://default.weir.svc:5672/weir."),
        ("cluster.amqp.enabled=true,security.mode=Off", "amqp://default.weir.svc:5672/weir."),
        ("cluster.management.enabled=true", "https://default.weir.svc:15672/api/"),
        ("cluster.stomp.enabled=true", "default.weir.svc:61613, with TLS."),
        (
            "cluster.zmtp.enabled=true,cluster.zmtp.topic=jobs,security.mode=Off",
            "topic jobs connect to tcp://default.weir.svc:5555.",
        ),
        ("cluster.http.origins[0]=https://a.org", "cluster.http.origins has no effect"),
        ("monitoring.rules.runbookUrl=https://a.org", "runbookUrl has no effect"),
        ("monitoring.podMonitor.scrapeClass=a", "scrapeClass has no effect"),
        ("console.enabled=true", "logs deployment/weir-console"),
        ("console.enabled=true,console.tokenSecret=a", "with the token of the Secret a."),
        ("console.enabled=true,console.from[0].a=b", "console.from has no effect"),
        ("cluster.create=false", "security have no effect"),
    ] {
        for text in notes(&chart, values) {
            assert!(text.contains(example), "{values}: {text}");
        }
    }
    let complete = "monitoring.namespaces={monitoring},\
        monitoring.podMonitor.enabled=true,monitoring.podMonitor.labels.release=a,\
        monitoring.rules.enabled=true,monitoring.rules.labels.release=a";
    for text in notes(&chart, complete) {
        assert!(!text.contains("WARNING"), "{text}");
    }
    std::fs::remove_dir_all(chart).unwrap();
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn links_to_the_runbook_are_absolute_or_not_there() {
    let links = |values: &str| -> Vec<String> {
        let of = |text: String| {
            text.lines()
                .filter_map(|l| l.trim().strip_prefix("runbook_url: ").map(str::to_owned))
                .collect::<Vec<_>>()
        };
        rendered(values, &[]).into_iter().flat_map(of).collect()
    };
    assert_eq!(links("monitoring.rules.enabled=true"), [""; 0]);
    let with = links(
        "monitoring.rules.enabled=true,monitoring.rules.runbookUrl=https://wiki.example/weir",
    );
    assert!(
        with.len() >= 10 && with.iter().all(|l| l.starts_with("https://wiki.example/weir#weir")),
        "{with:?}"
    );
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn the_chart_renders_as_recorded_and_lint_is_content() {
    let chart = weir_e2e::chart();
    for helm in helms() {
        let lint = ["lint", "--strict", "--kube-version", "1.34.0"];
        let said = Command::new(helm).args(lint).arg(&chart).output().expect("helm");
        assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stdout));
    }
    let on = "monitoring.podMonitor.enabled=true,monitoring.rules.enabled=true,\
              monitoring.dashboards.enabled=true,upgradeDefinitions=true,\
              monitoring.rules.runbookUrl=https://runbook.example/weir";
    let rendered = rendered(on, &[]).remove(0);
    let golden = chart.join("golden/all.yaml");
    if std::env::var_os("WEIR_BLESS").is_some() {
        std::fs::create_dir_all(golden.parent().unwrap()).unwrap();
        std::fs::write(&golden, rendered).unwrap();
    } else {
        let recorded = std::fs::read_to_string(&golden).unwrap_or_default();
        assert!(recorded == rendered, "charts/weir/golden/all.yaml is stale: run `make chart`");
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn a_wrong_value_is_refused_with_its_path() {
    for (bad, path) in [
        ("cluster.brokers=0", "cluster.brokers"),
        ("cluster.storage.size=10GB", "such as `10Gi`"),
        ("cluster.storage.replaceLostVolumes.after=soon", "replaceLostVolumes.after: "),
        ("cluster.storage.size=100Mi", "cluster.storage.size: 100Mi is too small"),
        ("cluster.spec.storage.size=1G", "cluster.spec.storage.size: 1G is too small"),
        ("monitoring.podMonitor.enabled=true,monitoring.podMonitor.interval=often", ".interval:"),
        ("monitoring.rules.enabled=true,monitoring.rules.labels.release=1", "labels.release:"),
        ("image.pullPolicy=Sometimes", "image.pullPolicy"),
        ("cluser.brokers=3", "cluser"),
        ("openshift=maybe", "openshift"),
        ("monitoring.rules.runbookUrl=docs/runbook.md", "monitoring.rules.runbookUrl"),
        ("cluster.networkPolicy.form=x", "cluster.networkPolicy"),
        ("cluster.archive.secretName=bucket", "url"),
        ("cluster.archive.url=s3://a,cluster.archive.secret=b", "cluster.archive"),
        ("cluster.standby.replace=c1", "cluster.standby"),
        ("logFormat=xml", "logFormat"),
        ("operator.logLevel=inof", "operator.logLevel"),
        ("security.mode=false", "security.mode"),
        ("security.sameNamespace={Administer}", "security.sameNamespace"),
        ("secretNamespaces={*}", "secretNamespaces"),
        ("watchNamespaces={*}", "watchNamespaces"),
        ("image.digest=latest", "image.digest"),
        ("upgradeDefinitions=true,image.tag=0.1.0", "image.tag: version 0.1.0 lacks"),
        ("image.registry=https://a.org", "image.registry"),
        ("global.imageRegistry=https://a.org", "global.imageRegistry"),
        ("commonLabels.team=a b", "commonLabels.team"),
        ("podAnnotations.inject=false", "podAnnotations.inject"),
        ("rbac.create=no", "rbac.create"),
        ("operator.affinity.node.a=b", "operator.affinity"),
        ("operator.extraEnv[0].value=a", "operator.extraEnv"),
        ("operator.topologySpreadConstraints[0].maxSkew=1", "operator.topologySpreadConstraints"),
        ("monitoring.scrapeAnnotations=true,monitoring.authentication=true", "scrapeAnnotations"),
        ("cluster.spec.storage.sizee=1Gi", "cluster.spec.storage.sizee: the field is unknown"),
        ("cluster.spec.storage.size=lots", "cluster.spec.storage.size: \"lots\" has the wrong"),
        ("cluster.spec.brokers=0", "cluster.spec.brokers: 0 is too small"),
        ("cluster.spec.brokers=1001", "cluster.spec.brokers: 1001 is too large"),
        ("cluster.spec.paused=yes", "cluster.spec.paused: \"yes\" is of type string"),
        ("cluster.spec.deletionPolicy=Keep", "cluster.spec.deletionPolicy: \"Keep\" is unknown"),
        ("cluster.disruptionBudget.maxUnavailable=2", "maxUnavailable: 2 is too large"),
        ("cluster.probes.readiness.periodSeconds=9", "probes.readiness: the field is unknown"),
        ("cluster.resources.limit.memory=1Gi", "cluster.resources.limit:"),
        ("cluster.nodeSelector.ssd=true", "cluster.nodeSelector.ssd:"),
        ("security.listeners[0].name=a,security.listeners[0].prot=a", "listeners[0].prot:"),
        ("security.audit.session=true", "security.audit.session:"),
        ("console.hosts={https://a.org}", "console.hosts"),
        ("console.namespaces={*}", "console.namespaces"),
        ("console.enabled=true,console.hosts={a.org}", "console.hosts needs console.tokenSecret"),
        ("console.enabled=true,console.schemaRegistry.caConfigMap=a", "needs its url"),
        ("console.enabled=true,console.schemas.configMap=a", "needs both configMap and topics"),
        ("console.enabled=true,cluster.create=false", "console.enabled needs cluster.create"),
    ] {
        for result in template(&weir_e2e::chart(), &["--set", bad]) {
            let error = result.expect_err(bad);
            // Helm 4 separates the parts of a path with slashes
            assert!(error.replace('/', ".").contains(path), "{bad}: {error}");
        }
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn common_labels_are_on_every_object_and_those_of_pods_on_every_pod() {
    let enabled = json!({"enabled": true});
    for text in with(&json!({
        "commonLabels": {"team": "a", "app.kubernetes.io/name": "other"},
        "commonAnnotations": {"owner": "b"},
        "podLabels": {"tier": "c"},
        "podAnnotations": {"note": "d"},
        "serviceAccount": {"annotations": {"role": "e"}},
        "watchNamespaces": ["shop"],
        "monitoring": {"podMonitor": enabled, "rules": enabled, "dashboards": enabled},
    })) {
        let pods = [pods(&text), vec![cluster(&text)["template"].clone()]].concat();
        for object in objects(&text).iter().chain(&pods) {
            let (labels, annotations) =
                (&object["metadata"]["labels"], &object["metadata"]["annotations"]);
            assert!(labels["team"] == "a" && annotations["owner"] == "b", "{}", object["metadata"]);
            assert_ne!(labels["app.kubernetes.io/name"], "other", "selectors depend on it");
            let is_pod = pods.contains(object);
            assert_eq!((labels["tier"] == "c", annotations["note"] == "d"), (is_pod, is_pod));
        }
        let account = documents(&text, "ServiceAccount").remove(0);
        assert_eq!(account["metadata"]["name"], "weir-operator");
        assert_eq!(account["metadata"]["annotations"]["role"], "e");
    }
}

/// Returns the objects of a kind that belong to the console.
fn of_console(rendered: &str, kind: &str) -> Vec<Value> {
    let is_own =
        |object: &Value| object["metadata"]["labels"]["app.kubernetes.io/name"] == "weir-console";
    documents(rendered, kind).into_iter().filter(is_own).collect()
}

/// Returns the namespace and the actions of each policy of the console.
fn grants_of_console(rendered: &str) -> Vec<Value> {
    let grant = |policy: Value| {
        let typed: weir_crds::access::AccessPolicy =
            serde_json::from_value(policy.clone()).unwrap();
        let subjects = &typed.validate().unwrap().rules[0].subjects;
        assert_eq!(*subjects, ["system:serviceaccount:weir:weir-console"]);
        json!([policy["metadata"]["namespace"], policy["spec"]["rules"][0]["allow"]])
    };
    of_console(rendered, "AccessPolicy").into_iter().map(grant).collect()
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn the_console_is_off_by_default_and_then_only_reads_and_listens_on_loopback() {
    assert!(rendered("cluster.create=true", &[]).iter().all(|text| !text.contains("weir-console")));
    for text in rendered("console.enabled=true,openshift=true,podLabels.team=a", &[]) {
        let pod = &of_console(&text, "Deployment")[0]["spec"]["template"];
        let command = json!(["/usr/local/bin/weir", "console", "--listen=127.0.0.1:7429"]);
        assert_eq!(pod["spec"]["containers"][0]["command"], command);
        assert_eq!(refused(&pod["spec"]), [""; 0]);
        assert_eq!(pod["metadata"]["labels"]["team"], "a");
        let account = &of_console(&text, "ServiceAccount")[0]["metadata"]["name"];
        assert_eq!(&pod["spec"]["serviceAccountName"], account);
        assert_eq!(grants_of_console(&text), [json!(["weir", ["Describe", "Read"]])]);
        assert!(["Service", "NetworkPolicy"].iter().all(|kind| of_console(&text, kind).is_empty()));
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn a_console_with_hosts_has_a_service_a_token_and_the_policies_that_it_needs() {
    let peers = json!([{"namespaceSelector": {"matchLabels": {"name": "ingress"}}}]);
    let console = json!({"enabled": true, "allowChanges": true, "namespaces": ["shop", "weir"],
        "tokenSecret": "own", "hosts": ["a.org"], "from": peers,
        "resources": {"limits": {"memory": "1Gi"}}});
    for text in with(&json!({"console": console, "cluster.networkPolicy.from": peers})) {
        let pod = &of_console(&text, "Deployment")[0]["spec"]["template"];
        let container = &pod["spec"]["containers"][0];
        let command = json!([
            "/usr/local/bin/weir",
            "console",
            "--listen=[::]:7429",
            "--allow-changes",
            "--allowed-host=a.org",
            "--console-token-file=/var/run/secrets/console/token"
        ]);
        assert_eq!(container["command"], command);
        assert_eq!(container["resources"], console["resources"]);
        assert_eq!(container["volumeMounts"][1]["mountPath"], "/var/run/secrets/console");
        assert_eq!(pod["spec"]["volumes"][1]["secret"]["secretName"], "own");
        let actions = json!(["Describe", "Read", "Publish", "Seek"]);
        assert_eq!(grants_of_console(&text), [json!(["weir", actions]), json!(["shop", actions])]);
        let selector = &of_console(&text, "Service")[0]["spec"]["selector"];
        let labels = &pod["metadata"]["labels"];
        assert!(selector.as_object().unwrap().iter().all(|(name, value)| labels[name] == *value));
        let policies = of_console(&text, "NetworkPolicy");
        assert_eq!(
            policies[0]["spec"]["ingress"],
            json!([{"ports": [{"port": 7429}], "from": peers}])
        );
        let own = json!([{"ports": [{"port": 7420}], "from": [{"podSelector": {"matchLabels": selector}}]}]);
        assert_eq!(policies[1]["spec"]["ingress"], own);
    }
    let open =
        json!({"console": console, "cluster.networkPolicy.enabled": false, "security.mode": "Off"});
    assert!(with(&open).iter().all(|text| of_console(text, "NetworkPolicy").is_empty()));
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn a_parent_chart_switches_weir_on_and_off_with_its_usual_condition() {
    let parent = tempfile::tempdir().unwrap();
    let dependency = json!({"name": "weir", "version": "*", "condition": "weir.enabled"});
    let chart = json!({"apiVersion": "v2", "name": "parent", "version": "1.0.0",
        "dependencies": [dependency]});
    std::fs::write(parent.path().join("Chart.yaml"), chart.to_string()).unwrap();
    std::fs::create_dir(parent.path().join("charts")).unwrap();
    std::fs::rename(copy_of_chart("subchart"), parent.path().join("charts/weir")).unwrap();

    for (value, clusters) in [("weir.enabled=true", 1), ("weir.enabled=false", 0)] {
        for text in template(parent.path(), &["--set", value]) {
            assert_eq!(documents(&text.unwrap(), "StreamCluster").len(), clusters, "{value}");
        }
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn jobs_stay_out_of_service_meshes() {
    for text in with(&json!({
        "podLabels": {"sidecar.istio.io/inject": "true"},
        "podAnnotations": {"linkerd.io/inject": "enabled"},
        "backup": {"enabled": true, "target": "s3://b/"},
    })) {
        let mut jobs = documents(&text, "Job");
        jobs.push(documents(&text, "CronJob")[0]["spec"]["jobTemplate"].clone());
        assert_eq!(jobs.len(), 3);
        for job in jobs {
            let metadata = &job["spec"]["template"]["metadata"];
            assert_eq!(metadata["labels"]["sidecar.istio.io/inject"], "false");
            assert_eq!(metadata["annotations"]["linkerd.io/inject"], "disabled");
        }
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn hooks_run_where_the_operator_runs() {
    let pool = json!([{"key": "pool", "operator": "Exists"}]);
    let nodes = json!({"requiredDuringSchedulingIgnoredDuringExecution":
        {"nodeSelectorTerms": [{"matchExpressions": pool}]}});
    let apart = json!({"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "a"}]});
    let operator = json!({
        "nodeSelector": {"kubernetes.io/arch": "amd64"},
        "tolerations": pool,
        "priorityClassName": "high",
        "affinity": {"nodeAffinity": nodes, "podAntiAffinity": apart},
        "resources": {"requests": {"cpu": "1"}},
    });
    for text in with(&json!({"operator": operator})) {
        for (index, pod) in pods(&text).iter().enumerate() {
            let spec = &pod["spec"];
            for field in ["nodeSelector", "tolerations", "priorityClassName"] {
                assert_eq!(spec[field], operator[field], "{pod}");
            }
            assert_eq!(spec["containers"][0]["resources"]["requests"]["cpu"], "1");
            assert_eq!(spec["affinity"]["nodeAffinity"], nodes);
            assert_eq!(spec["affinity"]["podAntiAffinity"] == apart, index == 0, "{pod}");
        }
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn the_replicas_of_the_operator_are_spread_and_evicted_one_at_a_time() {
    let zones = json!({"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"});
    let mut others = zones.clone();
    others["labelSelector"] = json!({"matchLabels": {"a": "b"}});
    for text in with(&json!({"operator": {"topologySpreadConstraints": [zones, others]}})) {
        let selector = &documents(&text, "Deployment")[0]["spec"]["selector"];
        let mut own = zones.clone();
        own["labelSelector"] = selector.clone();
        assert_eq!(pods(&text)[0]["spec"]["topologySpreadConstraints"], json!([own, others]));
        let budget = &documents(&text, "PodDisruptionBudget")[0]["spec"];
        assert_eq!((&budget["selector"], &budget["maxUnavailable"]), (selector, &json!(1)));
    }
    for text in rendered("operator.podDisruptionBudget.enabled=false", &[]) {
        assert!(documents(&text, "PodDisruptionBudget").is_empty());
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn the_operator_and_its_jobs_get_further_variables_and_volumes() {
    let volumes = json!([{"name": "ca", "configMap": {"name": "ca"}}]);
    let mounts = json!([{"name": "ca", "mountPath": "/ca"}]);
    for text in with(&json!({"operator": {
        "extraEnv": [{"name": "NO_PROXY", "value": "*"}],
        "extraVolumes": volumes,
        "extraVolumeMounts": mounts,
        "logLevel": "off",
    }})) {
        for pod in &pods(&text)[..3] {
            assert_eq!(variable(pod, "NO_PROXY"), "*");
            assert_eq!(pod["spec"]["volumes"], volumes);
            assert_eq!(pod["spec"]["containers"][0]["volumeMounts"], mounts);
        }
        // Helm reads YAML 1.1, in which the plain word is a boolean
        assert!(text.contains("value: \"off\"") && !text.contains("value: off"));
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn the_format_of_logs_reaches_the_operator_its_jobs_and_the_cluster() {
    for text in with(&json!({"logFormat": "json"})) {
        for pod in &pods(&text)[..3] {
            assert_eq!(variable(pod, "WEIR_LOG_FORMAT"), "json");
        }
        assert_eq!(cluster(&text)["logFormat"], "json");
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn scrape_annotations_are_on_the_pods_that_have_metrics() {
    for text in with(&json!({"monitoring": {"scrapeAnnotations": true}})) {
        let pods = [pods(&text), vec![cluster(&text)["template"].clone()]].concat();
        let is_scraped = |pod: &Value| {
            let annotations = &pod["metadata"]["annotations"];
            annotations["prometheus.io/scrape"] == "true"
                && annotations["prometheus.io/port"] == "9464"
        };
        assert_eq!(Vec::from_iter(pods.iter().map(is_scraped)), [true, false, false, false, true]);
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn the_registry_is_in_the_image_of_every_pod() {
    for (values, name) in [
        ("image.registry=", "weir"),
        ("image.repository=a.org/team/weir", "a.org/team/weir"),
        ("image.registry=b.org:5000/team/", "b.org:5000/team/weir"),
        ("image.registry=b.org,global.imageRegistry=c.org", "c.org/weir"),
        ("image.repository=a.org/team/weir,global.imageRegistry=c.org", "c.org/team/weir"),
        ("image.repository=team/weir,image.registry=b.org", "b.org/team/weir"),
    ] {
        let image = format!("{name}:{}", env!("CARGO_PKG_VERSION"));
        for text in rendered(&format!("upgradeDefinitions=true,{values}"), &[]) {
            let pods = pods(&text);
            assert_eq!(*variable(&pods[0], "WEIR_BROKER_IMAGE"), image);
            assert!(pods.iter().all(|pod| pod["spec"]["containers"][0]["image"] == image));
        }
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn the_spec_of_the_cluster_wins_over_all_other_values() {
    for text in with(&json!({
        "podLabels": {"team": "a", "tier": "b"},
        "cluster": {"brokers": 3, "networkPolicy": {"enabled": true}, "spec": {
            "brokers": 5,
            "storage": {"className": "fast"},
            "allowedNamespaces": [],
            "networkPolicy": {"enabled": false},
            "listeners": [{"name": "grpc", "port": 7000}],
            "placement": {"whenUnsatisfiable": "DoNotSchedule"},
            "topicDefaults": {"retention": {"bytes": 10_000_000_000_u64}},
            "template": {"metadata": {"labels": {"tier": "c"}}, "spec": {"priorityClassName": "d"}},
        }},
    })) {
        let spec = cluster(&text);
        assert_eq!(spec["brokers"], 5);
        assert_eq!(spec["storage"], json!({"size": "10Gi", "className": "fast"}));
        assert_eq!(spec["allowedNamespaces"], json!([]));
        assert_eq!(spec["networkPolicy"]["enabled"], false);
        assert_eq!(spec["topicDefaults"]["retention"]["bytes"], 10_000_000_000_u64);
        assert_eq!(spec["template"]["metadata"]["labels"], json!({"team": "a", "tier": "c"}));
        assert_eq!(spec["template"]["spec"]["priorityClassName"], "d");
        assert_eq!(variable(&pods(&text)[3], "WEIR_SERVER"), "default.weir.svc:7000");
        serde_json::from_value::<weir_crds::StreamClusterSpec>(spec).unwrap();
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn an_operator_that_watches_some_namespaces_has_roles_only_in_these() {
    for text in with(&json!({"watchNamespaces": ["shop"], "secretNamespaces": ["bank"]})) {
        let named = |kind: &str, name: &str| -> Vec<_> {
            documents(&text, kind).into_iter().filter(|o| o["metadata"]["name"] == name).collect()
        };
        for kind in ["Role", "RoleBinding"] {
            let all = named(kind, "weir-operator-watch");
            let namespaces: Vec<_> = all.iter().map(|o| &o["metadata"]["namespace"]).collect();
            assert_eq!(namespaces, ["weir", "shop", "bank"]);
        }
        assert!(named("Role", "weir-operator-watch")[0]["rules"].to_string().contains("topics"));
        let everywhere = named("ClusterRole", "weir-operator").remove(0);
        let rules = everywhere["rules"].as_array().unwrap().iter();
        let resources: Vec<_> = rules.filter_map(|rule| rule.get("resources")).collect();
        assert_eq!(resources, [&json!(["nodes"]), &json!(["persistentvolumes"])]);
        for pod in &pods(&text)[..3] {
            assert_eq!(variable(pod, "WEIR_WATCH_NAMESPACES"), "weir,shop,bank");
        }
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn roles_can_be_left_to_an_administrator() {
    for text in with(&json!({"rbac": {"create": false}, "watchNamespaces": ["shop"]})) {
        assert!(!text.contains("rbac.authorization.k8s.io"));
        assert_eq!(documents(&text, "ServiceAccount").len(), 2);
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn a_tool_that_knows_no_hooks_gets_none() {
    for text in template(&weir_e2e::chart(), &[]) {
        assert!(!text.unwrap().contains("helm.sh/hook"));
    }
    // Argo CD applies the definitions itself
    for text in rendered("upgradeDefinitions=auto", &["--include-crds"]) {
        assert_eq!(documents(&text, "CustomResourceDefinition").len(), 7);
        let jobs = documents(&text, "Job");
        assert_eq!(
            Vec::from_iter(jobs.iter().map(|job| &job["metadata"]["name"])),
            ["weir-retire"]
        );
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn a_version_with_a_revision_is_a_valid_label() {
    let chart = copy_of_chart("revision");
    let description = std::fs::read_to_string(chart.join("Chart.yaml")).unwrap();
    let version = format!("\nversion: {}", env!("CARGO_PKG_VERSION"));
    let revision = format!("{version}+{}", "75e0bd3a".repeat(8));
    std::fs::write(chart.join("Chart.yaml"), description.replace(&version, &revision)).unwrap();
    for text in template(&chart, &[]) {
        let operator = documents(&text.unwrap(), "Deployment").remove(0);
        let label = operator["metadata"]["labels"]["helm.sh/chart"].as_str().unwrap();
        assert!(label.contains("_75e0bd3a") && label.len() == 63, "{label}");
    }
    std::fs::remove_dir_all(chart).unwrap();
}

/// `helm upgrade --reuse-values` takes the defaults of the previous chart instead of the new ones.
#[test]
#[ignore = "needs Helm: make e2e"]
fn new_values_have_their_defaults_when_they_are_missing() {
    let chart = copy_of_chart("reused");
    let released = weir_e2e::repository().join("tests/released/interfaces/0.1.0/chart.tgz");
    let shown = Command::new(&helms()[0]).args(["show", "values"]).arg(released).output().unwrap();
    assert!(shown.status.success());
    std::fs::write(chart.join("values.yaml"), shown.stdout).unwrap();
    let on = "monitoring.podMonitor.enabled=true,monitoring.rules.enabled=true,\
              monitoring.dashboards.enabled=true";
    let reused = template(&chart, &[WITH_HOOKS, ["--set", on]].concat());
    for (reused, fresh) in reused.into_iter().zip(rendered(on, &[])) {
        assert_eq!(objects(&reused.unwrap()), objects(&fresh));
    }
    std::fs::remove_dir_all(chart).unwrap();
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn the_job_for_backups_is_an_administrator_and_exists_only_on_request() {
    for text in rendered("cluster.create=true", &[]) {
        assert!(!text.contains("weir-backup"));
    }
    let backup = serde_json::json!({"enabled": true, "target": "s3://b/", "topics": ["a/*"],
        "skipUnavailable": true, "extraVolumes": [{"name": "ca", "configMap": {"name": "ca"}}],
        "extraVolumeMounts": [{"name": "ca", "mountPath": "/ca"}],
        "schedule": "@hourly", "secretName": "s3", "extraEnv": [{"name": "AWS_REGION", "value": "r"}]});
    for text in with(&serde_json::json!({"backup": backup})) {
        let job = &documents(&text, "CronJob")[0];
        let pod = &job["spec"]["jobTemplate"]["spec"]["template"];
        let container = &pod["spec"]["containers"][0];
        assert_eq!(job["spec"]["schedule"], "@hourly");
        assert_eq!(
            container["command"].as_array().unwrap()[1..],
            ["backup", "s3://b/", "--topic=a/*", "--skip-unavailable"]
        );
        for list in [&pod["spec"]["volumes"], &container["volumeMounts"]] {
            assert_eq!([&list[0]["name"], &list[1]["name"]], ["weir", "ca"]);
        }
        assert_eq!(container["envFrom"][0]["secretRef"]["name"], "s3");
        assert_eq!(variable(pod, "AWS_REGION"), "r");
        let namespace = job["metadata"]["namespace"].as_str().unwrap();
        let account = &cluster(&text)["authorization"]["administrators"][0]["serviceAccount"];
        assert_eq!(*account, format!("{namespace}/weir-backup"));
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn backups_go_to_any_cloud_or_a_volume_and_only_their_pod_gets_its_labels() {
    for target in ["gs://b/", "az://c/weir/", "file:///backups/"] {
        let backup = json!({"enabled": true, "target": target,
            "podLabels": {"azure.workload.identity/use": "true"},
            "extraVolumes": [{"name": "b", "persistentVolumeClaim": {"claimName": "b"}}],
            "extraVolumeMounts": [{"name": "b", "mountPath": "/backups"}]});
        for text in with(&json!({"backup": backup})) {
            let pod = &documents(&text, "CronJob")[0]["spec"]["jobTemplate"]["spec"]["template"];
            assert_eq!(pod["spec"]["containers"][0]["command"][2], target);
            let owns_volumes = pod["spec"]["securityContext"]["fsGroup"] == 65532;
            assert_eq!(owns_volumes, target.starts_with("file:"));
            assert_eq!(pod["metadata"]["labels"]["azure.workload.identity/use"], "true");
            assert_eq!(text.matches("azure.workload.identity/use").count(), 1);
        }
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn a_backup_to_a_path_outside_its_volumes_is_refused() {
    let values =
        "backup.enabled=true,backup.target=file:///b2/,backup.extraVolumeMounts[0].mountPath=/b";
    for result in template(&weir_e2e::chart(), &["--set", values]) {
        assert!(result.unwrap_err().contains("backup.target is on no volume"));
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn brokers_that_admit_only_listed_clients_admit_the_backup() {
    let backup = json!({"enabled": true, "target": "s3://b/"});
    let from = json!([{"podSelector": {"matchLabels": {"app": "shop"}}}]);
    for text in with(&json!({"backup": backup, "cluster.networkPolicy.from": from})) {
        let pods = json!({"matchLabels": {"app.kubernetes.io/name": "weir-backup"}});
        let ingress = json!([{"ports": [{"port": 7420}], "from": [{"podSelector": pods}]}]);
        assert_eq!(documents(&text, "NetworkPolicy")[0]["spec"]["ingress"], ingress);
    }

    // Without the brokers' own policy, this one would shut out every other client.
    let disabled = json!({"enabled": false, "from": from});
    for text in with(&json!({"backup": backup, "cluster.networkPolicy": disabled})) {
        assert!(documents(&text, "NetworkPolicy").is_empty());
    }
}

#[test]
#[ignore = "needs Helm: make e2e"]
fn a_backup_that_hangs_ends_before_the_next_one_unless_that_is_switched_off() {
    for (more, deadline) in [
        ("", json!(82_800)),
        (",backup.deadlineSeconds=null", json!(82_800)),
        (",backup.deadlineSeconds=3000000", json!(3_000_000)),
        (",backup.deadlineSeconds=0", Value::Null),
    ] {
        for text in rendered(&format!("backup.enabled=true,backup.target=s3://b/{more}"), &[]) {
            let job = &documents(&text, "CronJob")[0]["spec"]["jobTemplate"]["spec"];
            assert_eq!(job["activeDeadlineSeconds"], deadline, "{more}");
        }
    }
}
