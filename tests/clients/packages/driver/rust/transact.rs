//! The tasks with transactions and half messages.

use crate::consume::{announce, until_sigterm};
use crate::{flag, has_switch, read_line, record, timeout, value_of};
use anyhow::Result;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use weir_client::Client;
use weir_client::transaction::{
    Checks, CommitError, Decision, HalfMessage, Options, Question, Transaction,
    TransactionalProducer,
};

async fn commit(mut transaction: Transaction<'_>, topics: &str) -> Result<(), CommitError> {
    if topics == "forget" {
        return Ok(());
    }

    for topic in topics.split(' ') {
        transaction.publish(topic, record("x"));
    }

    let result = transaction.commit().await;
    match &result {
        Ok(()) => println!("committed"),
        Err(CommitError::Aborted(error)) => println!("aborted {}", error.reason()),
        Err(CommitError::Unknown(error)) => println!("unknown {}", error.reason()),
        Err(CommitError::Fenced(error)) => println!("fenced {}", error.reason()),
    }
    result
}

pub(crate) async fn transact(client: &Client, id: &str) -> Result<()> {
    let options = Options { timeout: timeout(), wait_applied: true };
    let mut producer = TransactionalProducer::open(client, id, options).await?;
    let Some(subscription) = flag::<String>("subscribe") else {
        while let Some(line) = read_line().await {
            let _ = commit(producer.begin(), &line).await; // it has printed the outcome
        }
        return Ok(());
    };

    let producer = Arc::new(Mutex::new(producer));
    let handler = |delivery| {
        let producer = producer.clone();
        async move {
            announce(&delivery);
            let mut producer = producer.lock().await;
            let mut transaction = producer.begin();
            transaction.ack_delivery(&delivery);
            let result = commit(transaction, &read_line().await.unwrap_or_default()).await;
            if !has_switch("--catch") {
                result?;
            }
            Ok(())
        }
    };
    until_sigterm(client, &subscription, handler).await
}

fn half_message(id: &str) -> HalfMessage {
    let mut half = HalfMessage::new(id);
    half.checks = Checks {
        after: Some(Duration::from_millis(1)),
        interval: Some(Duration::from_secs(1)),
        max: Some(1),
    };
    half.publish("orders", record(id));
    half.publish("payments", record(id));
    half
}

async fn answer(question: Question) -> Decision {
    println!("asked {} {} {}", question.id, question.topic, value_of(&question.record));
    match question.id.as_str() {
        "commit" => Decision::Commit,
        "rollback" => Decision::Rollback,
        _ => Decision::Unknown,
    }
}

pub(crate) async fn decide(client: &Client, name: &str) -> Result<()> {
    let group = client.producer_group(name);
    while let Some(line) = read_line().await {
        match line.split_once(' ') {
            Some(("prepare", id)) => group.prepare(half_message(id)).await?,
            Some(("commit", id)) => group.commit(id).await?,
            Some(("rollback", id)) => group.rollback(id).await?,
            _ => match group.answer_checks(answer).await? {},
        }
        println!("done");
    }
    Ok(())
}
