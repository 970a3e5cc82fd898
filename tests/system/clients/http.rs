//! The adapter of the HTTP API. Consumers pull, or use a WebSocket if they need order.

use super::adapter::{Answer, Embedded, Lines, error, text};
use super::run::IDLE;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use http_body_util::BodyExt as _;
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use serde_json::{Value, json};
use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use tokio::task::JoinHandle;
use tokio_tungstenite::tungstenite::{self, ClientRequestBuilder, http};

type Connections = Client<HttpConnector, String>;

pub(super) struct Http {
    connections: Connections,
    consumers: Mutex<HashMap<String, Running>>,
}

struct Running(Arc<Consumer>, JoinHandle<()>);

struct Consumer {
    connections: Connections,
    /// The request `receive`.
    spec: Value,
    /// Ack ids of the unsettled messages.
    held: Mutex<HashSet<String>>,
    is_closed: AtomicBool,
    out: Lines,
}

/// Sends a request, and repeats it while the broker is unreachable or answers 429 or 503.
async fn post(connections: &Connections, request: http::Request<String>) -> Answer {
    for _ in 0..200 {
        if let Ok(response) = connections.request(request.clone()).await
            && let status = response.status().as_u16()
            && ![429, 503].contains(&status)
            && let Ok(body) = response.into_body().collect().await
        {
            let body: Value = serde_json::from_slice(&body.to_bytes()).unwrap();
            return if status == 200 { Ok(body) } else { Err(error(status < 500, body)) };
        }
        tokio::time::sleep(IDLE).await;
    }
    Err(error(false, "the broker remains unavailable"))
}

impl Embedded for Http {
    fn handle(self: Arc<Self>, request: Value, out: Lines) -> BoxFuture<'static, Answer> {
        Box::pin(async move { self.answer(request, out).await })
    }
}

impl Http {
    pub(super) fn new() -> Self {
        let connections = Client::builder(hyper_util::rt::TokioExecutor::new()).build_http();
        Self { connections, consumers: Mutex::default() }
    }

    async fn answer(&self, request: Value, out: Lines) -> Answer {
        let field = |name| text(&request, name);
        match &*field("do") {
            "hello" => {
                let can = "once deadline delay release reject reason extend exclusive close";
                let can = Vec::from_iter(can.split(' '));
                Ok(json!({"library": "hyper and tungstenite", "listener": "http", "can": can}))
            }
            "publish" => {
                let url =
                    format!("http://{}/v1/topics/{}/messages", field("address"), field("topic"));
                let head = http::Request::post(url).header("weir-key", field("key"));
                let head = head.header("idempotency-key", request["id"].to_string());
                let mut at = post(&self.connections, head.body(field("value")).unwrap()).await?;
                at["offset"] = text(&at, "offset").parse().unwrap();
                Ok(at)
            }
            "receive" => {
                let (connections, spec) = (self.connections.clone(), request.clone());
                let (held, is_closed) = Default::default();
                let consumer = Arc::new(Consumer { connections, spec, held, is_closed, out });
                let running = Running(consumer.clone(), tokio::spawn(consumer.run()));
                self.consumers.lock().unwrap().insert(field("client"), running);
                Ok(json!({}))
            }
            "settle" => {
                let consumer = self.consumers.lock().unwrap()[&field("client")].0.clone();
                consumer.settle(&request).await
            }
            _ => {
                let running = self.consumers.lock().unwrap().remove(&field("client")).unwrap();
                running.0.is_closed.store(true, Ordering::Relaxed);
                running.1.await.map(|()| json!({})).map_err(|e| error(false, e))
            }
        }
    }
}

impl Consumer {
    fn url(&self, scheme: &str, path: &str) -> String {
        let [address, name] = ["address", "subscription"].map(|field| text(&self.spec, field));
        format!("{scheme}://{address}/v1/subscriptions/{name}/{path}")
    }

    async fn post(&self, path: &str, body: String) -> Answer {
        let head = http::Request::post(self.url("http", path));
        post(&self.connections, head.header("content-type", "application/json").body(body).unwrap())
            .await
    }

    fn is_open(&self) -> bool {
        !self.is_closed.load(Ordering::Relaxed) && !self.out.is_closed()
    }

    async fn run(self: Arc<Self>) {
        let (name, outstanding) =
            (text(&self.spec, "client"), self.spec["outstanding"].as_u64().unwrap());
        while self.is_open() {
            let max = outstanding.saturating_sub(self.held.lock().unwrap().len() as u64);
            if self.spec["ordered"] == true {
                let _ =
                    self.read_socket(&format!("socket?credit={outstanding}&consumer={name}")).await;
                tokio::time::sleep(IDLE).await;
            } else if max == 0 {
                tokio::time::sleep(IDLE / 10).await;
            } else {
                match self.post(&format!("pull?wait=1s&max={max}"), String::new()).await {
                    Ok(body) => self.pass_on(&body),
                    Err(error) => assert!(!self.is_open(), "{error}"),
                }
            }
        }
        let release = json!({"ackIds": *self.held.lock().unwrap(), "release": true});
        let _ = self.post("nack", release.to_string()).await; // the leases may have ended
    }

    async fn read_socket(&self, path: &str) -> Result<(), tungstenite::Error> {
        let stream = tokio::net::TcpStream::connect(text(&self.spec, "address")).await?;
        let request = ClientRequestBuilder::new(self.url("ws", path).parse().unwrap());
        let request = request.with_sub_protocol("weir.v1");
        let (mut socket, _) = tokio_tungstenite::client_async(request, stream).await?;
        while self.is_open() {
            let Ok(frame) = tokio::time::timeout(IDLE, socket.next()).await else { continue };
            let frame = frame.ok_or(tungstenite::Error::ConnectionClosed)??;
            if frame.is_text() {
                self.pass_on(&frame.to_text()?.parse().unwrap());
            }
        }
        socket.close(None).await?;
        while socket.next().await.transpose()?.is_some() {}
        Ok(())
    }

    fn pass_on(&self, body: &Value) {
        for mut message in body["messages"].as_array().into_iter().flatten().cloned() {
            self.held.lock().unwrap().insert(text(&message, "ackId"));
            message["ack"] = message["ackId"].take();
            let _ = self.out.send(json!({"client": self.spec["client"], "message": message}));
        }
    }

    async fn settle(&self, how: &Value) -> Answer {
        let time = |field: &str| how[field].as_u64().map(|ms| format!("{ms}ms"));
        let (path, mut body) = match &*text(how, "as") {
            "ack" => ("ack", json!({})),
            "nack" => ("nack", json!({"delay": time("delay_ms")})),
            "release" => ("nack", json!({"release": true})),
            "reject" => ("nack", json!({"reject": how["reason"]})),
            _ => ("extend", json!({"deadline": time("deadline_ms")})),
        };
        body["ackIds"] = json!([how["ack"]]);
        if path != "extend" {
            self.held.lock().unwrap().remove(&text(how, "ack"));
        }
        self.post(path, body.to_string()).await
    }
}
