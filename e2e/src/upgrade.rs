//! The manual's commands for an upgrade and for its rollback.

use crate::chart;
use anyhow::Context as _;
use weir_harness::manual::section;

/// Returns `helm upgrade`, with the chart's folder in place of the registry. The tests' values name
/// an image, so the command sets the new one.
pub fn command(image: &str) -> anyhow::Result<String> {
    let (repository, tag) = image.rsplit_once(':').context("an image is NAME:TAG")?;
    let printed = section("operations/install.md", "Upgrading").block("helm upgrade");
    let local = printed.trim().replace("oci://$REGISTRY/charts/weir", &chart().to_string_lossy());
    Ok(format!("{local} --set image.repository={repository},image.tag={tag}"))
}

/// Returns `helm rollback`.
pub fn rollback_command() -> String {
    section("operations/upgrade.md", "Returning to the old version").command("helm rollback")
}
