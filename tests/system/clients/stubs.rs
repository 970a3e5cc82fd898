//! The packages of `make stubs`, installed as in the book, with one address of three brokers.

use super::{in_repository, script};
use crate::cluster;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use weir_client::producer::Producer;
use weir_client::{Client, Record, proto as v1};
use weir_harness::{Cluster, PATIENCE, eventually_is, programs};

/// Builds a package, and runs a script with it as `$0`, in the folder that is returned.
fn install(language: &str, commands: &str) -> PathBuf {
    let package = script("clients/stubs/build.sh", language);
    let folder = weir_harness::cache_dir().join("clients/stubs").join(language);
    std::fs::create_dir_all(&folder).unwrap();
    let status = Command::new("sh").args(["-ec", commands, &package]).current_dir(&folder).status();
    assert!(status.unwrap().success(), "the package cannot be installed");
    folder
}

/// Runs an example at each broker in turn. It must receive and acknowledge a message of every
/// partition, and its own order must be stored once. A secure cluster also loses the entry broker.
async fn run_example(cluster: &Cluster, command: &[&Path]) {
    let file = |name: &str| cluster.printed[name].as_str();
    let files = file("ca_file").zip(file("admin_token_file"));
    let client = match files {
        Some(_) => cluster::administrator(cluster),
        None => Client::new(&cluster.servers).unwrap(),
    };
    cluster::make_topic(&client, "orders", 3, 3).await;
    let producer = Producer::open(&client, "orders", Default::default()).await.unwrap();
    cluster::make_subscription(&client, "mailer", "orders", v1::SubscriptionMode::Shared).await;
    for (broker, address) in cluster.servers.split(',').enumerate() {
        let mut example = tokio::process::Command::new(command[0]);
        example.args(&command[1..]).env("WEIR_SERVER", address).kill_on_drop(true);
        if let Some((ca, token)) = files {
            example.env("WEIR_CA_FILE", ca).env("WEIR_TOKEN_FILE", token);
        }
        let mut example = example.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(example.stdout.take().unwrap()).lines();
        for partition in 0..3 {
            if files.is_some() && (broker, partition) == (2, 1) {
                cluster.kill("weir-2");
            }
            let value = format!("{broker}-{partition}");
            let record = Record { value: Some(value.clone().into()), ..Default::default() };
            producer.send_to(partition, record).await.unwrap().await.unwrap();
            let printed = async { while lines.next_line().await.unwrap().unwrap() != value {} };
            tokio::time::timeout(PATIENCE, printed).await.unwrap();
        }
        let backlog = async || cluster::backlog(&client, "mailer", &["orders"]).await;
        eventually_is("all are acknowledged", 0, backlog).await;
        example.kill().await.unwrap();
    }
    assert_eq!(cluster::read_all(&client, "orders", 3).await.len(), 9 + 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python: make clients"]
async fn the_python_package_runs_the_ten_lines_and_the_five_stories() {
    let commands = r#"[ -x bin/pip ] || python3 -m venv .
        bin/pip uninstall -qqy weir-stubs; bin/pip install -q --disable-pip-version-check "$0""#;
    let folder = install("python", commands);
    let (python, example) = (folder.join("bin/python"), "clients/stubs/python/example.py");
    let cluster = Cluster::builder().brokers(3).secure().start();
    run_example(&cluster, &[&python, "-I".as_ref(), &in_repository(example)]).await;
    let open = Cluster::start(3);
    let mut leaving = Command::new(&python);
    leaving.arg("-I").arg(in_repository("tests/clients/stubs_leave.py"));
    assert!(leaving.env("WEIR_SERVER", &open.servers).status().unwrap().success());
    drop(open);
    let mut stories = Command::new(in_repository("examples/stories/run.sh"));
    stories.env("WEIR_BIN_DIR", programs());
    assert!(stories.env("PYTHON", python).status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Go: make clients"]
async fn the_go_module_publishes_and_receives_at_every_broker() {
    let commands = r#"rm -rf go.mod go.sum weir-stubs-go; cp -r "$0" "$0/example/main.go" .
        go mod init shop; go mod edit -replace weir.dev/stubs=./weir-stubs-go
        go mod tidy; go build -buildvcs=false"#;
    let folder = install("go", commands);
    run_example(&Cluster::start(3), &[&folder.join("shop")]).await;
}
