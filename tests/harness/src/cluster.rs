//! `weir serve` as a child process.

use crate::broker::{MEMORY_LIMIT, is_ready};
use crate::environment::program;
use crate::ports::{free_ports, http_get, metric};
use crate::process::{Process, Spawned};
use crate::wait::{PATIENCE, eventually, eventually_blocking};
use rustix::process::Signal;
use serde_json::Value;
use std::ffi::{OsStr, OsString};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

/// The folder of a cluster. A temporary one is deleted with its last clone.
#[derive(Clone)]
pub struct Folder(Arc<dyn AsRef<Path> + Send + Sync>);

impl Folder {
    pub fn path(&self) -> &Path {
        (*self.0).as_ref()
    }
}

/// A cluster that does not run: its folder, its ports and its flags.
#[derive(Clone)]
pub struct Builder {
    pub data: Folder,
    /// The client port of the first broker. The block has ports for four brokers.
    pub port: u16,
    brokers: u32,
    wrapper: Vec<OsString>,
    program: Option<PathBuf>,
    arguments: Vec<OsString>,
    variables: Vec<(OsString, OsString)>,
    current_dir: PathBuf,
    log: Option<PathBuf>,
}

impl Builder {
    pub fn brokers(self, brokers: u32) -> Self {
        Self { brokers, ..self }
    }

    pub fn secure(self) -> Self {
        self.arg("--secure")
    }

    pub fn http(self) -> Self {
        let flag = format!("--http-port={}", self.port + 3);
        self.arg(flag)
    }

    pub fn kafka(self) -> Self {
        let flag = format!("--kafka={}", self.port + 4);
        self.arg(flag)
    }

    pub fn manifests(self, folder: impl AsRef<Path>) -> Self {
        self.arg("--manifests").arg(folder.as_ref())
    }

    /// Uses a folder of the caller instead of a temporary one.
    pub fn data(self, folder: impl AsRef<Path>) -> Self {
        Self { data: Folder(Arc::new(folder.as_ref().to_owned())), ..self }
    }

    /// Runs another build of `weir`.
    pub fn program(self, path: impl AsRef<Path>) -> Self {
        Self { program: Some(path.as_ref().to_owned()), ..self }
    }

    /// Puts words before the program. Their command must replace itself with the program.
    pub fn wrapper(self, words: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        Self { wrapper: words.into_iter().map(|word| word.as_ref().into()).collect(), ..self }
    }

    /// Adds an argument. `--brokers`, `--data` and `--listen` replace those of the builder.
    pub fn arg(mut self, argument: impl AsRef<OsStr>) -> Self {
        self.arguments.push(argument.as_ref().into());
        self
    }

    pub fn args(self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        arguments.into_iter().fold(self, Self::arg)
    }

    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.variables.push((name.into(), value.as_ref().into()));
        self
    }

    pub fn env_remove(mut self, name: &str) -> Self {
        self.variables.retain(|(other, _)| other != name);
        self
    }

    pub fn current_dir(self, folder: impl AsRef<Path>) -> Self {
        Self { current_dir: folder.as_ref().to_owned(), ..self }
    }

    /// Appends standard error to a file.
    pub fn log(self, file: impl AsRef<Path>) -> Self {
        Self { log: Some(file.as_ref().to_owned()), ..self }
    }

    fn weir(&self) -> &OsStr {
        self.program.as_ref().map_or_else(|| OsStr::new(program()), |path| path.as_os_str())
    }

    /// Returns the command line, for a cluster that never becomes ready.
    pub fn command(&self) -> Command {
        let mut words = self.wrapper.iter().map(OsString::as_os_str).chain([self.weir()]);
        let mut serve = Command::new(words.next().unwrap());
        serve.args(words).args(["serve", "-o", "json"]).args(&self.arguments);
        let lacks = |flag: &str| !self.arguments.iter().any(|argument| argument == flag);
        if lacks("--brokers") {
            serve.arg(format!("--brokers={}", self.brokers));
        }
        if lacks("--data") {
            serve.arg("--data").arg(self.data.path());
        }
        if lacks("--listen") {
            serve.arg(format!("--listen=127.0.0.1:{}", self.port));
            serve.arg(format!("--metrics-listen=127.0.0.1:{}", self.port + 40));
        }
        serve.env("WEIR_LOG", "warn").envs(self.variables.clone());
        serve.current_dir(&self.current_dir).stdin(Stdio::null()).stdout(Stdio::piped());
        serve
    }

    /// Starts the cluster, and waits until all brokers are ready.
    pub fn start(self) -> Cluster {
        let open = |log| std::fs::File::options().create(true).append(true).open(log).unwrap();
        let log = self.log.as_ref().map_or_else(Stdio::inherit, |log| open(log).into());
        self.start_logging_to(log)
    }

    /// [`Self::start`] with this standard error.
    pub fn start_logging_to(self, log: impl Into<Stdio>) -> Cluster {
        let mut serve = Spawned::new(self.command().stderr(log));
        let mut line = String::new();
        BufReader::new(serve.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let printed = serde_json::from_str(&line).unwrap_or_else(|_| {
            let log = self.log.as_ref().and_then(|log| std::fs::read_to_string(log).ok());
            panic!("`weir serve` has not started: {line}{}", log.unwrap_or_default())
        });
        let servers = addresses(&printed, "client").join(",");
        Cluster { serve, servers, printed, data: self.data.clone(), builder: self }
    }

    /// Starts a cluster that must fail to start. Returns its exit code and its standard error.
    pub fn refused(&self) -> (i32, String) {
        let mut serve = Spawned::new(self.command().stderr(Stdio::piped()));
        let output = serve.output_within(2 * PATIENCE);
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success() && output.stdout.is_empty(), "it has served: {said}");
        assert!(!said.contains("panicked"), "{said}");
        (output.status.code().unwrap_or(-1), said)
    }
}

