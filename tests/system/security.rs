//! `weir serve --secure` with the real client and command line.

mod administration;

use crate::cluster;
use serde_json::Value;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use weir_client::consumer::Pull;
use weir_client::producer::Producer;
use weir_client::subscriber::Subscriber;
use weir_client::{Builder, Client, Credential, Error, Record};
use weir_harness::{
    Cluster, PATIENCE, Process, eventually, eventually_blocking, eventually_is, free_address,
    program, setting,
};
use weir_proto::now_ms;
use weir_proto::v1::SubscriptionMode::Exclusive;
use weir_security::jwt::{Claims, LEEWAY_MS, Signer};
use weir_tls::{Identity, Leaf};

const HOUR: Duration = Duration::from_secs(3_600);
const USER: &str = "{apiVersion: weir.dev/v1alpha1, kind: StreamUser, metadata: {name: erp},
  spec: {mechanisms: [SCRAM-SHA-512]}}";
pub(crate) const POLICY: &str =
    "{apiVersion: weir.dev/v1alpha1, kind: AccessPolicy, metadata: {name: erp},
  spec: {rules: [{from: [{user: erp}], allow: [Publish], topics: [t]}]}}";
const WITH_CERTIFICATES: &str = "
listeners: [{name: grpc, authentication: [serviceAccount, certificate, plain]}]
clientCertificates: {bundle: clients.crt}
authorization: {sameNamespace: [Publish, Read, Consume], administrators: ['cert:CN=erp']}";

/// A secure cluster with the topic `t` and its exclusive subscription `s`.
struct Secure {
    cluster: Cluster,
    /// Holds the manifests, the settings, and the files of clients.
    folder: tempfile::TempDir,
    client_ca: Identity,
}

impl Secure {
    async fn start(brokers: u32, settings: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let client_ca = Identity::authority("clients", now_ms(), 1_000 * HOUR).unwrap();
        let ca = client_ca.chain.as_str();
        for (name, text) in
            [("settings", settings), ("clients.crt", ca), ("user.yaml", USER), ("erp.yaml", POLICY)]
        {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        let flags =
            "--token-lifetime 6s --settings settings --manifests . --http-port 0".split(' ');
        let serve = Cluster::builder().brokers(brokers).secure().args(flags).current_dir(&folder);
        let secure = Self { cluster: serve.start(), folder, client_ca };
        let admin = cluster::administrator(&secure.cluster);
        cluster::make_topic(&admin, "t", 1, brokers).await;
        cluster::make_subscription(&admin, "s", "t", Exclusive).await;
        let own = secure.cluster.file("ca_file").with_file_name("");
        std::os::unix::fs::symlink(own, secure.path("own")).unwrap();
        secure.says("whoami AS_USER", "user:default/erp").await;
        secure
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        std::fs::write(self.path("new"), text).unwrap();
        std::fs::rename(self.path("new"), self.path(name)).unwrap();
        self.path(name)
    }

    fn client(&self, identity: impl FnOnce(Builder) -> Builder) -> Client {
        let builder = Client::builder().ca_file(self.cluster.file("ca_file"));
        identity(builder).build(&self.cluster.servers).unwrap()
    }

    /// Returns a token that brokers accept for `life`, which includes their leeway.
    fn token(&self, namespace: &str, life: Duration) -> String {
        let signer = Signer::from_pkcs8(&std::fs::read(self.path("own/issuer.key")).unwrap());
        let issued_ms = now_ms() - LEEWAY_MS;
        let expires_ms = issued_ms + life.as_millis() as u64;
        let claims = Claims { issuer: "weir-serve", audience: "weir-serve", issued_ms, expires_ms };
        signer.unwrap().sign(&claims.service_account(namespace, "job", namespace))
    }

    /// Writes a file with a client certificate and its key.
    fn certificate(&self, lifetime: Duration) -> PathBuf {
        let leaf = Leaf { name: "erp".into(), lifetime, ..Default::default() };
        let Identity { chain, key } = self.client_ca.issue(&leaf, now_ms()).unwrap();
        self.write("erp.pem", &(chain + &key))
    }

    /// Runs `weir` in the folder. Words with `=` are variables. Returns its exit code and output.
    fn weir(&self, line: &str) -> (i32, String) {
        let user = "--user default/erp --password-file own/users/default/erp.password";
        let line =
            line.replace("AS_USER", user).replace("AS_ADMIN", "--token-file own/admin.token");
        let mut weir = Command::new(program());
        weir.current_dir(self.folder.path());
        weir.env("WEIR_SERVER", &self.cluster.servers).env("WEIR_CA_FILE", "own/ca.crt");
        for word in line.split_whitespace() {
            match word.split_once('=') {
                Some((name, value)) => weir.env(name, value),
                None => weir.arg(word),
            };
        }
        let output = weir.output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text)
    }

