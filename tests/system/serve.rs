//! `weir serve` as a process: its brokers end with it, and an unusable folder, port or address is
//! reported as one clear error.

use crate::cluster::{good, run};
use rustix::fs::{OFlags, fcntl_setfl};
use serde_json::Value;
use std::io::{PipeReader, PipeWriter, Write as _};
use std::net::TcpListener;
use std::process::Stdio;
use std::time::Duration;
use weir_harness::{
    Builder, Cluster, Process, Signal, Spawned, eventually_blocking, http_get_blocking, unmet,
};
use weir_proto::v1::SetLogLevelRequest;
use weir_proto::v1::admin_client::AdminClient;

const TOPIC: &str = "apiVersion: weir.dev/v1alpha1\nkind: Topic\nmetadata: {name: t}\nspec: {}\n";
const APPLY: &[&str] = &["topic", "apply", "-f", "-"];

/// Describes a cluster that chooses its own ports.
fn anywhere(brokers: u32) -> Builder {
    Cluster::builder().brokers(brokers).args(["--listen", "127.0.0.1:0"])
}

/// Returns the processes of the brokers, as `weir serve` has printed them.
fn printed(cluster: &Cluster) -> Vec<Process> {
    let brokers = cluster.printed["brokers"].as_array().unwrap().iter();
    brokers.map(|broker| Process(broker["pid"].as_u64().unwrap() as u32)).collect()
}

fn status(cluster: &Cluster) -> Value {
    serde_json::from_str(&good(cluster, &["cluster", "status", "-o", "json"], "")).unwrap()
}

/// Returns the ends of a pipe that is full, like that of a reader that has stopped.
fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = std::io::pipe().unwrap();
    fcntl_setfl(&writer, OFlags::NONBLOCK).unwrap();
    while writer.write(b"\n").is_ok() {}
    fcntl_setfl(&writer, OFlags::empty()).unwrap();
    (reader, writer)
}

#[test]
fn brokers_end_with_the_process_that_started_them_also_where_it_is_killed() {
    let serve = Cluster::builder().brokers(3);
    let first = serve.clone().start();
    let brokers = printed(&first);
    assert_eq!(brokers.len(), 3);
    assert!(brokers.iter().all(|broker| broker.runs()));
    first.serve().signal(Signal::KILL);
    eventually_blocking("its brokers end with it", || !brokers.iter().any(|broker| broker.runs()));
    // after a restart in the same folder, all listed brokers run and answer
    let second = serve.start();
    assert!(printed(&second).iter().all(|broker| broker.runs()), "{}", second.printed);
    assert!(good(&second, &["cluster", "status"], "").contains("weir-2"));
}

#[test]
fn a_broker_that_ends_is_reported_once_and_no_longer_answers_in_the_status_of_the_cluster() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let serving = anywhere(3).arg("--no-restart").log(&log).start();
    let answers = |status: &Value| -> Vec<bool> {
        let brokers = status["brokers"].as_array().unwrap().iter();
        brokers.map(|b| b["answers"].as_bool().unwrap()).collect()
    };
    // The metadata has a replica on each broker.
    eventually_blocking("all brokers answer", || {
        let status = status(&serving);
        answers(&status) == [true; 3] && status["underReplicated"] == 0
    });
    printed(&serving)[2].signal(Signal::KILL);
    let reported = || {
        let text = std::fs::read_to_string(log.path()).unwrap();
        text.matches("weir: broker weir-2 ended (signal: 9 (SIGKILL)); it is not restarted").count()
    };
    eventually_blocking("its end is reported", || reported() > 0);
    eventually_blocking("one does not answer", || {
        let status = status(&serving);
        answers(&status).iter().filter(|answers| **answers).count() == 2
            && status["underReplicated"] == 1
    });
    let text = good(&serving, &["cluster", "status"], "");
    let line = text.lines().find(|line| line.contains(" weir-2 ")).unwrap();
    assert!(line.contains(" NO "), "{text}");
    assert_eq!(reported(), 1);
}

