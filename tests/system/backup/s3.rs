//! Backups in a store that fails. `long.rs` has the test with a real store.

use super::*;
use std::collections::HashMap;
use std::io::{BufRead as _, BufReader, Read as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};

struct Request {
    method: String,
    path: String,
    query: String,
    /// by their names in lower case
    headers: HashMap<String, String>,
    body: Vec<u8>,
}

impl Request {
    fn read(stream: &TcpStream) -> Option<Self> {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        let mut words = head.first()?.split(' ');
        let method = words.next()?.to_owned();
        let target = words.next()?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));

        let headers = head.iter().filter_map(|line| line.split_once(": "));
        let headers: HashMap<_, _> =
            headers.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
        let mut body = vec![0; headers.get("content-length").map_or(0, |n| n.parse().unwrap())];
        reader.read_exact(&mut body).ok()?;
        Some(Self { method, path: path.to_owned(), query: query.to_owned(), headers, body })
    }
}

#[derive(Clone, Copy)]
enum Fault {
    /// A status and an error code.
    Refusal(u16, &'static str),
    /// Closes the connection before the response.
    Disconnect,
}

type Faults = Box<dyn FnMut(&Request) -> Option<Fault> + Send>;

#[derive(Default)]
struct State {
    parts: HashMap<String, Vec<u8>>,
    objects: HashMap<String, Vec<u8>>,
    faults: Option<Faults>,
}

impl State {
    /// Returns status and body, or `None` to disconnect.
    fn answer(&mut self, request: &Request) -> Option<(u16, Vec<u8>)> {
        match self.faults.as_mut().and_then(|faults| faults(request)) {
            Some(Fault::Disconnect) => return None,
            Some(Fault::Refusal(status, code)) => {
                return Some((status, format!("<Error><Code>{code}</Code></Error>").into()));
            }
            None => {}
        }

        let path = request.path.clone();
        match (&*request.method, self.objects.get(&path).cloned()) {
            ("HEAD", Some(object)) => return Some((200, object)),
            ("GET", Some(object)) => return Some((206, object)),
            ("HEAD" | "GET", None) => return Some((404, Vec::new())),
            ("PUT", _) => _ = self.parts.insert(path, request.body.clone()),
            ("POST", _) if request.query.starts_with("uploadId") => {
                self.objects.insert(path.clone(), self.parts[&path].clone());
            }
            _ => {}
        }
        Some((200, "<Result><UploadId>u</UploadId><ETag>1</ETag></Result>".into()))
    }
}

/// As much of S3 as a backup of one part and one range needs.
struct Store {
    endpoint: String,
    state: Arc<Mutex<State>>,
}

impl Store {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let state = Arc::<Mutex<State>>::default();
        let shared = state.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                respond(stream.unwrap(), &shared);
            }
        });
        Self { endpoint, state }
    }

    fn fail(&self, faults: impl FnMut(&Request) -> Option<Fault> + Send + 'static) {
        self.state.lock().unwrap().faults = Some(Box::new(faults));
    }

    fn object(&self, key: &str) -> Option<Vec<u8>> {
        self.state.lock().unwrap().objects.get(&format!("/bucket/{key}")).cloned()
    }

    fn weir(&self, cluster: &Cluster, line: &str) -> Command {
        let mut weir = weir_without_aws_settings(cluster);
        weir.envs([("AWS_ACCESS_KEY_ID", "key"), ("AWS_SECRET_ACCESS_KEY", "secret")]);
        weir.env("AWS_ENDPOINT_URL", &self.endpoint).args(line.split(' '));
        weir
    }
}

fn respond(mut stream: TcpStream, state: &Mutex<State>) -> Option<()> {
    let request = Request::read(&stream)?;
    let (status, body) = state.lock().unwrap().answer(&request)?;

    let length = body.len();
    let head = format!(
        "HTTP/1.1 {status} x\r\nconnection: close\r\netag: 1\r\ncontent-length: {length}\r\n\
         content-range: bytes 0-{}/{length}\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\r\n",
        length.saturating_sub(1)
    );
    let body = if request.method == "HEAD" { &[] } else { &body[..] };
    stream.write_all(&[head.as_bytes(), body].concat()).ok()
}