    #[track_caller]
    fn expect(&self, line: &str, code: i32, part: &str) -> String {
        let (ended, text) = self.weir(line);
        assert!(ended == code && text.contains(part), "weir {line}: exit code {ended}: {text}");
        text
    }

    async fn says(&self, line: &str, part: &str) {
        eventually(line, async || match self.weir(line) {
            (_, text) if text.contains(part) => Ok(()),
            other => Err(other),
        })
        .await;
    }
}

async fn publish(producer: &Producer) -> Result<u64, Error> {
    Ok(producer.send(Record { value: Some("x".into()), ..Default::default() }).await?.await?.offset)
}

/// Returns the addresses at which a port is bound, as the kernel prints them.
fn bound(address: &Value) -> Vec<String> {
    let port: u16 = address.as_str().unwrap().rsplit_once(':').unwrap().1.parse().unwrap();
    let table = Process::this().read("net/tcp");
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let listening = rows.filter(|row| row[3] == "0A");
    listening.filter_map(|row| Some(row[1].strip_suffix(&format!(":{port:04X}"))?.into())).collect()
}

#[tokio::test]
async fn serve_listens_beyond_the_machine_only_on_request_and_only_for_clients() {
    let everywhere = Cluster::builder().args(["--listen", "0.0.0.0:0"]);
    let (code, said) = everywhere.refused();
    let sentence =
        "refusing to listen beyond this machine without authentication: add --secure or --insecure";
    assert!(code == 2 && said.contains(sentence), "{code}: {said}");
    // The peer ports cannot be reached at the advertised address.
    let cluster =
        everywhere.brokers(3).args(["--insecure", "--advertise-host", "127.0.0.2"]).start();
    for broker in cluster.printed["brokers"].as_array().unwrap() {
        assert_eq!(bound(&broker["client"]), ["00000000"]);
        for port in ["peer", "admin", "metrics"] {
            assert_eq!(bound(&broker[port]), ["0100007F"], "{port}");
        }
    }
    let client = Client::new(&cluster.servers).unwrap();
    cluster::make_topic(&client, "t", 1, 3).await;
    cluster::in_sync(&client, "t", 3).await;
    // With a CA, an address without a prefix uses TLS.
    let ca = cluster.data.path().join("ca.crt");
    std::fs::write(&ca, Identity::authority("a", now_ms(), HOUR).unwrap().chain).unwrap();
    let client = Client::builder().ca_file(ca).build(&cluster.servers).unwrap();
    let error = client.connect(PATIENCE).await.unwrap_err().to_string();
    assert!(error.ends_with("does not use TLS; write the address with http://"), "{error}");
}

