//! The room for a command in the metadata. Its checkpoint must fit into one message, or the log is
//! never truncated. Near that limit the leader first refuses new objects, and then any growth that
//! the cluster can do without. Replicas do not apply these rules, so they need no feature level.

use super::command::{Command, CommandKind, MetadataError, RestoreStep};
use super::index::Metadata;
use super::state::MetadataState;
use crate::limits::Limits;
use prost::Message as _;

/// Generous estimate of the bytes that the state gains for each byte of a command or, with a queue
/// policy, for each byte of a queue. It only decides from which size on growth is measured.
const GROWTH_FACTOR: u64 = 8;

/// The claim of a command to the last room, the weakest first.
#[derive(Clone, Copy, PartialEq)]
enum Claim {
    Creation,
    /// Also new users and policies, which an administrator may need in order to clean up.
    Change,
    /// Deletions, and what availability or security needs. Each kind has its own bound.
    Upkeep,
}

impl Metadata {
    /// Refuses a command for which there is no room beside `pending_bytes` of earlier commands.
    pub(crate) fn check_room(
        &self,
        command: &Command,
        pending_bytes: u64,
        limits: &Limits,
    ) -> Result<(), MetadataError> {
        let claim = command.kind.as_ref().map_or(Claim::Upkeep, |kind| self.claim_of(kind));
        let bytes = self.checkpoint_bytes();
        if claim == Claim::Creation && bytes >= limits.metadata_bytes_max {
            return Err(MetadataError::Full { mib_max: limits.metadata_bytes_max >> 20 });
        }

        let room = limits.metadata_growth_bytes_max.saturating_sub(bytes + pending_bytes);
        if claim != Claim::Upkeep && self.outgrows(command, room) {
            return Err(MetadataError::Full { mib_max: limits.metadata_growth_bytes_max >> 20 });
        }
        Ok(())
    }

    /// Tries a command on a copy of the state, unless it clearly fits.
    fn outgrows(&self, command: &Command, room: u64) -> bool {
        let before = self.checkpoint_bytes();
        let rewritten = match command.kind {
            Some(CommandKind::ApplyQueuePolicy(_) | CommandKind::DeleteQueuePolicy(_)) => before,
            _ => 0,
        };
        if GROWTH_FACTOR * (command.encoded_len() as u64 + rewritten) <= room {
            return false;
        }

        let mut state = MetadataState::clone(self);
        state.apply(command).is_ok()
            && self.after(state.into()).0.checkpoint_bytes() > before + room
    }

    fn claim_of(&self, kind: &CommandKind) -> Claim {
        let creation_if = |is_new| if is_new { Claim::Creation } else { Claim::Change };
        match kind {
            CommandKind::ApplyTopic(c) => {
                creation_if(!c.placements.is_empty() && c.spec.schedule_for.is_empty())
            }
            CommandKind::ApplySubscription(c) => {
                creation_if(!self.subscriptions.contains_key(&c.name))
            }
            CommandKind::DeclareQueue(c) => creation_if(!self.subscriptions.contains_key(&c.name)),
            CommandKind::DeclareExchange(c) => creation_if(self.routes.kind_of(&c.name).is_none()),
            CommandKind::ApplyExchange(c) => creation_if(self.routes.kind_of(&c.name).is_none()),
            CommandKind::Bind(binding) | CommandKind::BindAsReader(binding) => {
                creation_if(!self.routes.bindings().contains_key(binding))
            }
            CommandKind::Restore(c) => creation_if(matches!(c.step, Some(RestoreStep::Stage(_)))),
            CommandKind::TakeSnapshot(_) => Claim::Creation,

            // The operator rotates the keys of an issuer with this command.
            CommandKind::ApplyIssuer(c) if self.security.issuers.contains_key(&c.name) => {
                Claim::Upkeep
            }
            // The queues of a deleted policy may get a larger one.
            CommandKind::DeleteQueuePolicy(_)
            | CommandKind::ApplyQueuePolicy(_)
            | CommandKind::ApplyIssuer(_)
            | CommandKind::ApplyPolicy(_)
            | CommandKind::ApplyUser(_)
            | CommandKind::ConfigureGroup(_)
            | CommandKind::OpenRedrive(_) => Claim::Change,

            CommandKind::AllocateProducers(_)
            | CommandKind::BeginClosing(_)
            | CommandKind::BeginKeyFetch(_)
            | CommandKind::ClaimArchive(_)
            | CommandKind::CreateCoordinators(_)
            | CommandKind::DeleteExchange(_)
            | CommandKind::DeleteIssuer(_)
            | CommandKind::DeletePolicy(_)
            | CommandKind::DeleteQueue(_)
            | CommandKind::DeleteSubscription(_)
            | CommandKind::DeleteTopic(_)
            | CommandKind::DeleteUser(_)
            | CommandKind::Expect(_)
            | CommandKind::ExpireSubscription(_)
            | CommandKind::LoseMemory(_)
            | CommandKind::RaiseFeatureLevel(_)
            | CommandKind::RaiseFirstTerm(_)
            | CommandKind::Reassign(_)
            | CommandKind::RecordUse(_)
            | CommandKind::Recover(_)
            | CommandKind::Register(_)
            | CommandKind::RetractExchange(_)
            | CommandKind::Revoke(_)
            | CommandKind::SetClusterKey(_)
            | CommandKind::SetIncarnation(_)
            | CommandKind::SetIssuerKeys(_)
            | CommandKind::SetPhase(_)
            | CommandKind::Settled(_)
            | CommandKind::Unbind(_)
            | CommandKind::UpdateBroker(_)
            | CommandKind::VoteOnClosing(_) => Claim::Upkeep,
        }
    }
}
