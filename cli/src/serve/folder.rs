//! The data folder of `weir serve`. A single broker has its data in the folder itself. Several
//! brokers have one folder each in it, with the names of the brokers.

use super::Serve;
use super::addresses::once_free;
use super::flags::BROKERS_MAX;
use anyhow::Context as _;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Instant;
use weir_broker::data_dir::{self, cluster_id};

/// Locks the data folder for this process, for as long as the returned file is open.
pub(super) fn take(serve: &Serve, end: Instant) -> anyhow::Result<File> {
    let data = &serve.data;
    data_dir::create(data)
        .with_context(|| format!("--data: cannot create the folder {}", data.display()))?;
    let folder = File::open(data).with_context(|| format!("--data: {}", data.display()))?;
    let used = |e: &std::io::Error| e.kind() == ErrorKind::WouldBlock;
    match once_free(end, used, || Ok(folder.try_lock()?)) {
        Ok(()) => {}
        Err(error) if used(&error) => {
            anyhow::bail!(
                "{} is used by another `weir serve`; stop that process, \
                 or choose another folder with --data",
                data.display()
            )
        }
        Err(error) => return Err(error).with_context(|| format!("--data: {}", data.display())),
    }
    check_brokers(data, serve.brokers).map_err(anyhow::Error::msg)?;
    Ok(folder)
}

/// Returns the folder of the settings, certificates, tokens and passwords.
pub(super) fn of_security(serve: &Serve) -> PathBuf {
    std::path::absolute(&serve.data).unwrap_or_else(|_| serve.data.clone()).join("security")
}

fn folder_of(data: &Path, broker: u16) -> PathBuf {
    data.join(format!("weir-{broker}"))
}

/// Returns the brokers with a folder in `data` that belong to a cluster, in order. `is_wanted`
/// selects clusters by id.
fn members(data: &Path, is_wanted: impl Fn(&str) -> bool) -> Vec<u16> {
    let is_member = |broker: &u16| match cluster_id(&folder_of(data, *broker)) {
        id if id.is_empty() => false,
        id => is_wanted(&id),
    };
    (0..BROKERS_MAX).filter(is_member).collect()
}

/// Returns true if the brokers with a folder in `data` have formed a cluster.
pub(super) fn has_cluster(data: &Path) -> bool {
    !members(data, |_| true).is_empty()
}

/// Refuses a folder with the data of another number of brokers. A cluster without a majority of its
/// brokers would never be ready, and a single broker would not find the data of several.
fn check_brokers(data: &Path, brokers: u16) -> Result<(), String> {
    let shown = data.display();
    if let Some(last) = members(data, |_| true).last()
        && (*last >= brokers || brokers == 1)
    {
        return Err(format!(
            "{shown} holds the data of several brokers; use --brokers {}, \
             or choose another folder with --data",
            (last + 1).max(2)
        ));
    }
    let cluster = cluster_id(data);
    if cluster.is_empty() {
        return Ok(());
    }
    let own = data.canonicalize().map_err(|e| format!("--data: {shown}: {e}"))?;
    let parent = own.parent().unwrap_or(&own);
    let members = members(parent, |id| id == cluster);
    if let [_, .., last] = members[..]
        && members.iter().any(|broker| folder_of(parent, *broker) == own)
    {
        return Err(format!(
            "{shown} holds the data of one broker of a larger cluster; \
             use --data {} --brokers {}",
            parent.display(),
            last + 1
        ));
    }
    if brokers > 1 {
        return Err(format!(
            "{shown} holds the data of one broker; use --brokers 1, \
             or choose another folder with --data"
        ));
    }
    Ok(())
}

/// Returns the folders whose disks must have enough space before broker processes are started.
/// Without space, the processes would end and be restarted. A single broker, which runs in this
/// process, checks its disk itself.
pub(super) fn with_space(data: &Path, brokers: u16) -> BTreeSet<PathBuf> {
    let own = (0..brokers).filter(|_| brokers > 1).map(|broker| folder_of(data, broker));
    own.map(|own| if own.exists() { own } else { data.to_owned() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_disk_is_checked_once() {
        let data = tempfile::tempdir().unwrap();
        let checked = |brokers| with_space(data.path(), brokers).into_iter().collect::<Vec<_>>();
        assert!(checked(1).is_empty(), "the broker in this process checks it");
        assert_eq!(checked(3), [data.path()]);
        let own = data.path().join("weir-1");
        std::fs::create_dir(&own).unwrap();
        assert_eq!(checked(3), [data.path(), &own]);
    }

    #[test]
    fn a_folder_is_used_only_with_the_number_of_brokers_that_it_has() {
        let root = tempfile::tempdir().unwrap();
        let folder = |name: &str, cluster: &str| {
            let folder = root.path().canonicalize().unwrap().join(name);
            std::fs::create_dir_all(&folder).unwrap();
            std::fs::write(folder.join("cluster"), format!("{cluster}\n")).unwrap();
            folder
        };
        let refusal = |data: &Path, brokers| check_brokers(data, brokers).unwrap_err();
        let one = folder("one", "a");
        assert_eq!(check_brokers(&one, 1), Ok(()));
        assert!(refusal(&one, 3).contains("the data of one broker; use --brokers 1"));
        for at in 0..3 {
            folder(&format!("three/weir-{at}"), "b");
        }
        let three = root.path().canonicalize().unwrap().join("three");
        for brokers in [1, 2] {
            assert!(refusal(&three, brokers).contains("use --brokers 3"), "{brokers}");
        }
        assert_eq!((check_brokers(&three, 3), check_brokers(&three, 5)), (Ok(()), Ok(())));
        for brokers in [1, 3] {
            let text = refusal(&three.join("weir-1"), brokers);
            let remedy = format!("use --data {} --brokers 3", three.display());
            assert!(text.contains("of a larger cluster") && text.ends_with(&remedy), "{text}");
        }
        // Two single brokers whose folders happen to have such names.
        let (first, second) = (folder("weir-0", "c"), folder("weir-1", "d"));
        assert_eq!((check_brokers(&first, 1), check_brokers(&second, 1)), (Ok(()), Ok(())));
        assert_eq!(check_brokers(&root.path().join("new"), 1), Ok(()));
    }

    #[test]
    fn a_cluster_exists_once_any_broker_has_stored_its_id() {
        let data = tempfile::tempdir().unwrap();
        let broker = folder_of(data.path(), 1);
        std::fs::create_dir(&broker).unwrap();
        assert!(!has_cluster(data.path()));

        std::fs::write(broker.join("cluster"), "a\n").unwrap();
        assert!(has_cluster(data.path()));
    }
}
