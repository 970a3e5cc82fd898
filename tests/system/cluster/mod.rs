//! `weir serve` with one or three brokers as child processes of the test, and functions that
//! declare topics and subscriptions.

pub(crate) mod endpoint;
pub(crate) mod net;
pub(crate) mod power;
pub(crate) mod writer;

use std::cell::RefCell;
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};
use weir_client::consumer::{From, Message, read_partition};
use weir_client::transport::Transport;
use weir_client::{Client, Error};
use weir_proto::v1;
use weir_proto::v1::admin_client::AdminClient;

/// Bound for waiting for conditions that usually hold within moments, also on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// Path of the program `weir`: in `WEIR_BIN_DIR`, or where cargo has built it with this test.
pub(crate) fn program() -> &'static str {
    static PATH: LazyLock<PathBuf> = LazyLock::new(|| {
        let beside = || std::env::current_exe().unwrap().ancestors().nth(2).unwrap().to_owned();
        std::env::var_os("WEIR_BIN_DIR").map_or_else(beside, PathBuf::from).join("weir")
    });
    assert!(PATH.exists(), "{} is missing: run `make build` first", PATH.display());
    PATH.to_str().unwrap()
}

pub(crate) struct Cluster {
    serve: Child,
    pub(crate) servers: String,
    /// Output of `weir serve`.
    pub(crate) printed: serde_json::Value,
    metrics: Vec<String>,
    brokers: u32,
    pub(crate) data: tempfile::TempDir,
}

impl Cluster {
    pub(crate) fn start(brokers: u32) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), brokers)
    }

    pub(crate) fn start_in(data: tempfile::TempDir, brokers: u32) -> Self {
        Down { data, port: free_port(), brokers }.start(|_| {})
    }

    /// Starts a cluster with additional arguments and variables for `weir serve`.
    pub(crate) fn start_with(
        data: tempfile::TempDir,
        brokers: u32,
        more: impl FnOnce(&mut Command),
    ) -> Self {
        let mut serve = serve(data.path(), brokers);
        more(&mut serve);
        let mut serve = serve.spawn().unwrap();
        let mut line = String::new();
        BufReader::new(serve.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let said: serde_json::Value =
            serde_json::from_str(&line).unwrap_or_else(|e| panic!("{e}: {line:?}"));
        let list = said["brokers"].as_array().unwrap().clone();
        let servers: Vec<&str> = list.iter().map(|b| b["client"].as_str().unwrap()).collect();
        let metrics = list.iter().map(|b| b["metrics"].as_str().unwrap().to_owned()).collect();
        Self { serve, servers: servers.join(","), printed: said, metrics, brokers, data }
    }

    /// Returns the metrics of a broker in the format of Prometheus.
    pub(crate) async fn metrics(&self, at: usize) -> String {
        self.get(at, "/metrics").await
    }

    /// Returns the response of a broker's HTTP server, including the status line.
    pub(crate) async fn get(&self, at: usize, path: &str) -> String {
        self.try_get(at, path).await.unwrap()
    }

    /// Does the same as [`Self::get`] for a broker that may not be running.
    pub(crate) async fn try_get(&self, at: usize, path: &str) -> std::io::Result<String> {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let mut stream = tokio::net::TcpStream::connect(&self.metrics[at]).await?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await?;
        Ok(text)
    }

    /// Returns the process id of a broker.
    pub(crate) fn pid(&self, name: &str) -> Option<i32> {
        pid_of(&self.data.path().join(name))
    }

    /// Kills a broker. If it was killed before, this waits until it has been started again.
    pub(crate) fn kill(&self, name: &str) {
        let end = Instant::now() + PATIENCE;
        while self.pid(name).is_none() && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(50));
        }
        self.signal(name, "-KILL");
    }

    /// Kills a broker, and runs `meanwhile` before it is started again.
    pub(crate) fn kill_and<T>(&self, name: &str, meanwhile: impl FnOnce() -> T) -> T {
        let pid = self.pid(name).expect("the broker runs").to_string();
        let starter = self.serve.id().to_string();
        send(&starter, "-STOP");
        send(&pid, "-KILL");
        while runs(&pid) {
            std::thread::sleep(Duration::from_millis(10));
        }
        let done = meanwhile();
        send(&starter, "-CONT");
        done
    }

    /// Sends a signal to a broker.
    pub(crate) fn signal(&self, name: &str, signal: &str) {
        send(&self.pid(name).expect("the broker runs").to_string(), signal);
    }

    /// Waits until a broker runs as another process than before.
    pub(crate) async fn started_again(&self, name: &str, before: Option<i32>) {
        until("another process", async || match self.pid(name) {
            now if now.is_some() && now != before => Ok(()),
            now => Err(now),
        })
        .await;
    }

    /// Waits until a broker reports that it is ready.
    pub(crate) async fn ready(&self, at: usize) {
        until("the broker is ready", async || match self.try_get(at, "/readyz").await {
            Ok(answer) if answer.contains("200 OK") => Ok(()),
            other => Err(other),
        })
        .await;
    }

    /// Kills all processes, beginning with the one that would restart brokers.
    pub(crate) fn kill_all(mut self) -> Down {
        let pids: Vec<i32> =
            ["weir-0", "weir-1", "weir-2"].iter().filter_map(|name| self.pid(name)).collect();
        let _ = self.serve.kill();
        let _ = self.serve.wait();
        for name in ["weir-0", "weir-1", "weir-2"] {
            // brokers end with their parent process, so this one may have ended already
            if let Some(pid) = self.pid(name) {
                let _ = Command::new("kill")
                    .args(["-KILL", &pid.to_string()])
                    .stderr(Stdio::null())
                    .status();
            }
        }
        let started = |name: &&str| self.pid(name).is_some();
        while ["weir-0", "weir-1", "weir-2"].iter().any(started)
            || pids.iter().any(|pid| runs(&pid.to_string()))
        {
            std::thread::sleep(Duration::from_millis(10));
        }
        let port = self.servers.split([':', ',']).nth(1).unwrap().parse().unwrap();
        let data = std::mem::replace(&mut self.data, tempfile::tempdir().unwrap());
        Down { data, port, brokers: self.brokers }
    }

    pub(crate) fn stop(mut self) -> tempfile::TempDir {
        send(&self.serve.id().to_string(), "-TERM");
        self.serve.wait().unwrap();
        std::mem::replace(&mut self.data, tempfile::tempdir().unwrap())
    }
}

