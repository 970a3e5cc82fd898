//! The latency of one caller with and without a disturbance by another.

use std::cell::Cell;
use std::time::{Duration, Instant};
use weir_harness::setting;

/// Repeats `call` during rounds of `load`, whose argument is true in every second round. Prints the
/// percentiles of both kinds of rounds. It runs one pair of rounds, or for `WEIR_LOAD_SECONDS`.
pub(crate) async fn compare(
    what: &str,
    mut call: impl AsyncFnMut(),
    mut load: impl AsyncFnMut(bool),
) {
    let seconds = setting("WEIR_LOAD_SECONDS", 0);
    let (begun, mut times) = (Instant::now(), [Vec::new(), Vec::new()]);
    while times[0].is_empty() || begun.elapsed().as_secs() < seconds {
        for (disturbs, times) in [false, true].into_iter().zip(&mut times) {
            let has_ended = Cell::new(false);
            let calls = async {
                while !has_ended.get() {
                    let called = Instant::now();
                    call().await;
                    times.push(called.elapsed());
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            };
            tokio::join!(calls, async {
                load(disturbs).await;
                has_ended.set(true)
            });
        }
    }
    let [quiet, disturbed] = times.map(|mut all| {
        all.sort();
        format!("p50 {:.2?}, p99 {:.2?}", all[all.len() / 2], all[all.len() * 99 / 100])
    });
    println!("figure: {what}: {disturbed}; otherwise {quiet}");
}

/// Makes `count` calls, one in each `interval`, without waiting for earlier ones.
pub(crate) async fn paced(count: u32, interval: Duration, call: impl AsyncFn()) {
    let at_its_time = async |number| {
        tokio::time::sleep(interval * number).await;
        call().await;
    };
    futures::future::join_all((0..count).map(at_its_time)).await;
}
