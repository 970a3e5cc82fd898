//! Turns the core's replies into the outcomes that callers wait for.

use super::core_loop::CoreLoop;
use super::requests::{AckTo, Applied, Committed, PendingRequest, TransactionalAck};
use crate::error::{Error, ErrorKind};
use weir_core::effects::{Mismatch, Refusal, Reply};
use weir_core::ids::RaftGroupId;
use weir_core::machine::metadata::command::Answer;

impl CoreLoop {
    /// Answers a request. The caller may have stopped waiting.
    pub(super) fn respond(&self, waiting: PendingRequest, reply: Reply) {
        match waiting {
            PendingRequest::Append(group, to, permit) => {
                drop(permit); // before the answer, after which the publisher sends more

                let outcome = match reply {
                    Reply::Published { base_offset, append_time_ms } => {
                        Ok(Committed { base_offset, append_time_ms })
                    }
                    Reply::Mismatch(mismatch) => match to {
                        AckTo::Transactional(ack) => return self.compare(group, *mismatch, *ack),
                        _ => Err(mismatch.refusal.into()),
                    },
                    other => Err(self.refusal(Some(group), other)),
                };
                to.send(outcome);
            }
            PendingRequest::Control(group, to) => drop(to.send(match reply {
                Reply::Done => Ok(()),
                other => Err(self.refusal(Some(group), other)),
            })),
            PendingRequest::Coordinate(group, to) => drop(to.send(match reply {
                Reply::Group(outcome) => Ok(*outcome),
                other => Err(self.refusal(Some(group), other)),
            })),
            PendingRequest::Transact(group, to) => drop(to.send(match reply {
                Reply::Transaction(outcome) => Ok(*outcome),
                other => Err(self.refusal(Some(group), other)),
            })),
            PendingRequest::Command(to) => drop(to.send(match reply {
                Reply::Metadata(Ok(answer)) => {
                    let number = match answer {
                        Answer::Done => 0,
                        Answer::Broker(id)
                        | Answer::Producers(id)
                        | Answer::Restore(id)
                        | Answer::Closing(id) => id,
                    };
                    Ok(Applied { number, version: self.view.metadata().version })
                }
                Reply::Metadata(Err(error)) => Err(error.into()),
                other => Err(self.refusal(None, other)),
            })),
        }
    }

    /// Answers after a comparison outside the turn of the core, which ends if the publisher leaves.
    #[cold]
    fn compare(&self, group: RaftGroupId, mismatch: Mismatch, ack: TransactionalAck) {
        let TransactionalAck { mut to, comparer, runtime } = ack;
        let Some(log) = self.view.partition(group) else {
            return drop(to.send(Err(self.view.not_leader(group))));
        };
        let Mismatch { base_offset, append_time_ms, .. } = mismatch;

        runtime.spawn(async move {
            let checked = tokio::select! {
                checked = comparer.check(log, mismatch) => checked,
                () = to.closed() => return,
            };

            drop(to.send(checked.map(|()| Committed { base_offset, append_time_ms })));
        });
    }

    /// Error for a reply other than the expected one. It names the leader of `group`.
    fn refusal(&self, group: Option<RaftGroupId>, reply: Reply) -> Error {
        match (reply, group) {
            (Reply::Refused(Refusal::NotLeader | Refusal::UnknownGroup), Some(group)) => {
                self.view.not_leader(group)
            }
            (Reply::Refused(refusal), _) => refusal.into(),
            (other, _) => {
                Error::new(ErrorKind::UnexpectedReply, format!("unexpected reply {other:?}"))
            }
        }
    }
}
