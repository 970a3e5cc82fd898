//! Reports of leases. A consumer with fixed limits gets one when it asks. A consumer whose credit
//! floats gets one after each turn that has changed its number of leases or its need for credit.

use super::consumers::Consumers;
use crate::subscribe::response::{Content, Report, Response};
use std::collections::BTreeMap;
use weir_core::delivery::{ConsumerId, CreditMode, Delivery};

/// A consumer whose credit floats.
#[derive(Default)]
struct Floating {
    /// the last number that it has asked for
    number: u64,
    sent: Option<Report>,
}

/// The reports of one dispatcher.
#[derive(Default)]
pub(super) struct Reports(BTreeMap<ConsumerId, Floating>);

fn report(delivery: &Delivery, id: ConsumerId, number: u64) -> Option<Report> {
    let leased = delivery.outstanding(id)?;
    Some(Report { number, leased, needs_credit: delivery.needs_credit(id) })
}

fn send(consumers: &mut Consumers, id: ConsumerId, report: Report) -> bool {
    consumers.try_send(id, Response::new(0, Content::Report(report)))
}

impl Reports {
    pub(super) fn set_mode(&mut self, id: ConsumerId, mode: CreditMode) {
        if mode == CreditMode::Fixed {
            self.0.remove(&id);
        } else {
            self.0.entry(id).or_default();
        }
    }

    /// Takes the request for a report. A consumer with fixed limits asks again if it gets none.
    pub(super) fn ask(
        &mut self,
        delivery: &Delivery,
        consumers: &mut Consumers,
        id: ConsumerId,
        number: u64,
    ) {
        if let Some(floating) = self.0.get_mut(&id) {
            floating.number = number;
        } else if let Some(report) = report(delivery, id, number) {
            send(consumers, id, report);
        }
    }

    /// Follows the deliveries of a turn.
    pub(super) fn send_changes(&mut self, delivery: &Delivery, consumers: &mut Consumers) {
        // The bytes change with every message, also while a backlog keeps the limit filled.
        let news = |report: Report| (report.number, report.leased.messages, report.needs_credit);
        self.0.retain(|id, floating| {
            let Some(report) = report(delivery, *id, floating.number) else { return false };
            if floating.sent.map(news) != Some(news(report)) && send(consumers, *id, report) {
                floating.sent = Some(report);
            }
            true
        });
    }
}
