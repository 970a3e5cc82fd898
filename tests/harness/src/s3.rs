//! A store with S3's API: SeaweedFS.

use crate::{Need, Spawned, free_ports, requires};
use std::process::{Command, Stdio};

const CREDENTIALS: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "weir"), ("AWS_SECRET_ACCESS_KEY", "secret")];

/// A store that runs until it is dropped. It creates a bucket with its first object.
pub struct S3 {
    _server: Spawned,
    _folder: tempfile::TempDir,
    endpoint: String,
}

impl S3 {
    /// Starts a store at an address of this machine. It answers after some seconds.
    pub fn start(ip: &str) -> Self {
        requires(Need::Program("weed"));
        let folder = tempfile::tempdir().unwrap();
        let port = free_ports();
        let mut weed = Command::new("weed");
        weed.args(["server", "-s3", "-dir=.", "-master.telemetry=false", "-s3.port.iceberg=0"]);
        weed.args([format!("-ip={ip}"), format!("-ip.bind={ip}")]);
        weed.args(["-master.volumeSizeLimitMB=64", "-volume.max=50", "-volume.minFreeSpace=0"]);
        for (part, at) in ["master", "volume", "filer", "s3"].into_iter().zip((port..).step_by(2)) {
            weed.args([format!("-{part}.port={at}"), format!("-{part}.port.grpc={}", at + 1)]);
        }
        weed.current_dir(&folder).envs(CREDENTIALS).stdout(Stdio::null()).stderr(Stdio::null());
        let endpoint = format!("http://{ip}:{}", port + 6);
        Self { _server: Spawned::new(&mut weed), _folder: folder, endpoint }
    }

    /// Waits for the store, and creates a bucket.
    pub fn with_bucket(self, name: &str) -> Self {
        let [(_, id), (_, key)] = CREDENTIALS;
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--fail", "--noproxy", "*", "--request", "PUT"]);
        curl.args(["--retry", "120", "--retry-delay", "1", "--retry-all-errors"]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{id}:{key}")]);

        let output = curl.arg(format!("{}/{name}", self.endpoint)).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        self
    }

    /// Returns the variables with which a client uses the store.
    pub fn variables(&self) -> impl Iterator<Item = (&str, &str)> {
        CREDENTIALS.into_iter().chain([("AWS_ENDPOINT_URL", self.endpoint.as_str())])
    }
}
