//! An order, its payment and its change of the stock are published together or not at all.

use anyhow::{Result, ensure};
use std::time::Duration;
use weir_client::Client;
use weir_client::consumer::{From, read_partition};
use weir_client::subscriber::Subscriber;
use weir_client::transaction::{CommitError, Decision, HalfMessage, Transaction};
use weir_stories::{client, next, nothing_more, publish, record, text};

const TOPICS: [&str; 3] = ["shop-orders", "shop-payments", "shop-stock"];

// ANCHOR: commit
fn sell(transaction: &mut Transaction<'_>, order: &str) {
    transaction.publish("shop-orders", record(order, "2 x coffee"));
    transaction.publish("shop-payments", record(order, "7 EUR"));
    transaction.publish("shop-stock", record(order, "coffee -2"));
}

async fn at_the_till(client: &Client) -> Result<()> {
    let mut till = client.transactional("till-1").await?;
    let mut transaction = till.begin();
    sell(&mut transaction, "order-1");
    transaction.commit().await?;

    // One message is refused, so none is published.
    let mut transaction = till.begin();
    sell(&mut transaction, "order-2");
    transaction.publish("no-such-topic", record("order-2", "a voucher"));
    ensure!(matches!(transaction.commit().await, Err(CommitError::Aborted(_))));
    Ok(())
}
// ANCHOR_END: commit

async fn from_a_cart(client: &Client) -> Result<()> {
    publish(client, "shop-carts", vec![record("ann", "order-3")]).await?;
    let mut carts = Subscriber::open(client, "checkout", Default::default()).await?;
    let mut worker = client.transactional("checkout-1").await?;

    // The first attempt is given up, so the cart is delivered again.
    let mut transaction = worker.begin();
    sell(&mut transaction, "order-3");
    transaction.ack(next(&mut carts).await?);
    transaction.abort();

    // ANCHOR: process
    let cart = next(&mut carts).await?;
    let mut transaction = worker.begin();
    sell(&mut transaction, &text(&cart));
    transaction.ack(cart);
    transaction.commit().await?;
    // ANCHOR_END: process
    ensure!(nothing_more(&mut carts).await, "the cart was delivered after the commit");
    carts.close().await;
    Ok(())
}

fn half_message(order: &str) -> HalfMessage {
    let mut half = HalfMessage::new(order);
    TOPICS.iter().for_each(|topic| half.publish(topic, record(order, "1 x tea")));
    half.checks.after = Some(Duration::from_secs(1));
    half
}

async fn with_a_database(client: &Client) -> Result<()> {
    let mut database = Vec::new();
    // ANCHOR: half
    let shop = client.producer_group("web-shop");
    shop.prepare(half_message("order-4")).await?;
    database.push("order-4".to_owned()); // the transaction of your database
    shop.commit("order-4").await?;
    // ANCHOR_END: half

    // The shop crashes after it has written order 5 to its database, and before order 6.
    shop.prepare(half_message("order-5")).await?;
    database.push("order-5".to_owned());
    shop.prepare(half_message("order-6")).await?;

    // ANCHOR: checks
    let checks = shop.answer_checks(|question| {
        let is_stored = database.contains(&question.id);
        async move { if is_stored { Decision::Commit } else { Decision::Rollback } }
    });
    // ANCHOR_END: checks
    tokio::select! {
        Err(error) = checks => Err(error.into()),
        ended = tokio::time::timeout(Duration::from_secs(60), all_have_ended(client)) => ended?,
    }
}

async fn all_have_ended(client: &Client) -> Result<()> {
    while !client.transactions(false).await?.is_empty() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// Returns the keys of a topic with one partition, sorted.
async fn orders_in(client: &Client, topic: &str) -> Result<Vec<String>> {
    let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
    tokio::spawn(read_partition(client.clone(), topic.into(), 0, From::Earliest, true, sender));
    let mut orders = Vec::new();
    while let Some(messages) = receiver.recv().await {
        let keys = messages?.into_iter().filter_map(|message| message.record.key);
        orders.extend(keys.map(|key| String::from_utf8_lossy(&key).into_owned()));
    }
    orders.sort();
    Ok(orders)
}

#[tokio::main]
async fn main() -> Result<()> {
    let client = client()?;
    at_the_till(&client).await?;
    println!("order 1 was committed, and order 2 was refused as a whole");
    from_a_cart(&client).await?;
    println!("order 3 was published together with the acknowledgement of its cart");
    with_a_database(&client).await?;
    println!(
        "order 4 was committed; after a crash, checks committed order 5 and discarded order 6"
    );
    for topic in TOPICS {
        let orders = orders_in(&client, topic).await?;
        ensure!(orders == ["order-1", "order-3", "order-4", "order-5"], "{topic} has {orders:?}");
    }
    println!("orders, payments and stock each have the orders 1, 3, 4 and 5, once");
    Ok(())
}
