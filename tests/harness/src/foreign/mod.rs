//! Other systems, which tests and measurements compare with Weir.

mod kafka;
mod rocketmq;
mod servers;
mod tools;

pub use kafka::Kafka;
pub use rocketmq::RocketMq;
pub use servers::Servers;
pub use tools::{cache, jars, java, run};
