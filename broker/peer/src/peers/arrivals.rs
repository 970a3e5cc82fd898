//! Orders the incarnations that arrive on the streams of one peer. A query that another stream has
//! overtaken would make the volume of its sender look rolled back.

use super::wire::from_frame;
use parking_lot::Mutex;
use std::collections::HashMap;
use weir_core::effects::PeerMessage;
use weir_core::ids::{BrokerId, Incarnation};
use weir_proto::v1;

/// The last process of each peer that has announced an incarnation, and so has no more queries.
#[derive(Default)]
pub struct Arrivals(Mutex<HashMap<BrokerId, u64>>);

impl Arrivals {
    /// Passes the messages of a frame to `deliver`. An older broker has `process` 0.
    pub(crate) fn receive(
        &self,
        from: BrokerId,
        process: u64,
        mut frame: v1::PeerFrame,
        deliver: impl FnOnce(Vec<PeerMessage>),
    ) {
        let incarnation = frame.incarnation;
        if incarnation > 0 && process != 0 {
            self.0.lock().insert(from, process);
        }

        // locked until the query is delivered
        let announced = frame.incarnation_query.is_some().then(|| self.0.lock());
        if announced.as_ref().is_some_and(|announced| announced.get(&from) == Some(&process)) {
            frame.incarnation_query = None;
        }

        let mut messages = from_frame(frame);
        if incarnation > 0 {
            messages.insert(0, PeerMessage::Incarnation(Incarnation(incarnation)));
        }
        deliver(messages);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_query_of_a_process_that_takes_part_is_dropped() {
        let arrivals = Arrivals::default();
        let receive = |process, frame| {
            let mut received = Vec::new();
            arrivals.receive(BrokerId(2), process, frame, |messages| received = messages);
            received
        };
        let is_asked = |process| {
            let query =
                v1::PeerFrame { incarnation_query: Some(Default::default()), ..Default::default() };
            receive(process, query).iter().any(|m| matches!(m, PeerMessage::IncarnationQuery(_)))
        };
        let announcement = v1::PeerFrame { incarnation: 5, ..Default::default() };

        assert!(is_asked(7));
        assert_eq!(receive(7, announcement.clone())[0], PeerMessage::Incarnation(Incarnation(5)));
        assert!(!is_asked(7));
        assert!(is_asked(8), "the next process may have an old volume");

        receive(0, announcement);
        assert!(is_asked(0), "an older broker");
    }
}
