//! The outcome and the delay of a message's copies.

use super::*;
use crate::error::Error;
use crate::queues::{CopyOutcomes, Target};
use crate::schedule::requested_delay_ms;
use weir_core::machine::metadata::routing::Routed;

#[test]
fn a_full_backlog_hides_no_failure_and_an_optional_one_needs_another_copy() {
    run(1, async |rig| {
        rig.declare("q", |_| ()).await;
        let message = Routed { keys: &["q"], headers: &[] };
        let route = rig.broker.queues.route(&Session::default(), "default", "", message);
        let required = route.unwrap().targets.remove(0);
        let mut optional = required.clone();
        optional.is_optional = true;

        let error_of = |copies: [(&Target, Option<ErrorKind>); 2]| {
            let mut outcomes = CopyOutcomes::default();
            for (target, kind) in copies {
                outcomes.record(target, kind.map_or(Ok(()), |kind| Err(Error::new(kind, ""))));
            }
            outcomes.finish(rig.broker.metrics()).err().map(|error| error.kind)
        };
        let full = Some(ErrorKind::BacklogFull);
        let unknown = Some(ErrorKind::LeadershipLost);
        for (first, second, expected) in [
            ((&optional, full), (&required, None), None),
            ((&optional, full), (&optional, full), full),
            ((&required, full), (&optional, None), full),
            ((&required, full), (&required, unknown), unknown),
            ((&optional, unknown), (&required, None), unknown),
        ] {
            assert_eq!(error_of([first, second]), expected);
            assert_eq!(error_of([second, first]), expected);
        }
    });
}

#[test]
fn only_a_positive_number_is_a_delay() {
    let delay_ms = |text: &'static str| {
        let mut record = Record::default();
        record.set_header("x-delay", text);
        requested_delay_ms(&record)
    };
    assert_eq!(["5000", "5000.0"].map(delay_ms), [Some(5_000); 2]);
    assert_eq!(["0", "-1", "", "soon", "inf", "NaN"].map(delay_ms), [None; 6]);
}
