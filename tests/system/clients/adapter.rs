//! The driver's end of the protocol in tests/clients/README.md.

use futures::future::BoxFuture;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

/// The content of `ok` or of `error`.
pub(super) type Answer = Result<Value, Value>;
pub(super) type Lines = mpsc::UnboundedSender<Value>;

/// An adapter that runs in this process.
pub(super) trait Embedded: Send + Sync + 'static {
    /// Answers a request. Consumers send their messages to `out`.
    fn handle(self: Arc<Self>, request: Value, out: Lines) -> BoxFuture<'static, Answer>;
}

/// Returns a field that must be a string.
pub(super) fn text(object: &Value, field: &str) -> String {
    object[field].as_str().unwrap_or_else(|| panic!("no {field} in {object}")).to_owned()
}

/// Returns the content of `error`.
pub(super) fn error(is_refused: bool, reason: impl ToString) -> Value {
    json!({"kind": if is_refused { "refused" } else { "unknown" }, "reason": reason.to_string()})
}

/// Recipients of an adapter's output.
#[derive(Default)]
struct Recipients {
    answers: HashMap<u64, oneshot::Sender<Value>>,
    consumers: HashMap<String, Lines>,
}

/// A running adapter, which ends when it is dropped.
pub(super) struct Adapter {
    requests: Lines,
    /// `None` once the adapter has ended.
    recipients: Arc<Mutex<Option<Recipients>>>,
    next_id: AtomicU64,
    tasks: JoinSet<()>,
}

impl Adapter {
    /// Starts a program, whose standard error is written to `stderr.log` beside it.
    pub(super) fn process(program: &Path) -> Self {
        let (mut this, mut requests, out) = Self::new();
        let mut command = tokio::process::Command::new(program);
        command.stderr(std::fs::File::create(program.with_file_name("stderr.log")).unwrap());
        command.current_dir(program.parent().unwrap()).kill_on_drop(true);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        this.tasks.spawn(async move {
            let mut child = child; // not only its input, because dropping it kills the process
            while let Some(request) = requests.recv().await {
                let input = child.stdin.as_mut().unwrap();
                let _ = input.write_all(format!("{request}\n").as_bytes()).await;
            }
        });
        this.tasks.spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let _ = out.send(serde_json::from_str(&line).unwrap_or_default());
            }
        });
        this
    }

    pub(super) fn embedded(adapter: impl Embedded) -> Self {
        let ((mut this, mut requests, out), adapter) = (Self::new(), Arc::new(adapter));
        this.tasks.spawn(async move {
            let mut handlers = JoinSet::new();
            while let Some(request) = requests.recv().await {
                let (adapter, out, id) = (adapter.clone(), out.clone(), request["id"].clone());
                handlers.spawn(async move {
                    out.send(match adapter.handle(request, out.clone()).await {
                        Ok(ok) => json!({"id": id, "ok": ok}),
                        Err(error) => json!({"id": id, "error": error}),
                    })
                });
            }
        });
        this
    }

    /// Returns the driver's end, and the input and output of the adapter.
    fn new() -> (Self, mpsc::UnboundedReceiver<Value>, Lines) {
        let (requests, input) = mpsc::unbounded_channel();
        let (output, mut lines) = mpsc::unbounded_channel::<Value>();
        let recipients = Arc::new(Mutex::new(Some(Recipients::default())));
        let (mut tasks, shared) = (JoinSet::new(), recipients.clone());
        tasks.spawn(async move {
            while let Some(line) = lines.recv().await {
                let mut guard = shared.lock().unwrap();
                let Recipients { answers, consumers } = guard.as_mut().unwrap();
                if let Some(to) = line["id"].as_u64().and_then(|id| answers.remove(&id)) {
                    let _ = to.send(line);
                } else if let Some(to) = line["client"].as_str().and_then(|c| consumers.get(c)) {
                    let _ = to.send(line);
                }
            }
            shared.lock().unwrap().take();
        });
        (Self { requests, recipients, next_id: 1.into(), tasks }, input, output)
    }

    /// Sends a request at once, even if the answer is never awaited.
    pub(super) fn call(&self, mut request: Value) -> BoxFuture<'static, Answer> {
        let (id, (to, answer)) = (self.next_id.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        if let Some(recipients) = &mut *self.recipients.lock().unwrap() {
            recipients.answers.insert(id, to);
        }
        request["id"] = id.into();
        let _ = self.requests.send(request);
        Box::pin(async move {
            let mut line = answer.await.expect("the adapter has ended; see its stderr.log");
            line.get_mut("ok").map(Value::take).ok_or_else(|| line["error"].take())
        })
    }

    /// Passes the messages of a consumer to `to`.
    pub(super) fn listen(&self, consumer: &str, to: Lines) {
        if let Some(recipients) = &mut *self.recipients.lock().unwrap() {
            recipients.consumers.insert(consumer.to_owned(), to);
        }
    }
}
