//! Publishes an order, and prints the next message of a subscription.

use weir_client::producer::{Options, Producer};
use weir_client::subscriber::Subscriber;
use weir_client::{Client, Record};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::new(&std::env::var("WEIR_SERVER")?)?;
    let producer = Producer::open(&client, "orders", Options::default()).await?;
    producer.send(Record { value: Some("two coffees".into()), ..Default::default() }).await?.await?;

    let mut subscriber = Subscriber::open(&client, "mailer", Default::default()).await?;
    let delivered = subscriber.next().await.ok_or("the subscription ended")??;
    let value = delivered.message.record.value.as_deref().unwrap_or_default();
    println!("{}", String::from_utf8_lossy(value));
    delivered.ack();
    subscriber.close().await;
    Ok(())
}
