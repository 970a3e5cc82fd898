//! Brokers on a disk that can lose power. A small preloaded library records how far each file was
//! synced. A power cut then removes the unsynced data, or leaves a torn part of it.

use super::launch;
use std::collections::HashMap;
use std::fs::{self, OpenOptions};
use std::io::{Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use weir_client::Client;
use weir_harness::{Builder, Cluster, Need, requires};

/// The simulated power supply of a test, with its files in a separate folder.
pub(crate) struct Power {
    folder: tempfile::TempDir,
}

/// Result of a power cut.
#[derive(Debug, Default)]
pub(crate) struct Cut {
    /// Number of unsynced bytes that were lost.
    pub(crate) lost_bytes: u64,
    /// Number of files that kept some unsynced bytes.
    pub(crate) torn_files: u32,
}

/// Compiles C into `NAME.so` in a folder, for `LD_PRELOAD`.
pub(crate) fn compile_library(folder: &Path, name: &str, code: &str) -> PathBuf {
    requires(Need::Program("cc"));
    let source = folder.join(format!("{name}.c"));
    let library = source.with_extension("so");
    fs::write(&source, code).unwrap();

    let built = Command::new("cc")
        .args(["-shared", "-fPIC", "-O1", "-o"])
        .args([&library, &source])
        .status();
    assert!(built.unwrap().success());
    library
}

impl Power {
    pub(crate) fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        compile_library(folder.path(), "power", include_str!("power.c"));
        Self { folder }
    }

    /// Starts three brokers on this disk. Returns their folder, too.
    pub(crate) fn start(&self) -> (Cluster, Client, PathBuf) {
        let (cluster, client) = launch(self.preload(Cluster::builder().brokers(3)));
        let folder = cluster.data.path().to_owned();
        (cluster, client, folder)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Preloads the library into a cluster.
    pub(crate) fn preload(&self, cluster: Builder) -> Builder {
        let variables = self.variables(cluster.data.path());
        variables.into_iter().fold(cluster, |cluster, (name, value)| cluster.env(name, value))
    }

    /// Returns the environment of a process that has its data on this disk.
    pub(crate) fn variables(&self, data: &Path) -> Vec<(&'static str, PathBuf)> {
        vec![
            ("LD_PRELOAD", self.file("power.so")),
            ("WEIR_POWER_DIR", data.to_owned()),
            ("WEIR_POWER_JOURNAL", self.file("journal")),
            ("WEIR_POWER_FAIL", self.file("fail")),
            ("WEIR_POWER_CLOCK", self.file("clock")),
            ("WEIR_POWER_DELAY", self.file("delay")),
            ("WEIR_POWER_RATE", self.file("rate")),
            ("WEIR_POWER_READS", self.file("reads")),
        ]
    }

    pub(crate) fn delay_syncs(&self, ms: u32) {
        self.write_setting("delay", &ms.to_string());
    }

    pub(crate) fn limit_writes(&self, bytes_per_second: Option<u64>) {
        self.write_setting("rate", &bytes_per_second.unwrap_or(0).to_string());
    }

    /// Sets whether reads of payload files time out. Files that are open stay readable.
    pub(crate) fn fail_reads(&self, fail: bool) {
        self.write_setting("reads", if fail { "1" } else { "0" });
    }

    /// Makes syncs of files below this folder fail.
    pub(crate) fn fail(&self, below: &Path) {
        self.write_setting("fail", below.to_str().unwrap());
    }

    pub(crate) fn repair(&self) {
        fs::remove_file(self.file("fail")).unwrap();
    }

    /// Sets the wall clock off by this number of seconds.
    pub(crate) fn jump(&self, seconds: i64) {
        self.write_setting("clock", &seconds.to_string());
    }

    /// Does the same as [`Self::jump`], and restarts all three brokers, because they read the clock
    /// only at their start.
    pub(crate) fn restart_in(&self, seconds: i64, cluster: &Cluster) {
        self.jump(seconds);
        ["weir-0", "weir-1", "weir-2"].iter().for_each(|name| cluster.kill(name));
    }

    /// Writes a file that the library reads. The change is atomic.
    fn write_setting(&self, name: &str, text: &str) {
        let new = self.file("new");
        fs::write(&new, text).unwrap();
        fs::rename(new, self.file(name)).unwrap();
    }

    fn synced(&self) -> HashMap<PathBuf, u64> {
        let mut sizes: HashMap<PathBuf, u64> = HashMap::new();
        for line in fs::read_to_string(self.file("journal")).unwrap().lines() {
            let mut words = line.splitn(3, ' ');
            match (words.next(), words.next(), words.next()) {
                (Some("S"), Some(size), Some(path)) => {
                    sizes.insert(path.into(), size.parse().unwrap());
                }
                (Some("R"), Some(from), Some(to)) => {
                    let size = sizes.remove(Path::new(from)).unwrap_or(0);
                    sizes.insert(to.into(), size);
                }
                _ => panic!("{line}"),
            }
        }
        sizes
    }

    /// Simulates a power cut of the machine with these files. No process may have them open.
    pub(crate) fn cut(&self, below: &Path) -> Cut {
        self.cut_keeping(below, 100)
    }

    /// Does the same as [`Self::cut`]. Each file keeps at most this share of its unsynced bytes.
    pub(crate) fn cut_keeping(&self, below: &Path, percent_max: u64) -> Cut {
        let synced = self.synced();
        assert!(!synced.is_empty(), "nothing was ever synced: the library was not loaded");
        let mut cut = Cut::default();
        let mut folders = vec![below.to_owned()];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    folders.push(path);
                    continue;
                }
                let length = path.metadata().unwrap().len();
                let kept = synced.get(&path).copied().unwrap_or(0).min(length);
                if kept == length {
                    continue;
                }
                // unsynced data is lost completely, or a part of it remains, with a torn end
                let most = (length - kept) * percent_max / 100;
                let stays = if fastrand::bool() { fastrand::u64(0..=most) } else { 0 };
                let mut file = OpenOptions::new().write(true).open(&path).unwrap();
                file.set_len(kept + stays).unwrap();
                if stays > 0 {
                    let torn = stays.min(fastrand::u64(1..=64));
                    file.seek(SeekFrom::Start(kept + stays - torn)).unwrap();
                    file.write_all(&vec![0; torn as usize]).unwrap();
                    cut.torn_files += 1;
                }
                cut.lost_bytes += length - kept - stays;
            }
        }
        cut
    }
}
