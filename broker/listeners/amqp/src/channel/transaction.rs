//! An open transaction.

use super::deliveries::{Unsettled, Verdict};
use crate::client::Client;
use crate::errors::Result;
use std::sync::Arc;
use weir_gateway::queues::{Destination, Transaction};
use weir_records::Record;

/// What a channel has done since its last commit or rollback.
#[derive(Default)]
pub(super) struct Open {
    pub(super) staged: Transaction,
    pub(super) settled: Vec<(Vec<(u64, Unsettled)>, Verdict)>,
    /// with the addresses of their inboxes
    pub(super) replies: Vec<(String, Record)>,
}

impl Open {
    pub(super) fn publish(
        &mut self,
        client: &Client,
        to: &Arc<Destination>,
        record: &Record,
    ) -> Result {
        let bytes = to.check(record)? * to.route().targets.len();
        self.staged.hold(&client.gateway, &client.session, bytes)?;
        self.staged.publish(&client.publisher, to, record);
        Ok(())
    }

    pub(super) fn reply(&mut self, client: &Client, inbox: String, reply: Record) -> Result {
        self.staged.hold(
            &client.gateway,
            &client.session,
            weir_records::encoded_bytes_max(&reply),
        )?;
        self.replies.push((inbox, reply));
        Ok(())
    }

    pub(super) fn settle(&mut self, taken: Vec<(u64, Unsettled)>, verdict: Verdict) {
        if !taken.is_empty() {
            self.settled.push((taken, verdict));
        }
    }
}