#[tokio::test]
async fn each_wrong_setup_is_answered_with_what_to_set() {
    let secure = Secure::start(1, WITH_CERTIFICATES).await;
    secure.certificate(HOUR);
    secure.write("job", &secure.token("billing", HOUR));
    secure.write("garbage", "garbage");
    for (setup, remedy) in [
        ("WEIR_CA_FILE=", "requires TLS; set WEIR_CA_FILE"),
        ("WEIR_CA_FILE=clients.crt", "unknown CA; set WEIR_CA_FILE"),
        ("--ca-file garbage", "no valid certificate in PEM format; check WEIR_CA_FILE"),
        ("--tls-server-name other", "use one of its names in the address"),
        ("", "no credential: set WEIR_TOKEN_FILE"),
        ("WEIR_TOKEN_FILE=nowhere", "cannot read the token from nowhere"),
        ("--token-file garbage", "has the audience of this cluster"),
        ("--token-file job --server http://192.0.2.1:7420", "refusing to send a credential"),
        ("--user default/erp", "set both --user and --password-file"),
        ("WEIR_USER=default/erp WEIR_PASSWORD_FILE=garbage", "check WEIR_USER"),
        ("--cert-file erp.pem --key-file own/ca.key", "key belongs to another certificate"),
        ("--cert-file own/serving.crt --key-file own/serving.key", "UnknownCA); check the port"),
        ("--context other WEIR_CONFIG=nowhere", "has no context 'other'"),
    ] {
        let text = secure.expect(&format!("whoami {setup}"), 1, remedy);
        assert!(!text.contains("no answer within"), "it was retried: {text}");
        print!("{text}");
    }
    secure.expect("whoami WEIR_CERT_FILE=erp.pem WEIR_KEY_FILE=erp.pem", 0, "cert:CN=erp");
    let context = serde_json::json!({"contexts": {"job": {"server": secure.cluster.servers,
        "ca-file": "own/ca.crt", "exec": {"command": "cat", "args": ["job"]}}}});
    secure.write("config", &context.to_string());
    let job = "WEIR_CONFIG=config WEIR_CONTEXT=job WEIR_SERVER=127.0.0.1:1";
    for (command, answer) in [
        ("publish default/t", "billing:job may not Publish to default/t"),
        ("publish default/nowhere", "billing:job may not Publish to default/nowhere"),
        ("consume --subscription default/s", "billing:job may not Consume"),
        ("consume --subscription s", "subscription billing/s does not exist"),
        ("access can i Read default/t", "no: system:serviceaccount:billing:job may not Read"),
        ("security status", "may not Administer"),
    ] {
        secure.expect(&format!("{job} {command}"), 1, answer);
    }
    let revoke = "security revoke --principal system:serviceaccount:billing:job AS_ADMIN";
    secure.expect(revoke, 0, "is revoked until");
    secure.says(&format!("{job} whoami"), "check that the token").await;
    secure.expect(&format!("{revoke} --cancel"), 0, "is not revoked");
    secure.says(&format!("{job} whoami"), "namespace billing").await;
}

