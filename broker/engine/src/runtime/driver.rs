//! Access to the core. A [`Driver`] is a cheap handle with one method for each request. The calling
//! thread runs the core if it is idle (flat combining); otherwise the core's own thread does. A
//! single message therefore crosses no thread, and many messages are handled in one turn.
//!
//! The core never waits for the disk: one thread writes and syncs rounds, taking all pending ones
//! at once; another reads old entries for repairs and lagging followers. Only a small round that
//! needs no sync is written inline, and only if the store does not block. The process exits after a
//! failed write or sync, so that nothing is acknowledged after it.

mod core_loop;
mod disk;
mod event_log;
mod event_text;
mod handle;
mod mailbox;
mod replies;
mod requests;
mod threads;
#[cfg(test)]
mod unthreaded;

pub use core_loop::PeerSender;
pub use mailbox::Driver;
pub use requests::{AckTo, Append, Applied, Committed, Leadership, Permit, Promise};
pub use threads::start;
#[cfg(test)]
pub(crate) use unthreaded::Unthreaded;

#[cfg(test)]
mod tests {
    use super::mailbox::INLINE_EVENTS_MAX;
    use super::*;
    use crate::error::ErrorKind;
    use crate::testing;
    use weir_core::batch::BatchHeader;
    use weir_core::entry::Control;
    use weir_records::{self as records, Record};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_record_of_another_term_is_refused() {
        let engine = testing::start().await;
        let group = engine.create_topic(1).await[0];
        let driver = &engine.driver;
        let term = driver.inspect(move |node| node.group(group).unwrap().term()).await.unwrap();
        let write = |term| driver.control(Leadership { group, term }, Control::default());
        write(term).await.unwrap();
        assert_eq!(write(term - 1).await.unwrap_err().kind, ErrorKind::NotLeader);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn batches_of_one_call_are_appended_in_their_order() {
        let engine = testing::start().await;
        let group = engine.create_topic(1).await[0];
        let data = records::encode(&[Record::default()], Default::default(), None).unwrap();
        let header = BatchHeader::validate(&data).unwrap();
        let (batches, outcomes): (Vec<_>, Vec<_>) = (0..2 * INLINE_EVENTS_MAX)
            .map(|_| {
                let (to, outcome) = AckTo::promise();
                let permit = engine.try_reserve(group, data.len()).unwrap();
                (Append { group, data: data.clone(), header, to, permit }, outcome)
            })
            .unzip();
        engine.driver.append(batches);
        for (base_offset, outcome) in (0..).zip(outcomes) {
            assert_eq!(outcome.await.unwrap().base_offset, base_offset);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_core_that_has_stopped_refuses_requests() {
        let driver = testing::start().await.driver;
        driver.stop().await.unwrap();
        assert_eq!(driver.inspect(|_| ()).await.unwrap_err().kind, ErrorKind::Stopping);
    }
}
