//! Azurite, which is Microsoft's emulator of Azure Blob Storage.

use crate::{Need, Spawned, eventually_blocking, free_address, requires};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use ring::hmac;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};

pub const ACCOUNT: &str = "weir";
/// Valid Base64.
pub const KEY: &str = "secretOfTheAccountAA";

/// A store with the container `backups`, which runs until it is dropped.
pub struct Azurite {
    _server: Spawned,
    _folder: tempfile::TempDir,
    pub endpoint: String,
}

impl Azurite {
    pub fn start() -> Self {
        requires(Need::Program("azurite-blob"));
        let folder = tempfile::tempdir().unwrap();
        let address = free_address();
        let mut azurite = Command::new("azurite-blob");
        azurite.args(["--blobHost", "127.0.0.1", "--blobPort", &address.port().to_string()]);
        azurite.args(["--disableTelemetry", "--silent"]);
        azurite.env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{KEY}"));
        let server = Spawned::new(azurite.current_dir(&folder).stdout(Stdio::null()));

        let mut stream = eventually_blocking("Azurite starts", || TcpStream::connect(address).ok());
        let target = format!("/{ACCOUNT}/backups?restype=container&{}", signature("w"));
        write!(stream, "PUT {target} HTTP/1.0\r\nHost: {address}\r\n\r\n").unwrap();
        let status = BufReader::new(stream).lines().next().unwrap().unwrap();
        assert!(status.contains(" 201 "), "the container is not created: {status}");

        Self { _server: server, _folder: folder, endpoint: format!("http://{address}/{ACCOUNT}") }
    }

    /// Returns the variables with which a client uses the store.
    pub fn variables(&self) -> [(&str, &str); 3] {
        [
            ("AZURE_STORAGE_ENDPOINT", &self.endpoint),
            ("AZURE_STORAGE_ACCOUNT", ACCOUNT),
            ("AZURE_STORAGE_KEY", KEY),
        ]
    }
}

/// Returns a shared access signature for the account, with permissions such as `rw`.
pub fn signature(permissions: &str) -> String {
    let expiry = "2100-01-01T00:00:00Z";
    let version = "2019-12-12";
    let signed = format!("{ACCOUNT}\n{permissions}\nb\nco\n\n{expiry}\n\n\n{version}\n");

    let key = hmac::Key::new(hmac::HMAC_SHA256, &BASE64_STANDARD.decode(KEY).unwrap());
    let tag = BASE64_STANDARD.encode(hmac::sign(&key, signed.as_bytes())).replace('+', "%2B");
    format!("sv={version}&ss=b&srt=co&sp={permissions}&se={expiry}&sig={tag}")
}
