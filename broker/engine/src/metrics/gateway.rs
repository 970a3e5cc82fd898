//! Metrics of the requests that this broker forwards to leaders.

use super::series::{Series, counters, create_series, gauge, latency};
use prometheus::{Histogram, IntCounterVec, IntGauge};
use std::time::Duration;

/// Forwarded requests and streams.
pub struct GatewayMetrics {
    requests: IntCounterVec,
    bytes: IntCounterVec,
    seconds: Histogram,
    retries: IntCounterVec,
    streams: IntGauge,
}

struct OpenStream(IntGauge);

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl GatewayMetrics {
    pub(super) fn new(r: &Series) -> Self {
        let help = "Requests that this broker forwarded for its clients, one for each partition";
        let requests = counters(r, "weir_forwarded_requests_total", help, &["protocol"]);
        let help = "Bytes of the messages that this broker forwarded to leaders and from them";
        let bytes = counters(r, "weir_forwarded_bytes_total", help, &["protocol"]);
        let help = "Duration of forwarded requests that do not wait for messages";
        let seconds = latency(r, "weir_forward_seconds", help);
        let help = "Calls and streams that this broker retried in order to reach a leader";
        let retries = counters(r, "weir_forward_retries_total", help, &["reason"]);
        let help = "Streams that this broker has open at leaders for its clients";
        let streams = gauge(r, "weir_forwarded_streams", help);
        create_series(&requests, &["grpc"]);
        create_series(&bytes, &["grpc"]);
        create_series(&retries, &["NOT_LEADER"]);
        Self { requests, bytes, seconds, retries, streams }
    }

    /// Counts a request to another broker.
    pub fn forwarded(&self, protocol: &str) {
        self.requests.with_label_values(&[protocol]).inc();
    }

    /// Counts messages to or from another broker.
    pub fn carried(&self, protocol: &str, bytes: usize) {
        self.bytes.with_label_values(&[protocol]).inc_by(bytes as u64);
    }

    /// Records the duration of a request.
    pub fn answered(&self, after: Duration) {
        self.seconds.observe(after.as_secs_f64());
    }

    /// Counts a repetition.
    pub fn retried(&self, reason: &'static str) {
        self.retries.with_label_values(&[reason]).inc();
    }

    /// Counts a stream until the result is dropped.
    pub fn open_stream(&self) -> impl Send + use<> {
        self.streams.inc();
        OpenStream(self.streams.clone())
    }
}
