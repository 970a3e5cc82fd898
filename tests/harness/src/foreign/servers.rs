//! Processes of another system, with a temporary folder for their files and logs.

use crate::process::{Process, Spawned};
use crate::wait::eventually_blocking;
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Mutex;

/// Dropping it kills the processes, and then deletes the folder.
pub struct Servers {
    running: Mutex<BTreeMap<String, Spawned>>,
    folder: tempfile::TempDir,
}

impl Default for Servers {
    fn default() -> Self {
        Self { running: Mutex::default(), folder: tempfile::tempdir().unwrap() }
    }
}

impl Servers {
    /// Returns a path in the folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes a file and the folders above it, and returns its path.
    pub fn file(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
        path
    }

    /// Starts a process. An earlier one of that name is killed first.
    pub fn start(&self, name: &str, command: &mut Command) {
        let mut running = self.running.lock().unwrap();
        running.remove(name);
        let log = std::fs::File::create(self.path(&format!("{name}.log"))).unwrap();
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        running.insert(name.to_owned(), Spawned::new(command));
    }

    /// Returns all that a process has printed.
    pub fn log(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(&format!("{name}.log"))).unwrap_or_default()
    }

    /// Waits until a process accepts connections.
    pub fn until_open(&self, name: &str, at: SocketAddr) {
        eventually_blocking(&format!("{name} listens"), || {
            assert!(self.process(name).runs(), "{name} has ended:\n{}", self.log(name));
            TcpStream::connect(at).map_err(|_| self.log(name))
        });
    }

    pub fn process(&self, name: &str) -> Process {
        self.running.lock().unwrap()[name].process()
    }

    /// Returns all processes with their descendants.
    pub fn processes(&self) -> Vec<Process> {
        let running = self.running.lock().unwrap();
        running.values().flat_map(|child| child.process().family()).collect()
    }
}
