//! Latency from Kafka's producer to its consumer, at half of the highest rate that Kafka takes.

use crate::kafka_tools::clean_up;
use crate::load::{Load, block_on};
use crate::peers::kafka::Tools;
use crate::peers::output::{compile, number_after};
use crate::table::{Figures, Table, summary, take_turns};
use crate::weir::{Weir, brokers};
use crate::wire;
use weir_harness::foreign::{Kafka, java, run};

const P99: &str = "end-to-end latency, p99 µs";
/// Runs at full speed. On two cores, Kafka's JVMs still compile during the first ones.
const FULL_SPEED_RUNS: usize = 4;

pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    compile("LatencyLoad", &Kafka::jars());
    let weir = Weir::start(brokers(3).kafka(), "")?;
    let kafka = Kafka::for_measurements();
    let rate = highest_rate(&kafka)? as u64 / 2;

    let names = ["Weir", &format!("Kafka {}", Kafka::VERSION), "Kafka with `flush.messages=1`"];
    let targets =
        [(&weir.kafka_servers(), false), (&kafka.bootstrap, false), (&kafka.bootstrap, true)];
    let seconds = load.scaled(20).max(1);
    let mut number = 0;
    let mut measure = |at: usize| {
        let (servers, syncs) = targets[at];
        number += 1;
        turn(&format!("{servers} latency-{number} {rate} {seconds} {syncs}"), rate)
    };
    measure(1)?; // Kafka's JVMs have served no consumer yet,
    measure(2)?; // and have not synced
    let mut turns = take_turns(load.rounds, &names, measure)?;

    let ours = Vec::from_iter(turns[0].iter().filter_map(|turn| turn.get(P99)));
    for (turn, ours) in turns[1..].iter_mut().flat_map(|of| of.iter_mut().zip(&ours)) {
        let theirs = turn.get(P99).expect("each turn has it");
        turn.put("ratio of Weir's p99 to Kafka's", ours / theirs);
    }
    Ok(summary(&names, &turns))
}

/// Records of 1 KiB per second, with Kafka's default settings and warm JVMs.
fn highest_rate(kafka: &Kafka) -> anyhow::Result<f64> {
    let tools = Tools { servers: kafka.bootstrap.clone() };
    let mut rate = 0.0_f64;
    for number in 0..FULL_SPEED_RUNS {
        let topic = format!("highest-{number}");
        tools.topic(&topic, 6, 3)?;
        rate = rate.max(tools.produce(&topic, 1_024, 600_000)?);

        block_on(wire::delete_topic(&tools.servers, &topic))?;
        clean_up();
    }
    Ok(rate)
}

fn turn(arguments: &str, rate: u64) -> anyhow::Result<Figures> {
    clean_up();
    let text = run(java(&Kafka::jars(), "-Xmx512m").arg("LatencyLoad").args(arguments.split(' ')));

    let mut figures = Figures::default();
    figures.put("records of 1 KiB per second", rate as f64);
    figures.put("end-to-end latency, p50 µs", number_after(&text, "result of p50")?);
    figures.put(P99, number_after(&text, "result of p99")?);
    Ok(figures)
}
