//! Traffic between zones, for which clouds charge.

use super::series::table;
use prometheus::IntCounterVec;
use weir_core::effects::Envelope;
use weir_core::ids::BrokerId;
use weir_core::machine::metadata::index::Metadata;

table! {
    /// Bytes that leave the zone of this broker.
    pub struct ZoneMetrics {
        /// Bytes of records that this broker sent to other zones: to replicas, to readers by offset that name their zone, and to the brokers of consumers
        bytes: IntCounterVec = "weir_cross_zone_bytes_total" ["kind"] with ["delivery", "read", "replication"],
        /// Deliveries that this broker sent to another zone without their records, by whether the replica there supplied them
        offers: IntCounterVec = "weir_zone_offers_total" ["outcome"] with ["accepted", "refused"],
    }
}

/// Returns the zone of a broker, if it has one.
pub(crate) fn zone_of(meta: &Metadata, broker: BrokerId) -> Option<&str> {
    meta.broker(broker).map(|broker| broker.rack.as_str()).filter(|zone| !zone.is_empty())
}

impl ZoneMetrics {
    /// Counts what a broker sends to a reader, if that is in another zone.
    pub(crate) fn read(&self, meta: &Metadata, from: BrokerId, reader_zone: &str, bytes: usize) {
        if zone_of(meta, from).is_some_and(|zone| zone != reader_zone) {
            self.bytes.with_label_values(&["read"]).inc_by(bytes as u64);
        }
    }

    /// Counts a response to a consumer's gateway in another zone.
    pub(crate) fn delivered(&self, bytes: usize) {
        self.bytes.with_label_values(&["delivery"]).inc_by(bytes as u64);
    }

    /// Counts such a gateway's reply to an offer.
    pub(crate) fn offered(&self, is_accepted: bool) {
        self.offers.with_label_values(&[if is_accepted { "accepted" } else { "refused" }]).inc();
    }

    /// Counts the entries that a broker sends to replicas in other zones.
    pub(crate) fn replicated(
        &self,
        meta: &Metadata,
        from: BrokerId,
        sent: &[(BrokerId, Envelope)],
    ) {
        let Some(own) = zone_of(meta, from) else { return };

        let mut bytes = 0;
        for (to, envelope) in sent {
            let entries = &envelope.message.entries;
            if !entries.is_empty() && zone_of(meta, *to).is_some_and(|zone| zone != own) {
                bytes += entries.iter().map(|entry| entry.data.len() as u64).sum::<u64>();
            }
        }
        if bytes > 0 {
            self.bytes.with_label_values(&["replication"]).inc_by(bytes);
        }
    }
}