fn send(pid: &str, signal: &str) {
    assert!(Command::new("kill").args([signal, pid]).status().unwrap().success());
}

/// Returns the command `weir serve` for a folder.
fn serve(data: &Path, brokers: u32) -> Command {
    let mut serve = Command::new(program());
    serve.args(["serve", "-o", "json", "--brokers", &brokers.to_string()]);
    serve.arg("--data").arg(data).env("WEIR_LOG", "warn").stdout(Stdio::piped());
    serve
}

/// Returns the process id of the broker of a folder from the process list, because the id changes
/// when the broker is restarted.
pub(crate) fn pid_of(folder: &Path) -> Option<i32> {
    let wanted = folder.to_str().unwrap();
    std::fs::read_dir("/proc").unwrap().find_map(|entry| {
        let entry = entry.ok()?;
        let pid: i32 = entry.file_name().to_str()?.parse().ok()?;
        let line = std::fs::read(entry.path().join("cmdline")).ok()?;
        line.split(|b| *b == 0).any(|arg| arg == wanted.as_bytes()).then_some(pid)
    })
}

/// Returns the stores in a broker's folder that were renamed, because an empty one replaced them.
pub(crate) fn replaced_stores(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.file_name().unwrap().to_str().unwrap().starts_with("db.")).collect()
}

/// Returns the size of all files in a folder and its subfolders, in bytes.
pub(crate) fn disk_bytes(folder: &Path) -> u64 {
    let Ok(list) = std::fs::read_dir(folder) else { return 0 };
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(data) if data.is_dir() => disk_bytes(&entry.path()),
        Ok(data) => data.len(),
        Err(_) => 0, // it was deleted meanwhile
    };
    list.flatten().map(size).sum()
}

