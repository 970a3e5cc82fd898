//! Other systems, each with its own client and its default durability. Their figures show what a
//! user of each system gets. They do not compare brokers alone, so [`compare`] is not published.

pub(crate) mod active;
pub(crate) mod kafka;
pub(crate) mod nats;
pub(crate) mod output;
pub(crate) mod rabbit;
pub(crate) mod rocket;
pub(crate) mod zeromq;

use crate::load::Load;
use crate::table::{Figures, Table, in_turns};

type Turn = fn(&Load) -> anyhow::Result<Figures>;

const SYSTEMS: [(&str, Turn); 7] = [
    ("Weir", crate::native::figures),
    ("Kafka", kafka::figures),
    ("NATS", nats::figures),
    ("NATS-synced", nats::synced_figures),
    ("RabbitMQ", rabbit::figures),
    ("RocketMQ", rocket::figures),
    ("ActiveMQ", active::figures),
];

pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    let is_wanted = |(name, _): &(&str, Turn)| {
        load.only.is_empty() || load.only.iter().any(|only| only.eq_ignore_ascii_case(name))
    };
    let (names, turns): (Vec<_>, Vec<_>) = SYSTEMS.into_iter().filter(is_wanted).unzip();
    anyhow::ensure!(!names.is_empty(), "ONLY names none of {:?}", SYSTEMS.map(|(name, _)| name));
    in_turns(load.rounds, &names, |at| {
        // A failure of Weir ends the run. The client of another system may hang once without
        // invalidating the other measurements.
        match std::panic::catch_unwind(|| turns[at](load)) {
            Ok(Ok(figures)) => Ok(figures),
            failure => {
                let error = failure.ok().and_then(Result::err);
                anyhow::ensure!(names[at] != "Weir", "Weir has failed: {error:?}");
                eprintln!("    {} is left out of this round: {error:?}", names[at]);
                Ok(Figures::default())
            }
        }
    })
}