/// After the restart, the metadata contains the earlier addresses, and only a leader can change it.
#[test]
fn brokers_that_are_started_again_at_other_addresses_find_each_other_and_have_what_was_published() {
    // a command may reach another broker than the last one, with older metadata
    let good = |serving: &Cluster, args: &[&str], input: &str| {
        eventually_blocking(&format!("{args:?}"), || {
            let (code, out, said) = run(serving, args, input);
            assert!(code == 0 || said.contains("does not exist"), "{args:?}: {said}");
            (code == 0).then_some(out)
        })
    };
    let first = anywhere(3).start();
    good(&first, APPLY, &TOPIC.replace("{}", "{partitions: 3, replicas: 3}"));
    good(&first, &["publish", "t", "--key", "k"], "first words");
    let (clients, peers) = (first.addresses("client"), first.addresses("peer"));
    let down = first.kill_all();
    // another program now listens on the earlier ports, unless a parallel test has taken one
    let _taken: Vec<TcpListener> =
        peers.iter().chain(&clients).filter_map(|at| TcpListener::bind(at).ok()).collect();
    let second = down.start();
    assert!(
        second.addresses("peer").iter().all(|peer| !peers.contains(peer)),
        "{}",
        second.printed
    );
    let status = good(&second, &["cluster", "status", "-o", "json"], "");
    assert!(
        second.addresses("client").iter().all(|client| status.contains(client)),
        "the metadata does not contain the new addresses: {status}"
    );
    assert!(!clients.iter().any(|client| status.contains(client)), "{status}");
    good(&second, &["publish", "t", "--key", "k"], "second words");
    let read = good(&second, &["consume", "--topic", "t", "--from", "earliest", "--max", "2"], "");
    assert!(read.contains("first words") && read.contains("second words"), "{read}");
}

#[test]
fn the_line_that_says_it_serves_comes_when_the_cluster_answers() {
    let serving = anywhere(3).start();
    assert!((0..3).all(|at| serving.printed["brokers"][at]["id"] != 0), "{}", serving.printed);
    assert_eq!(good(&serving, APPLY, TOPIC), "topic default/t created\n");
}

/// Linux assigns ports of its ephemeral range to outgoing connections. A client that connects to a
/// restarting broker could thereby take the broker's own port.
#[test]
fn free_ports_are_none_that_connections_are_given() {
    let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap();
    let range: Vec<u16> = range.split_whitespace().map(|port| port.parse().unwrap()).collect();
    if range[0] <= 10_000 {
        unmet("a net.ipv4.ip_local_port_range that begins above 10000");
    }
    let serving = anywhere(3).start();
    for at in ["client", "peer", "admin", "metrics"]
        .iter()
        .flat_map(|listener| serving.addresses(listener))
    {
        let port: u16 = at.rsplit(':').next().unwrap().parse().unwrap();
        assert!(!(range[0]..=range[1]).contains(&port), "{at}");
    }
}

#[test]
fn a_broker_that_cannot_become_ready_ends_at_either_signal() {
    let serve = Cluster::start(1).kill_all();
    // Without its database, the broker waits for others of its cluster, and there are none.
    std::fs::remove_dir_all(serve.data.path().join("db")).unwrap();
    for signal in [Signal::INT, Signal::TERM] {
        let mut started = Spawned::new(serve.command().stderr(Stdio::null()));
        eventually_blocking("the broker is alive", || {
            let response = http_get_blocking(("127.0.0.1", serve.port + 40), "/livez");
            response.is_ok_and(|response| response.contains("alive"))
        });
        started.process().signal(signal);
        assert!(started.output().status.success(), "{signal:?}");
    }
}