/// Returns true if a process runs. A process has ended once all its threads have released their
/// files, even if its parent has not waited for it.
pub(crate) fn runs(pid: &str) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let has_ended =
        stat.rsplit_once(')').is_none_or(|(_, rest)| rest.trim_start().starts_with('Z'));
    let threads = || std::fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
    !has_ended || threads() > 1
}

/// Returns a port for clients of the first broker, from which three brokers can listen; the metrics
/// ports begin 40 ports above. No other test gets these ports until the calling test has ended.
/// They are below those of outgoing connections and those that `weir serve` chooses, so no other
/// process takes one while a broker is down.
pub(crate) fn free_port() -> u16 {
    thread_local! {
        /// The last port of each block of this test. It is bound, which reserves the block.
        static RESERVED: RefCell<Vec<TcpListener>> = const { RefCell::new(Vec::new()) };
    }
    let bind = |port: u16| TcpListener::bind(("127.0.0.1", port));
    loop {
        let port = 2_000 + 50 * fastrand::u16(..100);
        if let Ok(last) = bind(port + 49)
            && (port..port + 49).all(|port| bind(port).is_ok())
        {
            RESERVED.with_borrow_mut(|reserved| reserved.push(last));
            return port;
        }
    }
}

/// A stopped cluster, with its data and ports.
pub(crate) struct Down {
    pub(crate) data: tempfile::TempDir,
    pub(crate) port: u16,
    brokers: u32,
}

impl Down {
    /// Returns a cluster of three brokers that was never started.
    pub(crate) fn new() -> Self {
        Self::of(3)
    }

    /// Returns a cluster of `brokers`, at most three, that was never started.
    pub(crate) fn of(brokers: u32) -> Self {
        Self { data: tempfile::tempdir().unwrap(), port: free_port(), brokers }
    }

    /// Starts the cluster, each time on the same ports.
    pub(crate) fn start(self, more: impl FnOnce(&mut Command)) -> Cluster {
        let addresses = self.addresses();
        Cluster::start_with(self.data, self.brokers, |serve| {
            serve.args(addresses);
            more(serve);
        })
    }

    /// Starts a cluster that must fail to start. Returns its standard error.
    pub(crate) fn refused(&self) -> String {
        let mut serve = serve(self.data.path(), self.brokers);
        let serve = serve.args(self.addresses()).stderr(Stdio::piped()).spawn().unwrap();
        // if it starts nevertheless, it is stopped with its brokers
        let (pid, (ended, waiting)) = (serve.id().to_string(), std::sync::mpsc::channel::<()>());
        std::thread::spawn(move || {
            if waiting.recv_timeout(2 * PATIENCE) == Err(std::sync::mpsc::RecvTimeoutError::Timeout)
            {
                let _ = Command::new("kill").args(["-KILL", &pid]).status();
            }
        });
        let output = serve.wait_with_output().unwrap();
        drop(ended);
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success(), "{said}");
        said
    }

    fn addresses(&self) -> [String; 2] {
        [
            format!("--listen=127.0.0.1:{}", self.port),
            format!("--metrics-listen=127.0.0.1:{}", self.port + 40),
        ]
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for name in ["weir-0", "weir-1", "weir-2"] {
            if let Some(pid) = self.pid(name) {
                let _ = Command::new("kill").args(["-KILL", &pid.to_string()]).status();
            }
        }
        let _ = self.serve.kill();
        let _ = self.serve.wait();
    }
}

/// Starts a cluster with a topic `t` of one partition, which has a replica on each broker.
pub(crate) async fn start(brokers: u32) -> (Cluster, Client) {
    let cluster = Cluster::start(brokers);
    let client = Client::new(&cluster.servers).unwrap();
    make_topic(&client, "t", 1, brokers).await;
    (cluster, client)
}

pub(crate) async fn make_topic(client: &Client, name: &str, partitions: u32, replicas: u32) {
    make_topic_of(client, name, v1::TopicSpec { partitions, replicas, ..Default::default() }).await;
}

