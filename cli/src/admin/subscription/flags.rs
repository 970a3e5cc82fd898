//! The subcommands and flags of `weir subscription`.

use super::dead_letters::{ListDeadLetters, Redrive, SkipDeadLetters};
use super::message::MessageFlags;
use crate::admin::apply::Apply;
use crate::admin::common::Listed;
use crate::admin::declare::Declare;
use crate::admin::peek::Peek;
use crate::args;
use crate::confirm::Confirm;
use clap::Subcommand;
use weir_client::consumer::From;

/// Argument for an existing subscription.
#[derive(clap::Args)]
pub(crate) struct SubscriptionName {
    /// Name of the subscription.
    #[arg(value_parser = args::name)]
    pub(super) name: String,
}

#[derive(Subcommand)]
pub(crate) enum Subscription {
    /// Lists all subscriptions with their backlogs.
    #[command(after_help = "Example: weir subscription list")]
    List(Listed),
    /// Prints a subscription with its consumers, and its position and backlog in each partition.
    #[command(after_help = "Example: weir subscription describe mail")]
    Describe(SubscriptionName),
    /// Creates a subscription. Fails if it exists.
    #[command(after_help = "Examples:
  weir subscription create mail --topic orders --start earliest
  weir subscription create work --topic jobs --mode shared --dead-letter-max-deliveries 5
  weir subscription create mail --topic orders --dry-run -o yaml")]
    Create(Declare<weir_crds::Subscription, false>),
    /// Changes settings of a subscription, and keeps all others.
    #[command(after_help = "Examples:
  weir subscription alter mail --ack-deadline 2m
  weir subscription alter mail --unset filter")]
    Alter(Declare<weir_crds::Subscription, true>),
    /// Stops delivery and push. Consumers stay connected, and can settle the messages that they hold.
    #[command(after_help = "Example: weir subscription pause mail")]
    Pause(SubscriptionName),
    /// Continues delivery after a pause.
    #[command(after_help = "Example: weir subscription resume mail")]
    Resume(SubscriptionName),
    /// Prints the oldest unacknowledged messages, including those that consumers hold. Delivery is
    /// not affected.
    Peek(Peek),
    /// Says who holds a message, or what it waits for.
    #[command(after_help = "Example: weir subscription message mail --partition 3 --offset 17")]
    Message(MessageFlags),
    /// Discards one message, also if a consumer holds it. It stays in the topic.
    #[command(after_help = "Example: weir subscription skip mail --partition 3 --offset 17 --yes")]
    Skip {
        #[command(flatten)]
        message: MessageFlags,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Discards all unacknowledged messages of a subscription. They stay in the topic.
    #[command(after_help = "Example: weir subscription purge mail --yes")]
    Purge {
        #[command(flatten)]
        of: SubscriptionName,
        /// Show what would be discarded.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Creates or changes the topics, subscriptions and exchanges of manifest files.
    Apply(Apply),
    /// Deletes a subscription with its position and its snapshots.
    #[command(after_help = "Example: weir subscription delete mail")]
    Delete {
        #[command(flatten)]
        of: SubscriptionName,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Moves the position of a subscription in all partitions. Messages after the new position are
    /// delivered, also if they were acknowledged; earlier messages are skipped. In the mode group,
    /// it sets the offsets of the consumer group, whose members must be stopped first.
    #[command(group(clap::ArgGroup::new("place").required(true).args(["to", "to_snapshot"])))]
    #[command(after_help = "Examples:
  weir subscription seek mail --to earliest
  weir subscription seek mail --to-snapshot before-upgrade
TO is earliest, latest, an offset, a time such as 2026-01-31T08:00:00Z,
or a time in ms since the epoch (a number from 1000000000000 on).
A time in the future is refused, because all messages would be skipped.")]
    Seek {
        #[command(flatten)]
        of: SubscriptionName,
        /// New position.
        #[arg(long, value_parser = args::to, allow_hyphen_values = true)]
        to: Option<From>,
        /// Snapshot whose position and acknowledgements are restored.
        #[arg(long, value_parser = args::snapshot)]
        to_snapshot: Option<String>,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Stores the current position and acknowledgements of a subscription under a name, for a later
    /// seek. The records after the position are retained until the snapshot is deleted.
    #[command(after_help = "Example: weir subscription snapshot mail before-upgrade")]
    Snapshot {
        #[command(flatten)]
        of: SubscriptionName,
        /// Name of the snapshot.
        #[arg(value_parser = args::snapshot)]
        snapshot: String,
        /// Delete the snapshot instead.
        #[arg(long)]
        delete: bool,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Lists the snapshots of a subscription with the size of the records that they retain.
    #[command(after_help = "Example: weir subscription snapshots mail")]
    Snapshots(SubscriptionName),
    /// Lists the dead letters that wait for a redrive, with their reasons.
    DeadLetters(ListDeadLetters),
    /// Returns the dead letters of a subscription to the topic from which they came.
    Redrive(Redrive),
    /// Marks dead letters so that no redrive returns them. They stay in the dead-letter topic.
    SkipDeadLetters(SkipDeadLetters),
}

impl Subscription {
    /// Returns true if the command can print a resource.
    pub(crate) fn has_resource(&self) -> bool {
        matches!(self, Self::List(_) | Self::Describe(_) | Self::Create(_) | Self::Alter(_))
    }
}