#[test]
fn manifests_give_a_topic_as_many_replicas_as_topic_apply_does() {
    let manifests = tempfile::tempdir().unwrap();
    std::fs::write(manifests.path().join("a.yaml"), TOPIC.replace(": t}", ": followed}")).unwrap();
    let serving = anywhere(2).manifests(&manifests).start();
    good(&serving, APPLY, TOPIC);
    for name in ["followed", "t"] {
        let topic = eventually_blocking(name, || {
            serde_json::from_str::<Value>(
                &run(&serving, &["topic", "describe", name, "-o", "json"], "").1,
            )
        });
        assert_eq!(topic["replicas"], 1, "{name}");
    }
}

#[test]
fn a_folder_or_port_in_use_is_one_error_that_names_it_and_the_argument_that_changes_it() {
    let serving = anywhere(3).start();
    let (code, said) = anywhere(3).data(serving.data.path()).refused();
    assert_eq!(code, 1, "{said}");
    assert!(
        said.contains(serving.data.path().to_str().unwrap()) && said.contains("--data"),
        "{said}"
    );
    assert_eq!(said.lines().count(), 1, "one error: {said}");
    for brokers in [1, 3] {
        let taken = serving.addresses("client")[0].clone();
        let (code, said) = Cluster::builder().brokers(brokers).args(["--listen", &taken]).refused();
        assert_eq!(code, 1, "{said}");
        assert!(
            said.contains(&format!("cannot listen on {taken} for clients of weir-0")),
            "{said}"
        );
        assert!(said.contains("--listen") && said.lines().count() == 1, "one error: {said}");
        // the ports for clients are free, but one for metrics is in use
        let held = TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = held.local_addr().unwrap().to_string();
        let (code, said) = anywhere(brokers).args(["--metrics-listen", &taken]).refused();
        assert_eq!(code, 1, "{said}");
        assert!(said.contains(&taken) && said.contains("--metrics-listen"), "{said}");
    }
    // the one that serves is not disturbed
    status(&serving);
}

#[test]
fn a_new_cluster_ends_with_an_error_if_one_broker_cannot_start() {
    let serve = anywhere(3);
    let folder = serve.data.path().join("weir-0");
    std::fs::create_dir(&folder).unwrap();
    std::fs::write(folder.join("format"), "99\n").unwrap();

    let (code, said) = serve.refused();
    assert_eq!(code, 1, "{said}");
    assert!(said.contains("has format 99"), "{said}");
    assert!(said.contains("broker weir-0 failed to start 3 times"), "{said}");
}

/// The brokers of a killed `weir serve` hold its folder and ports for a few more moments. A restart
/// waits for them and does not fail.
#[test]
fn a_folder_and_ports_that_become_free_in_a_moment_are_waited_for() {
    let serve = Cluster::builder();
    let listen = format!("127.0.0.1:{}", serve.port);
    let folder = std::fs::File::open(serve.data.path()).unwrap();
    folder.try_lock().unwrap();
    let port = TcpListener::bind(&listen).unwrap();
    let holder = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(400));
        drop(folder);
        std::thread::sleep(Duration::from_millis(400));
        drop(port);
    });
    let serving = serve.start();
    holder.join().unwrap();
    assert_eq!(serving.addresses("client"), [listen]);
}

#[test]
fn addresses_that_cannot_be_right_are_refused_with_what_would_be() {
    let serve = Cluster::builder();
    for (arguments, remedy) in [
        (&["--listen", "127.0.0.1:65535"][..], "ports end at 65535"),
        (&["--listen", "127.0.0.1:65520", "--brokers", "3"], "ports end at 65535"),
        (
            &["--metrics-listen", "127.0.0.1:65535", "--listen", "127.0.0.1:0", "--brokers", "2"],
            "ports end at 65535",
        ),
        (&["--listen", "127.0.0.1:9462"], "overlap"),
        (&["--listen", "0.0.0.0:0", "--insecure"], "--advertise-host"),
        (&["--listen", "[::]:0", "--secure", "--brokers", "3"], "--advertise-host"),
        (&["--listen", "0.0.0.0:0", "--advertise-host", "0.0.0.0"], "names no machine"),
        (&["--listen", "0.0.0.0:0", "--advertise-host", "laptop:7420"], "a host without a port"),
        (&["--listen", "7420"], "use host:port"),
        (&["--listen", "127.0.0.1:70000"], "0 to 65535"),
        (&["--brokers", "0"], "from 1 to 9"),
        (&["--brokers", "-1"], "from 1 to 9"),
        (&["--brokers", "3", "--socket", "s"], "cannot be used with"),
    ] {
        let (code, said) = serve.clone().args(arguments).refused();
        assert_eq!(code, 2, "{arguments:?}: {said}");
        assert!(said.contains(remedy), "{arguments:?}: {said}");
    }
    for (arguments, remedy) in [
        (&["--manifests", "/nowhere/at/all"][..], "--manifests"),
        (&["--data", "/dev/null/x"], "/dev/null/x"),
        (&["--data", ""], "--data"),
    ] {
        let (code, said) = serve.clone().args(arguments).refused();
        assert!(code > 0 && said.contains(remedy), "{arguments:?}: {said}");
    }
}

