//! Everyday tasks and mistakes of the administrator of `weir serve --secure`.

use super::*;

#[test]
fn the_management_api_answers_over_tls() {
    let cluster = Cluster::builder().secure().args(["--amqp=0", "--amqp-management=0"]).start();
    let token = std::fs::read_to_string(cluster.file("admin_token_file")).unwrap();

    let mut curl = Command::new("curl");
    curl.args(["-sS", "--noproxy", "*", "--retry", "5", "-u", &format!("any:{}", token.trim())]);
    curl.arg("--cacert").arg(cluster.file("ca_file"));
    curl.arg(format!("https://{}/api/whoami", cluster.addresses("management")[0]));
    let output = curl.output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("administrator"), "{output:?}");
}

#[tokio::test]
async fn a_user_publishes_with_curl_unless_the_settings_name_other_mechanisms() {
    let secure = Secure::start(1, "{}").await;
    let password = std::fs::read_to_string(secure.path("own/users/default/erp.password")).unwrap();
    let http = secure.cluster.printed["brokers"][0]["http"].as_str().unwrap();
    let status = |password: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "-d", "x"]);
        curl.arg("--cacert").arg(secure.cluster.file("ca_file"));
        curl.args(["-u", &format!("default/erp:{password}")]);
        let output = curl.arg(format!("https://{http}/v1/topics/t/messages")).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    eventually_is("the password is accepted", "200".into(), async || status(&password)).await;
    eventually_is("another one is refused", "401".into(), async || status("wrong")).await;
    secure.write("settings", "listeners: [{name: grpc, authentication: [scram]}]");
    eventually_is("only SCRAM is accepted", "401".into(), async || status(&password)).await;
}

#[tokio::test]
async fn a_policy_grants_nothing_while_its_manifest_is_invalid() {
    let secure = Secure::start(1, "{}").await;
    let question = "access can user:default/erp Publish t AS_ADMIN";
    // valid for the reader of manifests, but beyond the names that brokers allow for one subject
    let rule = |number: usize| {
        let topics: Vec<String> = (0..20).map(|at| format!("'t{number}.{at}.*'")).collect();
        format!("{{from: [{{user: erp}}], allow: [Read], topics: [{}]}}, ", topics.join(", "))
    };
    let costly =
        POLICY.replace("rules: [", &format!("rules: [{}", String::from_iter((0..30).map(rule))));
    for invalid in [POLICY.replace("[Publish]", "[Raed]"), POLICY.replace("}}", "}"), costly] {
        secure.says(question, "yes: ").await;
        secure.write("erp.yaml", &invalid);
        secure.says(question, "no: ").await;
        secure.write("erp.yaml", POLICY);
    }
    secure.says(question, "yes: ").await;
}

#[tokio::test]
async fn an_administrator_revokes_itself_only_by_force_and_another_one_can_cancel_that() {
    let secure = Secure::start(1, "{}").await;
    let revoke = "security revoke --principal system:serviceaccount:default:admin";
    secure.expect(&format!("{revoke} AS_ADMIN"), 1, "you could not cancel this revocation");
    secure.expect(&format!("{revoke} AS_ADMIN --cancel"), 0, "is not revoked");
    secure.expect(&format!("{revoke} AS_ADMIN --force"), 0, "is revoked until");
    secure.says("whoami AS_ADMIN", "check that the token").await;
    secure.write("settings", "authorization: {administrators: [{serviceAccount: application}]}");
    secure.says(&format!("{revoke} --cancel --token-file own/token"), "is not revoked").await;
    secure.says("whoami AS_ADMIN", "default:admin").await;
}

#[test]
fn serve_creates_a_private_folder_and_names_the_flags_and_fields_that_have_no_effect() {
    let folder = tempfile::tempdir().unwrap();
    let user = USER.replace("spec: {", "spec: {password: {secretRef: {name: erp, key: a}}, ");
    std::fs::write(folder.path().join("user.yaml"), user).unwrap();
    std::fs::write(
        folder.path().join("settings"),
        "\u{feff}push: {allowed: ['a.org:1']}\nrevision: a",
    )
    .unwrap();
    let flags = "--data weir-data --token-lifetime 2h --manifests . --settings settings";
    let log = folder.path().join("log");
    let serve = Cluster::builder().current_dir(&folder).env("WEIR_ACCEPT_DATA_LOSS", "outage-1");
    let _serve = serve.args(flags.split(' ')).log(&log).start();
    let log = eventually_blocking("the manifests are read", || {
        std::fs::read_to_string(&log).ok().filter(|log| log.contains("spec.password"))
    });
    for unused in ["--token-lifetime", "push.allowed", "spec.password", "WEIR_ACCEPT_DATA_LOSS"] {
        assert!(log.lines().any(|l| l.contains(unused) && l.contains("no effect")), "{log}");
    }
    let data = folder.path().join("weir-data").metadata().unwrap();
    assert_eq!(data.permissions().mode() & 0o777, 0o700);
}
