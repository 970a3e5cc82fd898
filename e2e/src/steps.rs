//! Steps of a test that share one cluster. Each is reported on its own.

use crate::{Kubernetes, LONG};
use anyhow::{anyhow, ensure};
use futures::FutureExt as _;
use std::panic::AssertUnwindSafe;

/// A name, and a future that has not begun.
pub type Step<'a> = (&'a str, futures::future::LocalBoxFuture<'a, anyhow::Result<()>>);

/// Makes a [`Step`] of each call.
#[macro_export]
macro_rules! steps {
    ($($call:expr),* $(,)?) => {
        vec![$((stringify!($call), futures::FutureExt::boxed_local($call))),*]
    };
}

/// Runs the steps in order. After a failure the others still run, if the three brokers recover.
pub async fn run(k: &Kubernetes, steps: Vec<Step<'_>>) -> anyhow::Result<()> {
    let mut failures = Vec::new();
    let mut is_whole = true;
    for (name, step) in steps {
        if !is_whole {
            failures.push(format!("{name}: not run, because the cluster has not recovered"));
            continue;
        }
        let result = AssertUnwindSafe(step).catch_unwind().await;
        let result = result.unwrap_or_else(|_| Err(anyhow!("it has panicked")));
        println!("step {name}: {}", if result.is_ok() { "ok" } else { "FAILED" });
        if let Err(error) = result {
            failures.push(format!("{name}: {error:#}"));
            is_whole = k.settled(3, LONG / 4).await.is_ok();
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}