/// A running `weir serve`. It is killed with its brokers when it is dropped.
pub struct Cluster {
    serve: Spawned,
    /// The client addresses, separated by commas.
    pub servers: String,
    /// Output of `weir serve`.
    pub printed: Value,
    pub data: Folder,
    builder: Builder,
}

impl Cluster {
    /// Describes one broker with a temporary folder and free ports.
    pub fn builder() -> Builder {
        Builder {
            data: Folder(Arc::new(tempfile::tempdir().unwrap())),
            port: free_ports(),
            brokers: 1,
            wrapper: Vec::new(),
            program: None,
            arguments: Vec::new(),
            variables: vec![("WEIR_MEMORY_LIMIT".into(), MEMORY_LIMIT.to_string().into())],
            current_dir: ".".into(),
            log: None,
        }
    }

    pub fn start(brokers: u32) -> Self {
        Self::builder().brokers(brokers).start()
    }

    /// Returns the address of each broker for a listener, such as `kafka` or `metrics`.
    pub fn addresses(&self, listener: &str) -> Vec<String> {
        addresses(&self.printed, listener)
    }

    /// Returns a file of a secure cluster, such as `ca_file`.
    pub fn file(&self, name: &str) -> PathBuf {
        self.printed[name].as_str().unwrap_or_else(|| panic!("no {name} is printed")).into()
    }

    /// Returns the command line as a client of this cluster; of a secure one, as its administrator.
    pub fn weir(&self) -> Command {
        let mut weir = Command::new(self.builder.weir());
        weir.env("WEIR_SERVER", &self.servers);
        if self.printed["ca_file"].is_string() {
            weir.env("WEIR_CA_FILE", self.file("ca_file"));
            weir.env("WEIR_TOKEN_FILE", self.file("admin_token_file"));
        }
        weir
    }

    /// Returns the response of a broker's metrics port, including the status line.
    pub async fn get(&self, at: usize, path: &str) -> std::io::Result<String> {
        http_get(&self.addresses("metrics")[at], path).await
    }

    /// Returns the metrics of a broker in the format of Prometheus.
    pub async fn metrics(&self, at: usize) -> String {
        self.get(at, "/metrics").await.unwrap()
    }

    /// Returns a [`metric`] of a broker.
    pub async fn metric(&self, at: usize, prefix: &str) -> f64 {
        metric(&self.metrics(at).await, prefix)
    }

    /// Waits until a broker reports that it is ready.
    pub async fn ready(&self, at: usize) {
        let metrics = &self.addresses("metrics")[at];
        eventually("the broker is ready", async || is_ready(metrics).await).await;
    }

    /// Returns the process that starts the brokers, or is the only broker.
    pub fn serve(&self) -> Process {
        self.serve.process()
    }

    /// Returns the present process of a broker.
    pub fn process(&self, name: &str) -> Option<Process> {
        match self.addresses("client").len() {
            1 => Some(self.serve()).filter(|serve| name == "weir-0" && serve.runs()),
            _ => Process::with_argument(&self.data.path().join(name)),
        }
    }

    pub fn signal(&self, name: &str, signal: Signal) {
        self.process(name).expect("the broker runs").signal(signal);
    }

    /// Kills a broker. If it was killed before, this waits until it has been started again.
    pub fn kill(&self, name: &str) {
        eventually_blocking("the broker runs", || self.process(name)).signal(Signal::KILL);
    }

    /// Kills a broker, and runs `meanwhile` before it is started again.
    pub fn kill_and<T>(&self, name: &str, meanwhile: impl FnOnce() -> T) -> T {
        let broker = self.process(name).expect("the broker runs");
        self.serve().signal(Signal::STOP);
        broker.signal(Signal::KILL);
        eventually_blocking("the broker ends", || !broker.runs());
        let done = meanwhile();
        self.serve().signal(Signal::CONT);
        done
    }

    /// Waits until a broker runs as another process than before.
    pub async fn started_again(&self, name: &str, before: Option<Process>) {
        let other = async || self.process(name).filter(|now| Some(*now) != before);
        eventually("the broker has another process", other).await;
    }

    /// Kills all processes. The result starts them again, with the same folder, ports and flags.
    pub fn kill_all(self) -> Builder {
        self.serve().signal(Signal::STOP); // so that it starts no broker meanwhile
        drop(self.serve);
        self.builder
    }

    /// Does the same as [`Self::kill_all`] with SIGTERM.
    pub fn stop(mut self) -> Builder {
        self.serve.terminate();
        self.builder
    }
}

fn addresses(printed: &Value, listener: &str) -> Vec<String> {
    let brokers = printed["brokers"].as_array().unwrap().iter();
    brokers.filter_map(|broker| broker[listener].as_str()).map(String::from).collect()
}

/// Returns the size of all files in a folder and its subfolders, in bytes.
pub fn disk_bytes(folder: &Path) -> u64 {
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(data) if data.is_dir() => disk_bytes(&entry.path()),
        Ok(data) => data.len(),
        Err(_) => 0, // it was deleted meanwhile
    };
    std::fs::read_dir(folder).into_iter().flatten().flatten().map(size).sum()
}
