//! Connects a node with [`crate::balance`]: every broker reports, and the controller plans.

use crate::balance::creation::Creations;
use crate::balance::planner::Planner;
use crate::balance::report::{Report, ReportMessage, Role, Sample};
use crate::balance::reporter::Reporter;
use crate::balance::situation::Situation;
use crate::balance::status::{BalanceSettings, BalanceStatus, ManualMove, MoveRefusal};
use crate::balance::{manual, progress};
use crate::effects::{HandoffKind, Now, PeerMessage};
use crate::ids::{BrokerId, METADATA_GROUP, RaftGroupId, Ticket};
use crate::machine::metadata::command::Command;
use crate::machine::metadata::state::Assignment;
use crate::node::Node;
use crate::replica::Replica;
use std::collections::{BTreeMap, BTreeSet};

/// A broker's part in balancing.
#[derive(Default)]
pub(super) struct Balancing {
    pub(super) settings: BalanceSettings,
    /// Brokers that have been silent for longer than the settings allow.
    pub(super) overdue: BTreeSet<BrokerId>,
    reporter: Reporter,
    pending: Option<PendingReport>,
    control: Option<Box<Control>>,
}

/// A report that waits for the samples of all shards.
struct PendingReport {
    controller: BrokerId,
    known_id: u64,
    /// Version of the metadata that every shard has when it takes its samples.
    version: u64,
    samples: Vec<Vec<Sample>>,
}

/// What the controller of one term knows.
#[derive(Default)]
struct Control {
    term: u64,
    planner: Planner,
    creations: Creations,
    /// Time at which each broker was last asked for a report.
    asked_ms: BTreeMap<BrokerId, u64>,
}

impl Balancing {
    pub(super) fn new(seed: u64) -> Self {
        Self { reporter: Reporter::new(seed), ..Default::default() }
    }
}

/// Settings and requests.
impl Node {
    /// Changes the settings of balancing.
    pub fn set_balancing(&mut self, settings: BalanceSettings) {
        let rate = settings.bytes_per_second.unwrap_or(self.limits.catch_up_bytes_per_second);
        let portion = rate.div_ceil(self.board.others.catching_up + 1);
        self.catch_up.set_rate(portion, &self.limits, self.now.mono_ms);
        self.balancing.settings = settings;
    }

    /// Reports the size of this broker's volume, and its free bytes.
    pub fn set_disk_size(&mut self, capacity_bytes: u64, free_bytes: u64) {
        self.balancing.reporter.capacity_bytes = capacity_bytes;
        self.balancing.reporter.used_bytes = capacity_bytes.saturating_sub(free_bytes);
    }

    /// Capacity and used bytes of the disk, as the first shard knows them.
    pub fn disk_use(&self) -> (u64, u64) {
        (self.balancing.reporter.capacity_bytes, self.balancing.reporter.used_bytes)
    }

    /// The moves and the brokers' figures; `None` unless this broker is the controller.
    pub fn balance_status(&self) -> Option<BalanceStatus> {
        Some(progress::status(self.planner()?, &self.situation()))
    }

    /// Returns the command that begins a manual move. This broker has to propose it.
    ///
    /// # Errors
    /// If the move is impossible or unsafe, or this broker is not the controller.
    pub fn check_move(&self, id: RaftGroupId, wanted: ManualMove) -> Result<Command, MoveRefusal> {
        let planner = self.planner().ok_or(MoveRefusal::NotController)?;
        manual::check(planner, &self.situation(), id, wanted)
    }

    /// As [`Self::command`], but the controller chooses the brokers of new partitions anew.
    pub fn place_and_propose(&mut self, ticket: Ticket, command: &mut Command) {
        let Some(mut control) = self.take_control() else { return self.command(ticket, command) };
        let applied = self.groups[&METADATA_GROUP].applied();
        let index = self.groups[&METADATA_GROUP].last_index() + 1;
        let placed = command.kind.as_mut().and_then(|kind| {
            control.creations.place(&self.situation(), &control.planner.usage, applied, kind)
        });

        self.command(ticket, command);
        if self.groups[&METADATA_GROUP].last_index() >= index {
            control.creations.proposed(index, placed.unwrap_or_default());
        }
        self.balancing.control = Some(control);
    }
}

/// The controller.
impl Node {
    fn controller_term(&self) -> Option<u64> {
        self.groups.get(&METADATA_GROUP).filter(|group| group.serves()).map(Replica::term)
    }

    fn planner(&self) -> Option<&Planner> {
        let control = self.balancing.control.as_ref()?;
        (self.controller_term() == Some(control.term)).then_some(&control.planner)
    }

    /// Drops the knowledge of earlier terms. The caller puts the result back.
    fn take_control(&mut self) -> Option<Box<Control>> {
        let control = self.balancing.control.take();
        let term = self.controller_term()?;
        let current = control.filter(|control| control.term == term);
        Some(current.unwrap_or_else(|| Box::new(Control { term, ..Default::default() })))
    }

