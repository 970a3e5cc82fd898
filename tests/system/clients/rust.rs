//! The adapter of the Rust client.

use super::adapter::{Answer, Embedded, Lines, error, text};
use futures::future::BoxFuture;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{OnceCell, mpsc};
use tokio::task::JoinHandle;
use weir_client::producer::Producer;
use weir_client::subscriber::{Delivered, Options, Subscriber};
use weir_client::{Client, Error, Record};

#[derive(Default)]
pub(super) struct Rust {
    producers: Mutex<HashMap<String, Arc<OnceCell<Producer>>>>,
    /// The task of each consumer, and its settlements.
    consumers: Mutex<HashMap<String, (JoinHandle<()>, Lines)>>,
}

impl Embedded for Rust {
    fn handle(self: Arc<Self>, request: Value, out: Lines) -> BoxFuture<'static, Answer> {
        Box::pin(async move {
            let answer = self.answer(request, out).await;
            answer.map_err(|e| error(matches!(e, Error::Refused { .. }) && !e.is_unavailable(), e))
        })
    }
}

impl Rust {
    async fn answer(&self, request: Value, out: Lines) -> Result<Value, Error> {
        let field = |name| text(&request, name);
        match &*field("do") {
            "hello" => {
                let can = "once deadline delay release reject reason extend exclusive close";
                return Ok(
                    json!({"library": "weir-client", "can": Vec::from_iter(can.split(' '))}),
                );
            }
            "publish" => {
                let cell =
                    self.producers.lock().unwrap().entry(field("client")).or_default().clone();
                let open = || async {
                    let client = Client::new(&field("address"))?;
                    Producer::open(&client, &field("topic"), Default::default()).await
                };
                let (key, value) = (Some(field("key").into()), Some(field("value").into()));
                let record = Record { key, value, ..Default::default() };
                let at = cell.get_or_try_init(open).await?.send(record).await?.await?;
                return Ok(json!({"partition": at.partition, "offset": at.offset}));
            }
            "receive" => {
                let credit = request["outstanding"].as_u64().unwrap() as u32;
                let options = Options { credit, ..Default::default() };
                let client = Client::new(&field("address"))?;
                let subscriber = Subscriber::open(&client, &field("subscription"), options).await?;
                let (to, settlements) = mpsc::unbounded_channel();
                let task = tokio::spawn(consume(field("client"), subscriber, settlements, out));
                self.consumers.lock().unwrap().insert(field("client"), (task, to));
            }
            "settle" => {
                _ = self.consumers.lock().unwrap()[&field("client")].1.send(request.clone())
            }
            _ => {
                let (task, _) = self.consumers.lock().unwrap().remove(&field("client")).unwrap();
                task.await.unwrap();
            }
        }
        Ok(json!({}))
    }
}

async fn consume(
    name: String,
    mut subscriber: Subscriber,
    mut settlements: mpsc::UnboundedReceiver<Value>,
    out: Lines,
) {
    let mut held = Vec::new();
    loop {
        tokio::select! {
            Some(next) = subscriber.next() => {
                let delivered = next.unwrap();
                let Record { key, value, .. } = &delivered.message.record;
                let [key, value] = [key, value].map(|b| b.as_deref().map(String::from_utf8_lossy));
                let _ = out.send(json!({"client": name, "message": {"ack": held.len(),
                    "key": key, "value": value, "attempt": delivered.message.delivery_attempt}}));
                held.push(Some(delivered));
            }
            request = settlements.recv() => match request {
                Some(how) => settle(&mut held[how["ack"].as_u64().unwrap() as usize], &how),
                None => return subscriber.close().await,
            },
        }
    }
}

fn settle(held: &mut Option<Delivered>, how: &Value) {
    let Some(delivered) = held.take() else { return };
    let time = |field: &str| how[field].as_u64().map(Duration::from_millis);
    match &*text(how, "as") {
        "ack" => delivered.ack(),
        "nack" => delivered.nack(time("delay_ms")),
        "release" => delivered.release(),
        "reject" => delivered.reject(&text(how, "reason")),
        _ => held.insert(delivered).extend(time("deadline_ms").unwrap()),
    }
}