#[test]
fn brokers_advertise_an_address_that_clients_can_reach() {
    for brokers in [1, 3] {
        let arguments = ["--listen", "0.0.0.0:0", "--advertise-host=localhost", "--insecure"];
        let serving = Cluster::builder().brokers(brokers).args(arguments).start();
        let clients = serving.addresses("client");
        assert!(clients.iter().all(|at| at.starts_with("localhost:")), "{clients:?}");
        let status = status(&serving);
        let client = status["brokers"][0]["client"].as_str().unwrap();
        assert!(client.starts_with("localhost:"), "{status}");
    }
    status(&Cluster::builder().args(["--listen", "localhost:0"]).start());
}

#[test]
fn a_folder_of_one_broker_is_not_served_as_that_of_several() {
    let (code, said) = Cluster::start(1).kill_all().brokers(3).refused();
    assert!(code == 1 && said.contains("holds the data of one broker"), "{said}");
    let (code, said) = Cluster::start(3).kill_all().brokers(1).refused();
    assert!(code == 1 && said.contains("holds the data of several brokers"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_serve_and_end_while_nobody_reads_their_log() {
    for brokers in [1, 3] {
        let (_reader, log) = full_pipe();
        let serving = anywhere(brokers).start_logging_to(log);
        for admin in serving.addresses("admin") {
            let mut admin = AdminClient::connect(format!("http://{admin}")).await.unwrap();
            admin.set_log_level(SetLogLevelRequest { filter: "debug".into() }).await.unwrap();
        }
        good(&serving, APPLY, TOPIC);
        serving.stop();
    }
}

#[test]
fn every_line_of_a_log_in_json_is_an_object() {
    let entries = |log: &str| -> Vec<Value> {
        log.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
    };
    let has = |all: &[Value], level: &str, text: &str| {
        let says = |entry: &Value| entry["message"].as_str().is_some_and(|m| m.contains(text));
        all.iter().any(|entry| entry["level"] == level && says(entry))
    };
    for brokers in [1, 3] {
        let log = tempfile::NamedTempFile::new().unwrap();
        // only brokers with settings, such as a further listener, write their audit log
        let json = Cluster::builder().brokers(brokers).http();
        let json = json.args(["--log-format", "json", "--token-lifetime", "2h"]);
        let serving = json.env("WEIR_LOG", "info").start_logging_to(log.reopen().unwrap());
        good(&serving, APPLY, TOPIC);
        let stopped = serving.stop();
        let all = entries(&std::fs::read_to_string(&log).unwrap());
        assert!(has(&all, "WARN", "--token-lifetime has no effect"), "{all:?}");
        assert!(all.iter().any(|entry| entry["action"] == "ApplyTopic"), "{all:?}");
        assert!(all.iter().any(|entry| entry["target"] == "weir_broker"), "{all:?}");

        let (code, said) = stopped.brokers(4 - brokers).refused();
        assert!(code == 1 && said.contains("holds the data of"), "{said}");
        entries(&said);
    }
}
