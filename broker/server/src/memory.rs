//! Finds the total that a broker divides among its pools: a setting, or the limit of its cgroup.

use std::path::Path;
use weir_engine::memory::budget::{TOTAL_DEFAULT, TOTAL_MIN};

/// The variable that overrides the limit of the cgroup.
pub const VARIABLE: &str = "WEIR_MEMORY_LIMIT";

/// Parses the setting, a size such as `1Gi`.
pub fn parse(text: &str) -> Result<u64, String> {
    let bytes = weir_security::quantity::bytes(text)?;
    if bytes < TOTAL_MIN as u64 {
        let least = TOTAL_MIN >> 20;
        return Err(format!(
            "{text} is too little for the largest requests; use {least}Mi or more"
        ));
    }
    if bytes == u64::MAX {
        return Err("no machine has that much memory; use a size such as 4Gi".to_owned());
    }
    Ok(bytes)
}

/// Returns [`VARIABLE`] if it is set, or else the memory that the system allows, in bytes.
pub(crate) fn of_environment() -> Result<u64, String> {
    if let Some(text) = std::env::var_os(VARIABLE) {
        return parse(&text.to_string_lossy()).map_err(|why| format!("{VARIABLE}: {why}"));
    }
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let of_cgroup = limit(Path::new("/sys/fs/cgroup"), &read("/proc/self/cgroup"));
    let lowest = of_cgroup.into_iter().chain(of_machine(&read("/proc/meminfo"))).min();
    Ok(lowest.unwrap_or(TOTAL_DEFAULT as u64))
}

/// Logs the limit, with a warning if the system may kill the broker before its pools are full.
pub(crate) fn report(limit: u64) {
    let limit_mib = limit >> 20;
    if limit >= TOTAL_MIN as u64 {
        return tracing::debug!(limit_mib, "dividing the memory among the pools");
    }
    tracing::warn!(
        limit_mib,
        "the memory limit is below the sum of the smallest pools, so heavy load can get the broker \
         killed; raise the limit to {}Mi or more",
        TOTAL_MIN >> 20
    );
}

/// Returns the memory of the machine in bytes.
fn of_machine(meminfo: &str) -> Option<u64> {
    let kib =
        meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"))?;
    Some(kib.trim().parse::<u64>().ok()? << 10)
}

/// Returns the lowest limit of a process's cgroup and its ancestors, in bytes. `membership` has
/// lines of the form `id:controllers:path`; version 2 names no controllers.
fn limit(root: &Path, membership: &str) -> Option<u64> {
    let of_line = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        let (mount, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            "memory" => (root.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        // A container may have its own cgroup at the root of the mount, whatever the path says.
        let read = |group: &Path| std::fs::read_to_string(mount.join(group).join(file)).ok();
        let limits = Path::new(path).ancestors().filter_map(read);
        limits.filter_map(|text| text.trim().parse::<u64>().ok()).min()
    };
    membership.lines().filter_map(of_line).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_total_that_is_too_small_is_refused_with_the_remedy() {
        assert_eq!(["512Mi", "536870912"].map(parse), [Ok(512 << 20), Ok(512 << 20)]);
        assert!(parse("511Mi").unwrap_err().ends_with("use 512Mi or more"));
        assert!(parse("much").unwrap_err().contains("not a size"));
    }

    #[test]
    fn the_memory_of_the_machine_is_read_in_kib() {
        assert_eq!(of_machine("MemTotal:    2048 kB\nMemFree:  1 kB\n"), Some(2 << 20));
    }

    #[test]
    fn the_limit_is_the_lowest_of_a_cgroup_and_its_ancestors_in_both_versions() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("memory.max", "max\n"),
            ("slice/memory.max", "500\n"),
            ("slice/unit/memory.max", "900\n"),
            ("memory/memory.limit_in_bytes", "700\n"),
        ] {
            let file = root.path().join(file);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        }
        let of = |membership| limit(root.path(), membership);
        assert_eq!(of("0::/slice/unit\n"), Some(500));
        assert_eq!(of("5:cpu,cpuacct:/slice\n4:memory:/kubepods/pod\n0::/\n"), Some(700));
        assert_eq!((of("0::/\n"), of("")), (None, None));
        std::fs::write(root.path().join("memory.max"), "300\n").unwrap();
        assert_eq!(of("0::/\n"), Some(300), "a container");
    }
}