/// `WEIR_TOKEN_SECONDS=600 WEIR_RENEWAL_SECONDS=3600` runs it with the tokens of Kubernetes.
#[tokio::test(flavor = "multi_thread")]
async fn renewed_tokens_and_certificates_end_no_stream() {
    let seconds = |name, default| Duration::from_secs(setting(name, default));
    let (life, duration) = (seconds("WEIR_TOKEN_SECONDS", 5), seconds("WEIR_RENEWAL_SECONDS", 7));
    let secure = Secure::start(1, WITH_CERTIFICATES).await;
    let admin = cluster::administrator(&secure.cluster);
    for name in ["certificate", "late", "never"] {
        cluster::make_subscription(&admin, name, "t", Exclusive).await;
    }
    let own_token = || std::fs::read(secure.cluster.file("token_file")).unwrap();
    let first_own_token = own_token();
    let renew = || (secure.write("job", &secure.token("default", life)), secure.certificate(life));
    let (token, pem) = renew();
    let client = secure.client(|c| c.token_file(&token).reload_interval(life / 20));
    let certified = secure.client(|c| c.certificate_files(&pem, &pem).reload_interval(life / 20));
    // One client reads its file only after a refusal, and one has no newer token.
    let late = secure.client(|c| c.token_file(&token).reload_interval(100 * HOUR));
    let never = secure.client(|c| c.credentials(Credential::Token(secure.token("default", life))));
    let mut late = Subscriber::open(&late, "late", Default::default()).await.unwrap();
    let mut never = Subscriber::open(&never, "never", Default::default()).await.unwrap();
    // Unlike a Subscriber, a Pull does not reopen its stream.
    let open =
        async |client, name| Pull::open(client, name, "default/t", 0, "c", 10).await.unwrap();
    let mut pulls = [open(&client, "s").await, open(&certified, "certificate").await];
    let producer = Producer::open(&client, "t", Default::default()).await.unwrap();
    let (started, mut renewals, mut offset) = (Instant::now(), 0, 0);
    let mut pace = tokio::time::interval(Duration::from_millis(10));
    while started.elapsed() < duration || renewals < 6 {
        pace.tick().await;
        if started.elapsed() >= life / 5 * (renewals + 1) {
            renew();
            renewals += 1;
        }
        offset = publish(&producer).await.unwrap();
        for pull in &mut pulls {
            let mut messages = Vec::new();
            while messages.is_empty() {
                messages = pull.next().await.unwrap().expect("the stream has not ended");
            }
            let seen: Vec<_> = messages.iter().map(|m| (m.offset, m.delivery_attempt)).collect();
            assert_eq!(seen, [(offset, 1)]);
            pull.answer(&[offset], &[], &[], 1).await.unwrap();
        }
        while let Some(delivered) = late.next().await.map(Result::unwrap) {
            let is_last = delivered.message.offset == offset;
            delivered.ack();
            if is_last {
                break;
            }
        }
    }
    println!("{} messages and {renewals} renewals in {:?}", offset + 1, started.elapsed());
    let refusal = loop {
        if let Err(error) = tokio::time::timeout(PATIENCE, never.next()).await.unwrap().unwrap() {
            break error;
        }
    };
    assert!(matches!(refusal, Error::Refused { code: tonic::Code::Unauthenticated, .. }));
    let mut next = Subscriber::open(&admin, "never", Default::default()).await.unwrap();
    assert_eq!(next.next().await.unwrap().unwrap().message.offset, 0);
    assert!(own_token() != first_own_token, "`weir serve` replaces its tokens");
}

