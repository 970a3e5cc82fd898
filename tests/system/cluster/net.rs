//! Brokers in separate network namespaces around one router. The test runs in the namespace of the
//! router, and can cut the links between brokers, slow them down or lose packets. It needs root,
//! and removes the namespaces at its end.

use std::process::{Command, Stdio};
use weir_harness::{Addresses, Broker, Need, program, requires};

/// Variable that is set when the test already runs in the namespace of the router.
const INSIDE: &str = "WEIR_TEST_NAMESPACE";

/// Without settings, only clients on loopback may create topics.
const SETTINGS: &str = "listeners: [{name: grpc, tls: Off, authentication: [anonymous]}]
authorization: {mode: Off, administrators: [anonymous]}";

/// Runs a command whose words are separated by spaces, and which may fail.
fn attempt(line: &str) {
    let _ = Command::new("env").args(line.split(' ')).stderr(Stdio::null()).status();
}

fn must(line: &str) {
    let output = Command::new("env").args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Runs the calling test again in a new namespace. Returns true in that second run, which
/// must execute the test.
pub(crate) fn inside() -> bool {
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    let thread = std::thread::current();
    let test = thread.name().expect("the thread of a test has its name");
    let namespace = format!("weir-{:x}", fastrand::u64(..));
    [Need::Root, Need::Program("ip"), Need::Program("iptables")].into_iter().for_each(requires);
    must(&format!("ip netns add {namespace}"));
    let mut again = Command::new("ip");
    again.args(["netns", "exec", &namespace]).arg(std::env::current_exe().unwrap());
    let output = again.args(["--exact", test, "--nocapture"]).env(INSIDE, &namespace).output();
    attempt(&format!("ip netns del {namespace}"));
    let output = output.unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    println!("{printed}{}", String::from_utf8_lossy(&output.stderr));
    assert!(printed.contains("ok. 1 passed"), "the test failed or did not run; see above");
    false
}

/// Brokers `weir-0`, `weir-1` and so on, and the links between them.
pub(crate) struct Net {
    router: String,
    count: usize,
    brokers: Vec<Broker>,
    data: tempfile::TempDir,
}

impl Net {
    /// Starts `count` brokers, each behind its own link. Must run in the namespace that [`inside`]
    /// created.
    pub(crate) fn start(count: usize) -> Self {
        let router = std::env::var(INSIDE).expect("inside");
        must("ip link set lo up");
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
        let mut net =
            Self { router, count, brokers: Vec::new(), data: tempfile::tempdir().unwrap() };
        for at in 0..count {
            let (namespace, link, gate) =
                (net.namespace(at), format!("b{at}"), format!("10.77.{at}.1"));
            must(&format!("ip netns add {namespace}"));
            must(&format!("ip link add {link} type veth peer name eth0 netns {namespace}"));
            must(&format!("ip addr add {gate}/24 dev {link}"));
            must(&format!("ip link set {link} up"));
            must(&format!("ip -n {namespace} addr add {}/24 dev eth0", Self::host(at)));
            must(&format!("ip -n {namespace} link set eth0 up"));
            must(&format!("ip -n {namespace} link set lo up"));
            must(&format!("ip -n {namespace} route add default via {gate}"));
        }
        std::fs::write(net.data.path().join("broker.yaml"), SETTINGS).unwrap();
        let peers: Vec<String> =
            (0..count).map(|at| format!("weir-{at}={}:7421", Self::host(at))).collect();
        net.brokers = (0..count).map(|at| net.broker(at, &peers.join(","))).collect();
        net
    }

    fn broker(&self, at: usize, peers: &str) -> Broker {
        let name = format!("weir-{at}");
        let mut broker = Command::new("ip");
        broker.args(["netns", "exec", &self.namespace(at), program(), "__broker"]);
        broker.args(["--name", &name, "--peers", peers]);
        broker.arg("--settings").arg(self.data.path().join("broker.yaml"));
        let mut addresses = (7420..).map(|port| format!("{}:{port}", Self::host(at)));
        let addresses = Addresses::from_fn(|| addresses.next().unwrap().parse().unwrap());
        Broker::spawn(&mut broker, &self.data.path().join(name), addresses)
    }

    fn namespace(&self, at: usize) -> String {
        format!("{}-{at}", self.router)
    }

    fn host(at: usize) -> String {
        format!("10.77.{at}.2")
    }

    /// Returns the address at which a broker serves clients.
    pub(crate) fn client_address(at: usize) -> String {
        format!("{}:7420", Self::host(at))
    }

    /// Returns the addresses of all brokers for a client.
    pub(crate) fn servers(&self) -> String {
        (0..self.brokers.len()).map(Self::client_address).collect::<Vec<_>>().join(",")
    }

    /// Drops all packets of one direction between two brokers.
    pub(crate) fn cut_one_way(&self, from: usize, to: usize) {
        must(&format!("iptables -A FORWARD -s {} -d {} -j DROP", Self::host(from), Self::host(to)));
    }

    pub(crate) fn cut(&self, one: usize, other: usize) {
        self.cut_one_way(one, other);
        self.cut_one_way(other, one);
    }

    /// Loses this part of all packets between brokers.
    pub(crate) fn lose(&self, part: f64) {
        must(&format!(
            "iptables -A FORWARD -m statistic --mode random --probability {part} -j DROP"
        ));
    }

    /// Limits the rate of all links. Packets beyond it are delayed by up to `queue_ms`, and then
    /// dropped.
    pub(crate) fn slow(&self, mbit: u32, queue_ms: u32) {
        for at in 0..self.brokers.len() {
            let limit = format!("rate {mbit}mbit burst 64kb latency {queue_ms}ms");
            must(&format!("tc qdisc add dev b{at} root tbf {limit}"));
        }
    }

    /// Restores all links.
    pub(crate) fn heal(&self) {
        must("iptables -F FORWARD");
        for at in 0..self.brokers.len() {
            attempt(&format!("tc qdisc del dev b{at} root"));
        }
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        self.brokers.clear();
        for at in 0..self.count {
            attempt(&format!("ip netns del {}", self.namespace(at)));
        }
    }
}
