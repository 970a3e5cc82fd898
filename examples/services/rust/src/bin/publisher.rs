//! Publishes five orders a second, until SIGTERM.

use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use weir_client::producer::{Options, Producer};
use weir_client::{Client, Record};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let client = Client::new(&std::env::var("WEIR_SERVER")?)?;
    let producer = Producer::open(&client, "shop/orders", Options::default()).await?;

    for number in 1u64.. {
        let order = Record {
            key: Some(format!("customer-{}", number % 10).into()),
            value: Some(format!("order {number} from rust").into()),
            ..Default::default()
        };
        producer.send(order).await?.await?;

        if tokio::time::timeout(Duration::from_millis(200), terminate.recv()).await.is_ok() {
            break;
        }
    }
    Ok(())
}
