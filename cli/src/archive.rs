//! `weir archive`, and the source of `weir restore --archive`.

#[cfg_attr(not(feature = "broker"), path = "archive/absent.rs")]
mod commands;

pub(crate) use commands::{restore, run};

use crate::args;
use clap::{Args, Subcommand};
use weir_backup::Location;

#[derive(Subcommand)]
pub(crate) enum Archive {
    /// Lists the newest points that can be recovered, or those around a time.
    #[command(after_help = "Examples:
  weir archive points s3://east/weir
  weir archive points s3://east/weir --around 2026-01-27T08:00:00Z --max 30")]
    Points {
        /// The archive: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or a folder.
        url: Location,
        /// List the points before and after this time, such as 2026-01-31T08:00:00Z.
        #[arg(long, value_name = "TIME", value_parser = args::time)]
        around: Option<u64>,
        /// Limit of the listed points.
        #[arg(long, default_value = "10", value_parser = args::number::<usize>(1..=1_000_000))]
        max: usize,
    },
    /// Shows the offsets of a point's partitions, subscriptions and groups.
    #[command(after_help = "Example: weir archive describe s3://east/weir --point 4711")]
    Describe(PointArgs),
    /// Reads all that a point needs, and names each damaged or missing object. Exits with 1 if there is one.
    #[command(after_help = "Example: weir archive verify s3://east/weir")]
    Verify(PointArgs),
}

#[derive(Args)]
pub(crate) struct PointArgs {
    /// The archive: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or a folder.
    url: Location,
    /// Number of the point. Default: the newest.
    #[arg(long, value_name = "NUMBER", value_parser = args::whole)]
    point: Option<u64>,
}