#[tokio::test]
async fn suggested_policies_allow_what_mode_audit_has_seen_and_nothing_else() {
    let secure = Secure::start(1, "authorization: {mode: Audit}").await;
    secure.write("job", &secure.token("billing", HOUR));
    let work = || {
        for command in [
            "bench produce --topic default/t --records 5",
            "bench consume --topic default/t --records 5",
            "bench latency --topic default/t --records 5",
            "bench share --subscription default/s --consumers 1 --records 5",
        ] {
            secure.expect(&format!("{command} --token-file job"), 0, "");
        }
    };
    work();
    assert!(secure.cluster.metric(0, "weir_access_would_deny_total").await > 0.0);
    let policies = secure.expect("access suggest AS_ADMIN", 0, "billing/job");
    print!("{policies}");
    secure.write("suggested.yaml", &policies);
    secure.write("settings", "authorization: {mode: Enforce}");
    secure.says("access who-can Publish t AS_ADMIN", "billing:job").await;
    secure.says("security status AS_ADMIN", "authorization Enforce").await;
    work();
    secure.expect("bench verify --topic default/t --seconds 1 --token-file job", 0, " 0 failed");
    secure.expect("subscription seek default/s --to earliest --token-file job", 1, "may not Seek");
    // Without the manifest, an open producer fails at once, and continues when it returns.
    let job = secure.client(|c| c.token_file(secure.path("job")));
    let producer = Producer::open(&job, "default/t", Default::default()).await.unwrap();
    publish(&producer).await.unwrap();
    std::fs::remove_file(secure.path("suggested.yaml")).unwrap();
    secure.says("access can i Publish default/t --token-file job", "no: ").await;
    for _ in 0..3 {
        let error = publish(&producer).await.unwrap_err();
        assert!(error.to_string().contains("may not Publish to default/t"), "{error}");
        assert!(error.is_denied(), "{error}");
    }
    let requested = secure.expect("access request Publish default/t --token-file job", 0, "");
    secure.write("requested.yaml", &requested);
    eventually("the grant is back", async || publish(&producer).await.map(drop)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_a_secure_cluster_continue_after_a_failover_and_a_restart() {
    let mut secure = Secure::start(3, "{}").await;
    for entry in std::fs::read_dir(secure.path("own")).unwrap().flatten() {
        let mode = entry.metadata().map_or(0, |file| file.permissions().mode());
        assert_eq!(mode & 0o077, 0, "{entry:?}");
    }
    let status = secure.expect("security status AS_ADMIN", 0, "");
    assert_eq!(status.matches("peer and admin: TLS Required").count(), 3, "{status}");
    let user =
        secure.client(|c| c.user("default/erp", secure.path("own/users/default/erp.password")));
    let job = secure.client(|c| c.credentials(Credential::Token(secure.token("default", HOUR))));
    let options = weir_client::producer::Options { deadline: PATIENCE, ..Default::default() };
    let producer = Producer::open(&user, "t", options).await.unwrap();
    let mut subscriber = Subscriber::open(&job, "s", Default::default()).await.unwrap();
    let mut exchange = async |offset| {
        assert_eq!(publish(&producer).await.unwrap(), offset);
        while subscriber.next().await.unwrap().unwrap().message.offset < offset {}
    };
    exchange(0).await;
    cluster::in_sync(&job, "t", 3).await;
    secure.cluster.kill(&cluster::leader(&job, "t").await.1);
    let killed = Instant::now();
    exchange(1).await;
    println!("the next message arrived after {:?}", killed.elapsed());
    // Brokers forget the tokens of SCRAM. The CA and the issuer stay.
    secure.cluster = secure.cluster.kill_all().start();
    exchange(2).await;
    std::fs::remove_file(secure.path("user.yaml")).unwrap();
    secure.says("whoami AS_USER", "check WEIR_USER").await;
}

/// Answers like kubectl, and records the calls and the created pod.
const KUBECTL: &str = r#"#!/bin/sh
echo "$@" >> calls
case "$*" in
  "create -f -"*) cat > pod ;;
  "create token"*) echo secret ;;
  "config current-context") echo west ;;
  "get statefulset/default-broker -n weir"*)
    echo '{"containers": [{"name": "proxy"}, {"name": "broker", "image": "weir:1"}]}' ;;
  "get streamclusters.weir.dev/default -n weir"*) echo default.weir.svc:7420 ;;
  "get configmap weir-default-ca -n weir"*) echo PEM ;;
  "get pod/"*) echo '{"containerStatuses": [{"name": "proxy", "state": {"running": {}}},
    {"name": "weir", "state": {"terminated": {"exitCode": 3}}}]}' ;;
  logs*) echo output ;;
esac"#;

#[test]
fn the_kubectl_plugin_runs_a_pod_with_a_token_and_writes_a_context() {
    let folder = tempfile::tempdir().unwrap();
    let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
    let shell = |line: &str| {
        let mut shell = Command::new("sh");
        shell.current_dir(&folder).args(["-c", &format!("PATH=$PWD:$PATH; {line}")]);
        let variables = [("WEIR_CONFIG", "config"), ("SCRIPT", KUBECTL), ("WEIR", program())];
        let output = shell.envs(variables).output().unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
    };
    shell(r#"echo "$SCRIPT" > kubectl; chmod +x kubectl; ln -s "$WEIR" kubectl-weir"#);
    assert_eq!(shell("kubectl-weir -n shop can-i Read t"), (3, "output\n".to_owned()));
    let pod: Value = serde_json::from_str(&read("pod")).unwrap();
    let container = &pod["spec"]["containers"][0];
    assert_eq!(container["args"], serde_json::json!(["access", "can", "i", "Read", "t"]));
    assert_eq!(container["image"], "weir:1");
    let name = pod["metadata"]["name"].as_str().unwrap();
    assert!(read("calls").contains(&format!("delete pod/{name} -n shop")));
    assert_eq!(shell("kubectl-weir token --service-account a/b"), (0, "secret\n".to_owned()));
    assert_eq!(shell("kubectl-weir context --service-account a/b").0, 0);
    assert_eq!(read("kubernetes-ca.crt"), "PEM\n");
    shell(r#"unset WEIR_SERVER; "$WEIR" whoami"#);
    let token = "create token b -n a --audience weir.dev/weir/default --context=west\n";
    assert!(read("calls").ends_with(token), "{}", read("calls"));
    assert!(shell("kubectl-weir access request Read shop/t -n a").1.contains("a/default"));
}

/// Answers like kubectl for a cluster whose second broker is down.
const FORWARDING_KUBECTL: &str = r#"#!/bin/sh
case "$*" in
  "create token"*) cat own/token ;;
  "get streamclusters"*) echo localhost:7420 ;;
  "get configmap"*) cat own/ca.crt ;;
  "get pods -n weir"*) echo 127.0.0.1 down ;;
  "port-forward 127.0.0.1 :7420 -n weir"*) echo "Forwarding from $TO -> 7420"; exec sleep 600 ;;
