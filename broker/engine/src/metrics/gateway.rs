//! Metrics of the requests that this broker forwards to leaders.

use super::histogram::Histogram;
use super::series::table;
use prometheus::{IntCounterVec, IntGauge};
use std::time::Duration;

table! {
    /// Forwarded requests and streams.
    pub struct GatewayMetrics {
        /// Requests that this broker forwarded for its clients, one for each partition
        requests: IntCounterVec = "weir_forwarded_requests_total" ["protocol"] with ["grpc"],
        /// Bytes of the messages that this broker forwarded to leaders and from them
        bytes: IntCounterVec = "weir_forwarded_bytes_total" ["protocol"] with ["grpc"],
        /// Duration of forwarded requests that do not wait for messages
        seconds: Histogram = "weir_forward_seconds",
        /// Calls and streams that this broker retried in order to reach a leader
        retries: IntCounterVec = "weir_forward_retries_total" ["reason"] with ["NOT_LEADER"],
        /// Streams that this broker has open at leaders for its clients
        streams: IntGauge = "weir_forwarded_streams",
    }
}

struct OpenStream(IntGauge);

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl GatewayMetrics {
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
        self.seconds.observe(after);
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