    fn situation(&self) -> Situation<'_> {
        Situation {
            meta: &self.meta,
            outages: &self.outages,
            overdue: &self.balancing.overdue,
            blocked: &self.controller.blocked,
            settings: self.balancing.settings,
            limits: &self.limits.balance,
            now: Now { log_ms: self.clocks.stamp_ms(self.now.log_ms), ..self.now },
        }
    }

    /// Returns the changes of assignments and the removals of brokers that are due.
    pub(super) fn plan_moves(&mut self) -> Vec<Command> {
        let Some(mut control) = self.take_control() else { return Vec::new() };
        let commands = control.planner.commands(&self.situation());
        self.balancing.control = Some(control);
        commands
    }

    /// Asks the brokers whose reports are due. Balancing waits for the first report of each, so
    /// that is asked for more often.
    pub(super) fn ask_for_reports(&mut self) {
        let Some(mut control) = self.take_control() else { return };
        let now_ms = self.now.mono_ms;
        let usage = &control.planner.usage;
        control.asked_ms.retain(|id, at_ms| {
            let haste = if usage.known_id(*id) == 0 { 5 } else { 1 };
            (now_ms - *at_ms) * haste < self.limits.balance.report_ms
        });

        let brokers = self.meta.running_brokers().map(|broker| BrokerId(broker.id));
        let due = brokers.filter(|id| !control.asked_ms.contains_key(id));
        let due = due.filter(|id| !self.outages.is_silent(id.0));
        let requests = Vec::from_iter(due.map(|id| (id, usage.known_id(id))));
        control.asked_ms.extend(requests.iter().map(|(id, _)| (*id, now_ms)));
        self.balancing.control = Some(control);

        for (to, known_id) in requests {
            self.send_report(to, ReportMessage { known_id, report: None });
        }
    }
}

/// Reports.
impl Node {
    fn send_report(&mut self, to: BrokerId, message: ReportMessage) {
        if to == self.broker {
            self.take_report(to, message);
        } else {
            self.out.direct.push((to, PeerMessage::Report(message)));
        }
    }

    pub(super) fn take_report(&mut self, from: BrokerId, message: ReportMessage) {
        let Some(report) = message.report else {
            return self.begin_report(from, message.known_id);
        };
        if let Some(control) = &mut self.balancing.control
            && !self.meta.is_lost(from.0)
        {
            let limits = &self.limits.balance;
            control.planner.usage.record(from, *report, &self.meta, self.now.mono_ms, limits);
        }
    }

    fn begin_report(&mut self, controller: BrokerId, known_id: u64) {
        if let Some(pending) = &mut self.balancing.pending {
            pending.controller = controller;
            pending.known_id = known_id;
            return;
        }

        let version = self.meta.version;
        self.balancing.pending =
            Some(PendingReport { controller, known_id, version, samples: Vec::new() });
        self.hand_to_further_shards(&HandoffKind::SampleQuery);
        self.take_samples(self.samples());
    }

    pub(super) fn samples(&self) -> Vec<Sample> {
        let partitions = self.groups.values().filter(|replica| replica.id() != METADATA_GROUP);
        let samples = partitions.filter_map(|replica| {
            let first = self.first_copied_offset(replica.id());
            let copy_bytes = first.map(|offset| replica.bytes_from(offset));
            let awaits_archive = replica.awaited_offsets(self.now.mono_ms).is_some();
            let counters = sample(replica, self.meta.assignment(replica.id())?);
            Some(Sample { copy_bytes, awaits_archive, ..counters })
        });
        samples.collect()
    }

    /// Adds the samples of one shard, and sends the report after the last shard's.
    pub(super) fn take_samples(&mut self, samples: Vec<Sample>) {
        let Balancing { pending, reporter, .. } = &mut self.balancing;
        if let Some(pending) = pending {
            pending.samples.push(samples);
        }
        let complete = pending.take_if(|pending| pending.samples.len() == self.shards.count());
        let Some(PendingReport { controller, known_id, version, samples }) = complete else {
            return;
        };

        let samples = samples.into_iter().flatten();
        let report = reporter.report(known_id, samples, self.now.mono_ms, &self.limits.balance);
        let report = Some(Box::new(Report { version, ..report }));
        self.send_report(controller, ReportMessage { known_id: 0, report });
    }
}

fn sample(replica: &Replica, group: &Assignment) -> Sample {
    let joining = || group.replicas.iter().filter(|member| group.is_joining(member));
    let role = if group.is_volatile {
        Role::InMemory
    } else if replica.is_leader() {
        Role::Leader
    } else if joining().any(|member| member.id == replica.replica().0) {
        Role::Joining
    } else {
        Role::Follower
    };

    let lacking = |id| replica.lag(id).map_or(replica.kept_bytes(), |lag| replica.bytes_of(lag));
    let is_copying = role == Role::Leader && joining().next().is_some();
    let tail = replica.log().tail();
    Sample {
        group: replica.id().0,
        epoch: group.epoch,
        role,
        replicas: group.replicas.len() as u64,
        bytes: if group.is_volatile { 0 } else { replica.kept_bytes() },
        written: tail.written_load(),
        read: tail.read_bytes(),
        remaining_bytes: is_copying.then(|| joining().map(|member| lacking(member.id)).sum()),
        ..Default::default()
    }
}
