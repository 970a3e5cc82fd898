//! A program without the feature `broker` lacks the state machines that read an archive.

use super::Archive;
use crate::Output;
use weir_backup::{Location, RestoreOptions, SharedObserver, Summary};
use weir_client::Client;

const ABSENT: &str = "this program was built without the broker, so it cannot read archives; \
    install it again without --no-default-features (Linux only)";

pub(crate) async fn run(_: Archive, _: Output) -> anyhow::Result<()> {
    anyhow::bail!(ABSENT)
}

pub(crate) async fn restore(
    _: &Client,
    _: &Location,
    _: Option<u64>,
    _: RestoreOptions,
    _: SharedObserver,
    _: impl Future<Output = ()>,
) -> anyhow::Result<Summary> {
    anyhow::bail!(ABSENT)
}
