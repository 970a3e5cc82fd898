//! HTTP server for Prometheus and for probes.

use axum::Router;
use axum::http::StatusCode;
use axum::http::header::{CONNECTION, HeaderValue};
use axum::response::Response;
use axum::routing::get;
use std::sync::{Arc, OnceLock};
use weir_engine::Broker;
use weir_net::Brief;
use weir_security::{Channel, Origin, Session};

/// Serves `/metrics`, `/livez` and `/readyz`. A broker without an identity is alive, but not ready.
/// `disk_space` returns the free bytes and the size of the disk.
pub async fn serve(
    listener: Brief,
    disk_space: impl Fn() -> Option<(u64, u64)> + Clone + Send + Sync + 'static,
    running: Arc<OnceLock<Broker>>,
) -> std::io::Result<()> {
    let text =
        |status, body: String| (status, [("content-type", "text/plain; version=0.0.4")], body);
    let (for_metrics, for_ready) = (running.clone(), running);
    let metrics = async move || match for_metrics.get() {
        Some(broker) => {
            if let Some((free, size)) = disk_space() {
                broker.metrics().set_disk(free, size);
            }
            // scrapers are not distinguished by their addresses
            let (listener, channel) = ("metrics".into(), Channel::Plain);
            let origin = Origin { protocol: "http", listener, peer: None, channel };
            let session = Session::anonymous(Arc::new(origin));
            match broker.render_metrics(&session).await {
                Ok(page) => text(StatusCode::OK, page),
                Err(denied) => text(StatusCode::FORBIDDEN, format!("{}\n", denied.message)),
            }
        }
        None => text(StatusCode::OK, String::new()),
    };
    let ready = async move || match for_ready.get() {
        None => text(
            StatusCode::SERVICE_UNAVAILABLE,
            "not ready: waiting to form or join a cluster\n".to_owned(),
        ),
        Some(broker) => match broker.why_not_ready() {
            None => text(StatusCode::OK, "ready\n".to_owned()),
            Some(why) => text(StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {why}\n")),
        },
    };
    let routes = Router::new()
        .route("/metrics", get(metrics))
        .route("/livez", get(async || "alive\n"))
        .route("/readyz", get(ready))
        .fallback(async || (StatusCode::NOT_FOUND, "try /metrics, /livez, /readyz\n"));
    // one request a connection: none is kept open between two scrapes
    let close = axum::middleware::map_response(async |mut response: Response| {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        response
    });
    axum::serve(listener, routes.layer(close)).await
}
