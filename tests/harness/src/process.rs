//! Processes: what the kernel reports about them, and children that end with their test.

use crate::wait::{PATIENCE, eventually_blocking, try_eventually_blocking};
use rustix::process::{Pid, Signal, kill_process};
use std::io::Read;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};
use std::time::Duration;

/// A process, by its id. The figures of a process that has ended are 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Process(pub u32);

impl Process {
    pub fn this() -> Self {
        Self(std::process::id())
    }

    /// Lists the processes of the machine.
    pub fn all() -> impl Iterator<Item = Self> {
        let entries = std::fs::read_dir("/proc").unwrap().flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok().map(Self))
    }

    /// Finds a process with this path among its arguments. Unlike its id, they outlast a restart.
    pub fn with_argument(path: &Path) -> Option<Self> {
        Self::all().find(|process| process.arguments().iter().any(|a| path.as_os_str() == &**a))
    }

    /// Returns the path of one of its files in `/proc`.
    pub fn file(self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.0).into()
    }

    /// Returns the text of a [`Self::file`].
    pub fn read(self, name: &str) -> String {
        String::from_utf8_lossy(&std::fs::read(self.file(name)).unwrap_or_default()).into_owned()
    }

    fn list(self, folder: &str) -> impl Iterator<Item = String> {
        let entries = std::fs::read_dir(self.file(folder)).into_iter().flatten().flatten();
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned())
    }

    fn field(self, file: &str, name: &str) -> u64 {
        let text = self.read(file);
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.map_or(0, |value| value.trim().trim_end_matches(" kB").parse().unwrap())
    }

    /// Returns the fields of a file `stat` from the state on. The name before it may have any
    /// characters.
    fn stat(self, file: &str) -> Vec<String> {
        let stat = self.read(file);
        stat.rsplit(')').next().unwrap_or_default().split_whitespace().map(String::from).collect()
    }

    /// Adds the first times of `stat`: in user mode, in the kernel, and both for ended children.
    fn times(self, count: usize) -> Duration {
        let ticks = self.stat("stat").into_iter().skip(11).take(count);
        Duration::from_millis(10 * ticks.map(|ticks| ticks.parse::<u64>().unwrap()).sum::<u64>())
    }

    /// Returns its command line, beginning with the program.
    pub fn arguments(self) -> Vec<String> {
        self.read("cmdline").split_terminator('\0').map(String::from).collect()
    }

    pub fn resident_mib(self) -> f64 {
        self.field("status", "VmRSS") as f64 / 1024.0
    }

    /// Returns the most resident memory that it has had.
    pub fn peak_mib(self) -> f64 {
        self.field("status", "VmHWM") as f64 / 1024.0
    }

    pub fn cpu_time(self) -> Duration {
        self.times(2)
    }

    /// Includes the children that it has waited for.
    pub fn cpu_time_with_children(self) -> Duration {
        self.times(4)
    }

    /// Returns the processor time of each thread whose name begins with a text, in nanoseconds
    /// instead of ticks of 10 ms.
    pub fn thread_cpu_times(self, prefix: &str) -> Vec<Duration> {
        let is_named = |id: &String| self.read(&format!("task/{id}/comm")).starts_with(prefix);
        let time = |id| self.read(&format!("task/{id}/schedstat")).split(' ').next()?.parse().ok();
        self.list("task").filter(is_named).filter_map(time).map(Duration::from_nanos).collect()
    }

    pub fn open_files(self) -> usize {
        self.list("fd").count()
    }

    /// Returns a counter of its input and output, such as `wchar`.
    pub fn io(self, counter: &str) -> u64 {
        self.field("io", counter)
    }

    /// Returns the process and then its descendants.
    pub fn family(self) -> Vec<Self> {
        let children = self.list("task").map(|id| self.read(&format!("task/{id}/children")));
        let children = String::from_iter(children);
        let children = children.split_whitespace().map(|id| Self(id.parse().unwrap()));
        std::iter::once(self).chain(children.flat_map(Self::family)).collect()
    }

    /// A process has ended once all its threads have released their files, even if its parent has
    /// not waited for it.
    pub fn runs(self) -> bool {
        self.stat("stat").first().is_some_and(|state| state != "Z") || self.list("task").count() > 1
    }

    /// With `STOP`, this waits until no thread runs: they go on until one has handled the signal.
    #[track_caller]
    pub fn signal(self, signal: Signal) {
        self.try_signal(signal).expect("the process runs");
        let is_stopped = |id: String| {
            let stat = self.stat(&format!("task/{id}/stat"));
            stat.first().is_none_or(|state| matches!(state.as_str(), "T" | "Z" | "X"))
        };
        if signal == Signal::STOP {
            eventually_blocking("the process stops", || self.list("task").all(is_stopped));
        }
    }

    fn try_signal(self, signal: Signal) -> rustix::io::Result<()> {
        kill_process(Pid::from_raw(self.0 as i32).expect("the id of a process"), signal)
    }
}

/// A child process. Dropping it kills it with its descendants, and waits until all have ended.
pub struct Spawned(Child);

impl Spawned {
    #[track_caller]
    pub fn new(command: &mut Command) -> Self {
        Self(command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}")))
    }

    pub fn process(&self) -> Process {
        Process(self.0.id())
    }

    pub fn runs(&mut self) -> bool {
        self.0.try_wait().is_ok_and(|status| status.is_none())
    }

    /// Sends SIGTERM, and returns the [`Self::output`].
    pub fn terminate(&mut self) -> Output {
        self.process().signal(Signal::TERM);
        self.output()
    }

    /// Waits until it ends. Returns what it has written to pipes. Its input stays open.
    pub fn output(&mut self) -> Output {
        self.output_within(PATIENCE)
    }

    /// [`Self::output`] with another bound.
    pub fn output_within(&mut self, patience: Duration) -> Output {
        let stdout = collect(self.0.stdout.take());
        let stderr = collect(self.0.stderr.take());
        let status = try_eventually_blocking(patience, || self.0.try_wait().unwrap().ok_or(()));
        let status = status.unwrap_or_else(|()| panic!("{:?} runs on", self.process().arguments()));
        Output { status, stdout: stdout.join().unwrap(), stderr: stderr.join().unwrap() }
    }
}

fn collect(pipe: Option<impl Read + Send + 'static>) -> std::thread::JoinHandle<Vec<u8>> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut pipe) = pipe {
            pipe.read_to_end(&mut bytes).unwrap();
        }
        bytes
    })
}

impl Deref for Spawned {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Spawned {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Spawned {
    fn drop(&mut self) {
        // the id of a child that was waited for may belong to another process by now
        let family = if self.runs() { self.process().family() } else { Vec::new() };
        family.iter().for_each(|process| _ = process.try_signal(Signal::KILL));
        let _ = self.0.wait();
        let _ = try_eventually_blocking(PATIENCE, || {
            if family.iter().any(|process| process.runs()) { Err(()) } else { Ok(()) }
        });
    }
}
