//! A queue, a topic, and request and reply. The argument is the address of a broker; by default,
//! one starts in this process.

use std::time::Duration;
use weir_embed::{Bus, Error};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "inproc:app".to_owned());
    let bus = Bus::open(&address).await?;

    bus.send("jobs", "hello").await?;
    println!("job: {:?}", bus.receive("jobs").await?.body());

    let mut prices = bus.subscribe("prices").await?;
    bus.publish("prices", "coffee 3.20").await?;
    println!("price: {:?}", prices.receive().await?.body());

    let serve = async {
        let request = bus.receive("upper").await?;
        bus.reply(&request, request.body().to_ascii_uppercase()).await
    };
    let (reply, ()) =
        tokio::try_join!(bus.request("upper", "quiet", Duration::from_secs(5)), serve)?;
    println!("reply: {:?}", reply.body());

    bus.close().await
}
