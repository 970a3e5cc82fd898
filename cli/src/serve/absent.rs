//! `weir serve` in a program that was built without the feature `broker`.

use crate::Output;
use std::ffi::OsString;

/// First argument of the broker processes of `weir serve`.
pub(crate) const BROKER: &str = "__broker";

const ABSENT: &str = "this program was built without the broker; install it again without \
    --no-default-features (Linux only), or connect to a broker with --server";

#[derive(clap::Args)]
#[command(after_help = ABSENT)]
pub(crate) struct Serve {
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    ignored: Vec<OsString>,
}

pub(crate) fn start_log(_: &Serve) {}

pub(crate) async fn run(_: Serve, _: Output) -> anyhow::Result<()> {
    anyhow::bail!(ABSENT)
}

pub(crate) fn broker(_: Vec<OsString>) -> anyhow::Result<()> {
    anyhow::bail!(ABSENT)
}

pub(crate) fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Runtime::new()
}
