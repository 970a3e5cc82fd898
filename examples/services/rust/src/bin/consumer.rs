//! Bills each order. After SIGTERM it finishes the current ones, and leaves the others untouched.

use tokio::signal::unix::{SignalKind, signal};
use weir_client::Client;
use weir_client::handler::{Delivery, HandlerError, Options};

async fn bill(order: Delivery) -> Result<(), HandlerError> {
    let value = order.message.record.value.unwrap_or_default();
    println!("billed {}", str::from_utf8(&value)?);
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let client = Client::new(&std::env::var("WEIR_SERVER")?)?;

    let options = Options { concurrency: 8, ..Default::default() };
    client.subscribe("billing/invoices-rust", options, terminate.recv(), bill).await?;
    Ok(())
}