/// Returns the standard error of a command that must end with this code.
fn ends_with(code: i32, command: &mut Command) -> String {
    let output = command.output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(code), "{said}");
    said
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_outlasts_throttling_timeouts_and_broken_connections() {
    let (cluster, _) = source().await;
    let store = Store::start();
    let mut attempts = HashMap::<_, usize>::new();
    store.fail(move |request| {
        let attempt = attempts.entry((request.method.clone(), request.query.clone())).or_default();
        *attempt += 1;
        let is_completion = request.method == "POST" && request.query.starts_with("uploadId");
        match *attempt {
            1 => Some(Fault::Refusal(503, "SlowDown")),
            2 => Some(Fault::Disconnect),
            3 if is_completion => Some(Fault::Refusal(200, "InternalError")),
            3 if request.method != "HEAD" => Some(Fault::Refusal(400, "RequestTimeout")),
            _ => None,
        }
    });

    ends_with(0, &mut store.weir(&cluster, "backup s3://bucket/full"));
    ends_with(0, &mut store.weir(&cluster, "backup inspect s3://bucket/full"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_that_cannot_be_checked_is_replaced_only_with_credentials_for_writing() {
    let (cluster, _) = source().await;
    let store = Store::start();
    ends_with(0, &mut store.weir(&cluster, "backup s3://bucket/full"));
    ends_with(0, &mut store.weir(&cluster, "backup s3://bucket/next --since s3://bucket/full"));
    let full = store.object("full");

    for (method, fault) in [
        ("HEAD", Fault::Refusal(503, "SlowDown")),
        ("HEAD", Fault::Refusal(400, "ExpiredToken")),
        ("HEAD", Fault::Disconnect),
        ("GET", Fault::Refusal(503, "SlowDown")),
        ("GET", Fault::Refusal(403, "AccessDenied")),
    ] {
        store.fail(move |r| (r.method == method && r.path.ends_with("full")).then_some(fault));
        let mut mistake = store.weir(&cluster, "backup s3://bucket/full --since s3://bucket/next");
        let said = ends_with(1, mistake.env("AWS_MAX_ATTEMPTS", "2"));
        assert!(said.contains("because it cannot be checked"), "{said}");
        assert_eq!(store.object("full"), full);
    }

    store.fail(|request| (request.method == "HEAD").then_some(Fault::Refusal(403, "AccessDenied")));
    let said = ends_with(0, &mut store.weir(&cluster, "backup s3://bucket/new"));
    assert!(said.contains("may not check"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_with_object_lock_gets_checksums_and_a_refusal_is_stated_once() {
    let (cluster, _) = source().await;
    let store = Store::start();
    store.fail(|request| {
        let has_checksum = request.headers.contains_key("x-amz-checksum-sha256");
        (request.method == "PUT" && !has_checksum).then_some(Fault::Refusal(400, "InvalidRequest"))
    });

    let mut without = store.weir(&cluster, "backup s3://bucket/full");
    let said = ends_with(1, without.env("AWS_REQUEST_CHECKSUM_CALCULATION", "when_required"));
    let cause = format!("PUT {}/bucket/full: 400 Bad Request: InvalidRequest", store.endpoint);
    assert_eq!(said, format!("weir: cannot write the backup to s3://bucket/full: {cause}\n"));

    ends_with(0, &mut store.weir(&cluster, "backup s3://bucket/full"));
    assert!(store.object("full").is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signal_ends_a_backup_that_waits_for_its_store() {
    let (cluster, _) = source().await;
    let store = Store::start();
    for method in ["POST", "HEAD", "PUT"] {
        let (sender, refusals) = std::sync::mpsc::channel();
        store.fail(move |request| {
            let is_refused = request.method == method && sender.send(()).is_ok();
            is_refused.then_some(Fault::Refusal(503, "SlowDown"))
        });
        let mut command = store.weir(&cluster, "backup s3://bucket/full");
        let mut backup = Spawned::new(command.stderr(Stdio::piped()));
        refusals.recv_timeout(PATIENCE).unwrap();

        let said = String::from_utf8(backup.terminate().stderr).unwrap();
        assert!(said.contains("interrupted"), "{method}: {said}");
        assert_eq!(store.object("full"), None);
    }
}