pub(crate) async fn make_topic_of(client: &Client, name: &str, spec: v1::TopicSpec) {
    client.connect(PATIENCE).await.unwrap();
    let request =
        v1::ApplyTopicRequest { name: name.to_owned(), spec: Some(spec), ..Default::default() };
    change(client, async |mut admin| admin.apply_topic(request.clone()).await).await.unwrap();
    until("the topic has leaders", async || {
        let cluster = client.refresh().await.map_err(|e| e.to_string())?;
        let topic = cluster.topic(name);
        if topic.is_some_and(|t| t.partitions.iter().all(|p| p.leader != 0)) {
            Ok(())
        } else {
            Err(format!("{topic:?}"))
        }
    })
    .await;
}

/// Makes an administrative call, and repeats it while there is no metadata leader. Afterwards this
/// client has the changed metadata. Other brokers may receive it a moment later.
pub(crate) async fn change(
    client: &Client,
    call: impl AsyncFn(
        AdminClient<Transport>,
    ) -> Result<tonic::Response<v1::ApplyResponse>, tonic::Status>,
) -> Result<(), Error> {
    let end = Instant::now() + PATIENCE;
    let version = loop {
        match client.admin().await {
            Ok(admin) => match call(admin).await {
                Ok(applied) => break applied.into_inner().version,
                Err(status)
                    if status.code() == tonic::Code::Unavailable && Instant::now() < end => {}
                Err(status) => return Err(status.into()),
            },
            Err(error) => assert!(Instant::now() < end, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    client.refresh_to(version, PATIENCE).await.map(drop)
}

/// Returns new metadata from any broker, however long that takes.
pub(crate) async fn refreshed(client: &Client) -> Arc<weir_client::Cluster> {
    client.connect(PATIENCE).await.unwrap()
}

/// Creates a subscription from the beginning of a topic, and waits until it has a position in every
/// partition.
pub(crate) async fn make_subscription(
    client: &Client,
    name: &str,
    topic: &str,
    mode: v1::SubscriptionMode,
) {
    subscribe(client, name, spec(topic, mode)).await.unwrap();
}

/// Returns the spec of a subscription from the beginning of a topic.
pub(crate) fn spec(topic: &str, mode: v1::SubscriptionMode) -> v1::SubscriptionSpec {
    v1::SubscriptionSpec {
        topic: topic.into(),
        from_earliest: true,
        mode: mode.into(),
        ..Default::default()
    }
}

/// Creates a subscription.
pub(crate) async fn subscribe(
    client: &Client,
    name: &str,
    spec: v1::SubscriptionSpec,
) -> Result<(), Error> {
    let request =
        v1::ApplySubscriptionRequest { name: name.into(), spec: Some(spec), ..Default::default() };
    change(client, async |mut admin| admin.apply_subscription(request.clone()).await).await
}

/// Deletes a topic.
pub(crate) async fn delete_topic(client: &Client, name: &str) {
    let request = v1::DeleteRequest { name: name.into(), ..Default::default() };
    change(client, async |mut admin| admin.delete_topic(request.clone()).await).await.unwrap();
}

/// Deletes a subscription.
pub(crate) async fn delete_subscription(client: &Client, name: &str) {
    let request = v1::DeleteRequest { name: name.into(), ..Default::default() };
    change(client, async |mut admin| admin.delete_subscription(request.clone()).await)
        .await
        .unwrap();
}

/// Returns the number of unacknowledged messages of a subscription. It waits until the leaders of
/// all partitions of these topics have reported, because a leader that is slow to answer is missing
/// from the result.
pub(crate) async fn backlog(client: &Client, subscription: &str, topics: &[&str]) -> u64 {
    let full = client.full_name(subscription);
    let left = Mutex::new(0);
    until("all leaders report their backlog", async || {
        let cluster = refreshed(client).await;
        let partitions = topics
            .iter()
            .map(|t| cluster.topic(t).map_or(0, |t| t.partitions.len()))
            .sum::<usize>();
        let names: Vec<String> = topics.iter().map(|t| (*t).to_owned()).collect();
        let statuses = client.describe(&names).await.map_err(|e| e.to_string())?;
        let of_each =
            statuses.iter().filter_map(|p| p.subscriptions.iter().find(|s| s.subscription == full));
        let of_each: Vec<u64> = of_each.map(|s| s.backlog).collect();
        *left.lock().unwrap() = of_each.iter().sum();
        if of_each.len() == partitions {
            Ok(())
        } else {
            Err(format!("{} of {partitions}", of_each.len()))
        }
    })
    .await;
    left.into_inner().unwrap()
}

/// Returns the output of the command line, which must succeed.
pub(crate) fn weir(cluster: &Cluster, args: &[&str]) -> String {
    let run = || {
        Command::new(program()).args(args).env("WEIR_SERVER", &cluster.servers).output().unwrap()
    };
    let mut output = run();
    // the killed broker may have been the metadata leader, so the command is repeated
    let end = Instant::now() + PATIENCE;
    while Instant::now() < end {
        if output.status.success()
            || !String::from_utf8_lossy(&output.stderr).contains("metadata leader")
        {
            break;
        }
        std::thread::sleep(Duration::from_millis(200));
        output = run();
    }
    assert!(output.status.success(), "weir {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns all messages of a topic by partition, from the beginning to the current end.
pub(crate) async fn read_all(client: &Client, topic: &str, partitions: u32) -> Vec<Message> {
    let mut out = Vec::new();
    for partition in 0..partitions {
        read(client, topic, partition, |message| out.push(message)).await;
    }
    out
}

/// Reads the messages of a partition, from the beginning to the current end.
async fn read(client: &Client, topic: &str, partition: u32, mut take: impl FnMut(Message)) {
    let (mut from, end) = (From::Earliest, Instant::now() + PATIENCE);
    loop {
        let (sender, mut receiver) = tokio::sync::mpsc::channel(16);
        tokio::spawn(read_partition(
            client.clone(),
            topic.to_owned(),
            partition,
            from,
            true,
            sender,
        ));
        let mut ended = Ok(());
        while let Some(read) = receiver.recv().await {
            match read {
                Ok(messages) => messages.into_iter().for_each(|message| {
                    from = From::Offset(message.offset + 1);
                    take(message);
                }),
                Err(error) => ended = Err(error),
            }
        }
        match ended {
            Ok(()) => return,
            // killed brokers may need more time to start than a call waits
            Err(Error::Deadline { .. }) if Instant::now() < end => {}
            Err(error) => panic!("{topic}/{partition}: {error}"),
        }
    }
}

/// Waits until `ask` succeeds. Panics with its last error if it never does.
pub(crate) async fn until<T: std::fmt::Debug>(what: &str, ask: impl AsyncFn() -> Result<(), T>) {
    let (end, mut pause) = (Instant::now() + PATIENCE, Duration::from_millis(10));
    loop {
        match ask().await {
            Ok(()) => return,
            Err(seen) => assert!(Instant::now() < end, "{what}: {seen:?}"),
        }
        tokio::time::sleep(pause).await;
        pause = (2 * pause).min(Duration::from_millis(200));
    }
}

/// Waits until the answer has the wanted value.
pub(crate) async fn until_is<T: std::fmt::Debug + PartialEq>(
    what: &str,
    wanted: T,
    ask: impl AsyncFn() -> T,
) {
    until(what, async || match ask().await {
        seen if seen == wanted => Ok(()),
        seen => Err(seen),
    })
    .await;
}

/// Waits until all partitions of a topic have this number of replicas, and all of them are in sync.
pub(crate) async fn in_sync(client: &Client, topic: &str, replicas: usize) {
    until("all replicas in sync", async || {
        let seen = client.describe(&[topic.to_owned()]).await.map_err(|e| e.to_string())?;
        let whole = |p: &v1::PartitionStatus| {
            p.replicas.iter().filter(|r| r.in_sync && r.voter).count() == replicas
        };
        let settled = client
            .refresh()
            .await
            .is_ok_and(|c| c.topic(topic).is_some_and(|t| t.partitions.iter().all(|p| p.settled)));
        if settled && !seen.is_empty() && seen.iter().all(whole) {
            Ok(())
        } else {
            Err(format!("{seen:?}"))
        }
    })
    .await;
}
