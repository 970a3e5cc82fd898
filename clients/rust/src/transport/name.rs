//! The name by which brokers show a client.

use std::sync::LazyLock;

/// Number of characters that brokers keep.
const CHARS_MAX: usize = 128;

/// `WEIR_CLIENT_NAME`, or else the host name, which in Kubernetes is the name of the pod.
static DEFAULT: LazyLock<String> = LazyLock::new(|| {
    let candidates = [
        std::env::var("WEIR_CLIENT_NAME").ok(),
        std::fs::read_to_string("/proc/sys/kernel/hostname").ok(),
        std::env::var("HOSTNAME").ok(),
    ];
    let mut names = candidates.iter().flatten().map(|name| printable(name));
    names.find(|name| !name.is_empty()).unwrap_or_else(|| "weir".to_owned())
});

pub(crate) fn of_client(chosen: Option<&str>) -> String {
    printable(chosen.unwrap_or(&DEFAULT))
}

pub(crate) fn of_consumer(client: Option<&str>) -> String {
    format!("{}-{:08x}", of_client(client), fastrand::u32(..))
}

/// Reduces a name to what the metadata of gRPC may contain.
fn printable(name: &str) -> String {
    let characters = name.trim().chars().take(CHARS_MAX);
    characters.map(|character| if character.is_ascii_graphic() { character } else { '_' }).collect()
}
