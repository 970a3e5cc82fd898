//! Proof that scenarios can fail: the Rust adapter with one defect at a time.

use super::adapter::{Adapter, Answer, Embedded, Lines, text};
use super::{Outcome, Run, SCENARIOS, play, rust::Rust, start};
use futures::future::{BoxFuture, join_all};
use serde_json::{Value, json};
use std::sync::Arc;

/// A defect, the scenario that must find it, and a part of the report.
const DEFECTS: [(&str, &str, &str); 12] = [
    ("drops-a-publish", "publish_and_receive", "1 lost"),
    ("publishes-twice", "publish_and_receive", "1 duplicated"),
    ("hides-a-message", "broker_that_leads_nothing", "1 undelivered"),
    ("repeats-a-message", "publish_and_receive", "repeated"),
    ("changes-a-message", "publish_and_receive", "was changed"),
    ("swaps-messages", "order_by_key", "reordered"),
    ("releases-for-ack", "graceful_stop", "repeated"),
    ("ignores-the-delay", "nack_with_delay", "redelivered early"),
    ("counts-a-release", "release_does_not_count", "wrong attempt"),
    ("acks-for-reject", "reject_with_reason", "number of dead letters"),
    ("does-not-extend", "extend", "repeated"),
    ("exceeds-outstanding", "back_pressure", "are outstanding"),
];

struct Faulty(&'static str, Arc<Rust>);

/// Returns true for the one message that a defect affects.
fn is_victim(message: &Value) -> bool {
    message["value"].as_str().is_some_and(|value| value.starts_with("m5 "))
}

impl Embedded for Faulty {
    fn handle(self: Arc<Self>, mut request: Value, mut out: Lines) -> BoxFuture<'static, Answer> {
        Box::pin(async move {
            let verb = text(&request, if request["do"] == "settle" { "as" } else { "do" });
            match (self.0, &*verb) {
                ("drops-a-publish", _) if is_victim(&request) => return Ok(json!({})),
                ("publishes-twice", _) if is_victim(&request) => {
                    self.1.clone().handle(request.clone(), out.clone()).await?;
                }
                ("releases-for-ack", "ack") if request["ack"] == 3 => {
                    request["as"] = "release".into()
                }
                ("ignores-the-delay", "nack") => request["delay_ms"] = 0.into(),
                ("counts-a-release", "release") => request["as"] = "nack".into(),
                ("acks-for-reject", "reject") => request["as"] = "ack".into(),
                ("does-not-extend", "extend") => return Ok(json!({})),
                ("exceeds-outstanding", "receive") => request["outstanding"] = 20.into(),
                (_, "receive") => out = self.clone().intercept(out),
                _ => {}
            }
            self.1.clone().handle(request, out).await
        })
    }
}

impl Faulty {
    /// Returns an output for a consumer that applies the defect to its messages.
    fn intercept(self: Arc<Self>, out: Lines) -> Lines {
        let (to, mut lines) = tokio::sync::mpsc::unbounded_channel::<Value>();
        tokio::spawn(async move {
            let mut delayed = None;
            while let Some(mut line) = lines.recv().await {
                match self.0 {
                    _ if !is_victim(&line["message"]) => {}
                    "repeats-a-message" => _ = out.send(line.clone()),
                    "changes-a-message" => line["message"]["value"] = "m5 other".into(),
                    "hides-a-message" | "swaps-messages" => {
                        let ack = json!({"do": "settle", "as": "ack", "client": line["client"],
                            "ack": line["message"]["ack"]});
                        self.1.clone().handle(ack, out.clone()).await.unwrap();
                        delayed = (self.0 == "swaps-messages").then_some(line);
                        continue;
                    }
                    _ => {}
                }
                let earlier = delayed.take_if(|d| d["message"]["key"] == line["message"]["key"]);
                [line].into_iter().chain(earlier).for_each(|line| _ = out.send(line));
            }
        });
        to
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_defect_of_an_adapter_fails_a_scenario() {
    println!("the following {} panics of this test are expected", DEFECTS.len());
    let (cluster, _) = start();
    let plays = DEFECTS.map(async |(defect, scenario, report)| {
        let adapter = Adapter::embedded(Faulty(defect, Arc::default()));
        let hello = adapter.call(json!({"do": "hello"})).await.unwrap();
        let scenario = SCENARIOS.iter().find(|s| s.name == scenario).unwrap();
        let outcome =
            play(scenario, &Run::new(&cluster, &adapter, &hello, defect.to_owned())).await;
        let is_found = matches!(&outcome, Outcome::Failed(why) if why.contains(report));
        assert!(is_found, "{defect}: {outcome:?}");
    });
    join_all(plays).await;
}
