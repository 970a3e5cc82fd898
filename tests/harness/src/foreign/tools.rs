//! Downloads and runs the programs of other systems.

use crate::environment::cache_dir;
use crate::process::Spawned;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// Time limit of a download, or of one step of a measurement.
const RUN_MAX: Duration = Duration::from_secs(600);

/// Runs a command, which must succeed. Returns its standard output and then its standard error.
#[track_caller]
pub fn run(command: &mut Command) -> String {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let output = Spawned::new(command).output_within(RUN_MAX);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{command:?} ended with {}:\n{text}", output.status);
    text
}

/// Returns a folder for downloads and builds, which outlives the run.
pub fn cache(name: &str) -> PathBuf {
    cache_dir().join("peers").join(name)
}

/// Returns a command that runs Java with the classes and jars of a folder.
pub fn java(jars: &Path, heap: &str) -> Command {
    let mut command = Command::new("java");
    command.arg(heap).arg("-cp").arg(format!("{0}:{0}/*", jars.display()));
    command
}

/// Downloads artifacts of Maven with their dependencies, once. Returns their folder.
pub fn jars(group: &str, artifacts: &[&str], version: &str) -> PathBuf {
    let folder = cache(&format!("{}-{version}", artifacts[0]));
    if folder.join(".whole").exists() {
        return folder;
    }
    let dependency = |name| {
        format!(
            "<dependency><groupId>{group}</groupId><artifactId>{name}</artifactId>\
             <version>{version}</version></dependency>"
        )
    };
    let pom = format!(
        "<project xmlns=\"http://maven.apache.org/POM/4.0.0\">\
         <modelVersion>4.0.0</modelVersion><groupId>weir</groupId><artifactId>peer</artifactId>\
         <version>1</version><packaging>pom</packaging><dependencies>{}</dependencies></project>",
        String::from_iter(artifacts.iter().map(dependency))
    );
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("pom.xml"), pom).unwrap();
    let mut maven = Command::new("mvn");
    maven.current_dir(&folder).args(["-q", "dependency:copy-dependencies"]);
    run(maven.arg(format!("-DoutputDirectory={}", folder.display())));
    std::fs::write(folder.join(".whole"), "").unwrap();
    folder
}