esac"#;

#[tokio::test(flavor = "multi_thread")]
async fn the_kubectl_plugin_publishes_through_a_forwarded_port() {
    // the listener advertises a port at which nothing listens
    let secure = Secure::start(1, "{}").await;
    let to = free_address();
    let listener = "name: b, authentication: [serviceAccount], advertise: {weir-0: '127.0.0.1:1'}";
    secure.write("settings", &format!("listeners: [{{{listener}, port: {}}}]", to.port()));
    let client = Client::builder().ca_file(secure.path("own/ca.crt"));
    let client = client.token_file(secure.path("own/token")).build(&to.to_string()).unwrap();
    cluster::metadata_shows(&client, "it is advertised", |known| {
        known.leader("t", 0).is_some_and(|leader| leader == "127.0.0.1:1")
    })
    .await;
    secure.write("kubectl", FORWARDING_KUBECTL);
    let line = r#"chmod +x kubectl; ln -s "$WEIR" kubectl-weir; PATH=$PWD:$PATH
        echo hello | kubectl-weir -n default port-forward -- publish t"#;
    let mut shell = Command::new("sh");
    shell.current_dir(&secure.folder).env("WEIR", program()).env("TO", to.to_string());
    // the output ends only when the forwarding has ended, too
    let output = shell.args(["-c", line]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    secure.expect("consume --topic t --from earliest --max 1 AS_ADMIN", 0, "hello");
}

/// Answers like kubectl for a listener of two brokers. The first forwarding to each of them ends.
const LISTENER_KUBECTL: &str = r#"#!/bin/sh
case "$*" in
  "get streamclusters"*) echo '{"spec": {"listeners": [{"name": "out", "port": 1},
    {"name": "laptop", "port": 9094, "exposure": {"type": "PortForward"}}]},
    "status": {"externalAddresses": [{"listener": "out", "broker": "a", "address": "out:1"},
    {"listener": "laptop", "broker": "a", "address": "localhost:19092"},
    {"listener": "laptop", "broker": "b", "address": "localhost:19093"}]}}' ;;
  "port-forward a 19092:9094 -n weir"* | "port-forward b 19093:9094 -n weir"*)
    echo "Forwarding from 127.0.0.1:$3"; mkdir "$2" 2>/dev/null || exec sleep 600 ;;
esac"#;

#[test]
fn the_kubectl_plugin_keeps_the_advertised_ports_of_a_listener_forwarded() {
    let folder = tempfile::tempdir().unwrap();
    let line = r#"echo "$SCRIPT" > kubectl; chmod +x kubectl; ln -s "$WEIR" kubectl-weir
        PATH=$PWD:$PATH; : > lines
        kubectl-weir -n a port-forward --listener out && exit 9
        kubectl-weir -n a port-forward --listener laptop > lines &
        for _ in $(seq 1200); do [ "$(wc -l < lines)" -lt 4 ] || break; sleep 0.1; done
        kill $!; wait $! && sort lines"#;
    let mut shell = Command::new("sh");
    shell.current_dir(&folder).env("WEIR", program()).env("SCRIPT", LISTENER_KUBECTL);
    // the output ends only when the forwarding has ended, too
    let output = shell.args(["-c", line]).output().unwrap();
    let expected = ["localhost:19092 reaches a\n", "localhost:19093 reaches b\n"];
    let expected = expected.map(|line| line.repeat(2)).concat();
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("no listener 'out' with"));
}
