#!/usr/bin/env bash
# Breaks one guarantee after another in a copy of the tree, and checks that a test fails each time.
# Exits with 1 if a mutation survives or if the code that it changes is not found. With --check,
# only the latter is tested. ONLY=REGEX selects mutations by their labels, FILES=REGEX by their files.
set -euo pipefail
cd "$(git -C "$(dirname "$0")" rev-parse --show-toplevel)"
check=${1:-}
failed=0
if [ "$check" != --check ]; then
  # The copy has a fixed path and its unchanged files keep their times, so builds are incremental.
  ordinary=${CARGO_TARGET_DIR:-$PWD/target}
  export CARGO_TARGET_DIR=$ordinary/mutants CARGO_INCREMENTAL=1 RUNS=${RUNS:-300} RUST_BACKTRACE=0
  mkdir -p "$CARGO_TARGET_DIR/debug"
  exec 9> "$CARGO_TARGET_DIR/lock"
  flock 9
  # The profile is that of the ordinary tests, so their libraries need not be compiled again.
  [ ! -d "$ordinary/debug/deps" ] || rsync --archive --ignore-existing --exclude '*weir*' \
    --include='/deps/*.'{rlib,rmeta,so,d} --exclude '/deps/*' "$ordinary"/debug/{deps,build,.fingerprint} "$CARGO_TARGET_DIR/debug"
  rsync --recursive --links --perms --checksum --delete --exclude=/.git --exclude=/target --filter=':- .gitignore' ./ "$CARGO_TARGET_DIR/tree"
  cd "$CARGO_TARGET_DIR/tree"
  cargo fetch --quiet --locked # nextest needs the crates of all features
  : > .config/nextest.toml # its timeouts would count a slow machine as a failure
  log=$CARGO_TARGET_DIR/log
fi

declare -A suites=(
  [core]="-p weir-core --lib"
  [scenarios]="-p weir-sim --test scenarios"
  [seeds]="-p weir-sim --test seeds"
  [compaction]="-p weir-sim --lib"
  [engine]="-p weir-engine --lib"
  [gateway]="--workspace --test broker" # the features of the ordinary tests
  [queues]="-p weir-queues --lib"
  [backup]="-p weir-backup --lib"
  [client]="-p weir-client --lib"
  [store]="--workspace --test store"
)
# all_tests FILE: prints the tests of a file as SUITE/PATTERN, the cheapest first
all_tests() {
  case $1 in
    broker/engine/*) echo 'engine/subscribe::|access::tests|latest::tests' ;;
    broker/gateway/*) echo gateway/gateway:: ;;
    broker/listeners/*) echo queues/. gateway/amqp:: ;;
    broker/store/*) echo store/. ;;
    cli/backup/*) echo backup/. ;;
    clients/rust/*) echo client/follow:: ;;
    *) echo core/. scenarios/. compaction/. seeds/. ;;
  esac
}
# run SUITE/PATTERN: builds and runs tests until one fails, and returns the status of nextest. An
# endless loop fails by its processor time, which does not depend on the load of the machine.
run() (
  read -ra selection <<< "${suites[${1%%/*}]}"
  ulimit -t 900
  timeout 2h cargo nextest run --locked --offline --color never --max-fail 1:immediate --no-tests pass \
    "${selection[@]}" --filterset "test(/${1#*/}/)" > "$log" 2>&1 < /dev/null 9>&-
)

# The tests that have failed, by suite.
declare -A killers=()
# mutate LABEL FIRST FILE OLD NEW: replaces the text OLD, which must occur exactly once in FILE, by
# NEW. FIRST is the SUITE/PATTERN that is expected to fail; if it passes, all tests of the file run.
mutate() {
  local label=$1 file=$3 mutated tests killer status=0 began=$SECONDS
  [[ $label =~ ${ONLY:-.} && $file =~ ${FILES:-.} ]] || return 0
  # ignores differences in spaces, line breaks and trailing commas, which the formatter may change
  if ! mutated=$(OLD=$4 NEW=$5 perl -0777 -pe '
    my $pattern = join "\\s*", map { (/[])}]/ ? ",?\\s*" : "") . quotemeta } $ENV{OLD} =~ /\w+|[^\w\s]/g;
    my $found = s/$pattern/$ENV{NEW}/g || 0;
    $found == 1 or die "$ARGV: found $found times: $ENV{OLD}\n"' "$file") || [ -z "$mutated" ]; then
    failed=1
    return
  fi
  [ "$check" != --check ] || return 0
  cp "$file" ../original
  echo "$mutated" > "$file"
  for tests in "$2" $(all_tests "$file"); do
    run "$tests" || { status=$?; break; }
  done
  cp ../original "$file"
  case $status in
    100)
      killer=$(awk '$1 ~ /^(FAIL|SIG[A-Z]+)$/ && $1 !~ /SIGTERM/ { print $NF; exit }' "$log")
      killers[${tests%%/*}]+="|^$killer\$"
      echo "red: $label (${tests%%/*}/$killer, $((SECONDS - began)) s)" ;;
    0) echo "SURVIVED: $label"; failed=1 ;;
    *) echo "DOES NOT BUILD OR END: $label"; tail -30 "$log"; failed=1 ;;
  esac
}

core=broker/core/src
mutate "ack before sync" scenarios/an_ack_waits $core/replica/mod.rs 'sync |= !self.ack_on_write || vote != self.vote_written;' 'sync |= vote != self.vote_written;'
mutate "ack after the leader's sync alone" scenarios/a_new_leader $core/replica/leader.rs 'self.waiters.take_answerable(self.applied.index)' 'self.waiters.take_answerable(self.raft.raft.raft_log.persisted)'
mutate "vote not synced" scenarios/a_vote_is_not $core/replica/mod.rs 'sync |= !self.ack_on_write || vote != self.vote_written;' 'sync |= !self.ack_on_write && !entries.is_empty();'
mutate "a checkpoint has a wrong index" 'scenarios/restart|deleted_records|retention' $core/replica/applied.rs '            index: self.index,
            term,' '            index: self.index - 1,
            term,'
mutate "producer table missing from a checkpoint" core/machine::partition:: $core/machine/partition/mod.rs 'self.producers.to_records()' 'Vec::new()'
mutate "a broker with an empty disk votes under its previous id" core/metadata:: $core/machine/metadata/brokers.rs '        let id = self.take_id();
        self.brokers.insert(id, Broker { id, phase: phase.into(), rack, incarnation: 0, ..broker.clone() });' '        let id = old.id;
        self.brokers.insert(id, Broker { id, phase: phase.into(), rack, ..broker.clone() });'
mutate "high watermark from the leader's own log" seeds/acknowledged_records $core/replica/mod.rs 'self.log().tail().set_high_watermark(next);' 'self.log().tail().set_high_watermark(self.log().tail().end_offset());'
mutate "a new leader serves before its own first entry is committed" scenarios/a_new_leader $core/replica/leader.rs 'l.term == self.term() && l.term_start_index <= self.applied.index)' 'l.term == self.term())'
mutate "a new leader ignores the times of records that it has not applied" scenarios/a_new_leader $core/replica/leader.rs 'stamps.fold(' 'stamps.take(0).fold('
mutate "lease not checked on ack" core/delivery:: $core/delivery/mod.rs 'self.finish(range, Slot::may_be_settled)' 'self.finish(range, |_| true)'
mutate "messages of a consumer that closes its stream count as failed" core/delivery:: $core/delivery/mod.rs 'self.remove(id, Return::Uncounted);' 'self.remove(id, Return::Failed { delay_ms: Some(0) });'
mutate "a restore replaces a topic that is not sealed" scenarios/staging:: $core/machine/metadata/restore.rs 'sealed.contains(group)' 'sealed.contains(group) || true'
mutate "a sealed partition accepts records" scenarios/a_sealed_partition $core/replica/partition.rs 'if partition.sealed_by != 0 {' 'if false {'
mutate "a partition with uncommitted records is sealed" scenarios/a_sealed_partition $core/replica/restore.rs 'self.proposed_end()? > self.machine().start_offset()' 'self.machine().next_offset() > self.machine().start_offset()'
mutate "restored cursors are deleted before the commit" scenarios/a_restore_keeps $core/node/maintenance.rs '.filter(|found| found.staged.is_none())' ''
mutate "retention above the smallest cursor" scenarios/retention_keeps_what $core/node/maintenance.rs 'now_ms, keep);' 'now_ms, keep.and(None));'
mutate "positions of redrives hold back retention of dead letters" scenarios/retention_keeps_what $core/node/maintenance.rs 'positions.filter(|(id, _)| holds(*id))' 'positions'
mutate "scheduled messages are removed before it is known which were published" core/retention:: $core/replica/retention.rs 'is_queue && keep_from.is_some()' 'is_queue'
mutate "a checkpoint whose response was lost is not sent again" scenarios/is_sent_again $core/replica/checkpoint.rs 'self.raft.report_snapshot(id, SnapshotStatus::Failure);' ''
mutate "a membership change that waits for a lost broker is not replaced" core/metadata:: $core/machine/metadata/moves.rs 'any(|r| is_lost(meta, r.broker))' 'any(|r| is_lost(meta, r.broker) && false)'
mutate "a removed leader does not step down" scenarios/while_it_is_removed $core/replica/conf_change.rs 'if self.is_leader() && !votes {' 'if self.is_leader() && !votes && false {'
mutate "partitions that are quiescent because of a silent broker are not woken" scenarios/a_leader_lost_while $core/node/mod.rs 'self.quiescence.wake_with(&mut self.groups, broker, silence as usize);' ''
mutate "damage at the leader of a quiescent partition wakes no replica" scenarios/its_leader_reports_damage $core/node/messages.rs 'self.controller.replace(group, replica);
        self.wake(group);' 'self.controller.replace(group, replica);'
mutate "data of a rolled-back volume is used" core/incarnation:: $core/node/incarnation.rs '.filter(|(_, a)| a.newest > own);' '.filter(|(_, a)| a.newest > own && false);'
mutate "the start of another broker is not synced with its first entries" scenarios/copies_from_before $core/node/incarnation.rs '        self.write_others(&mut round.ops);
' ''
mutate "a broker takes part before the others have confirmed its data" scenarios/old_cop $core/node/incarnation.rs 'let startup = if fresh {' 'let startup = if fresh || true {'
mutate "a follower with a longer committed log is ignored" scenarios/raises_an_alarm $core/replica/mod.rs '(message.term == self.term() && committed > self.last_index()).then_some(committed)' '(message.term == self.term() && committed > self.last_index() && false).then_some(committed)'
mutate "a replica removes records that the leader has not released" scenarios/retention $core/replica/retention.rs 'points.find(|c| c.index <= cut.index)' 'points.find(|c| c.index <= cut.index || c.index > 0)'
mutate "times of a wrong clock enter the log" scenarios/retention_is_decided $core/node/clocks.rs 'self.skew_ms.unsigned_abs() > self.offset_ms_max' 'self.skew_ms.unsigned_abs() > self.offset_ms_max && false'
mutate "records expire by a clock that no majority confirms" scenarios/a_wrong_clock $core/node/clocks.rs 'self.is_confirmed = 2 * agreeing(offsets, self.offset_ms_max) > members' 'self.is_confirmed = !self.is_skewed()'
mutate "a slow disk keeps leadership" core/sync_times:: $core/node/sync_times.rs 'self.slow |= now_ms.saturating_sub(since) >= SLOW_FOR_MS;' 'self.slow |= false;'
mutate "publishers are not slowed for a replica that falls behind" core/pace:: $core/node/pace.rs 'self.share = (self.share + STEP).min(SHARE_MAX);' 'self.share = 0;'
mutate "a leader is still reported after its broker has stopped" scenarios/knows_no_leader $core/node/mod.rs 'self.out.leaders.extend(self.liveness.forget_leaders(|l| l.broker == broker));' ''
mutate "messages for a group that is being created are dropped" scenarios/being_created $core/node/messages.rs 'self.early.push_back((from, Envelope { group: id, message }));' ''
mutate "a name is a pattern" core/metadata:: lib/names/src/stored.rs 'is_some_and(name::is_valid)' 'is_some_and(|name| !name.is_empty() || name::is_valid(name))'
mutate "a second creation replaces a subscription" core/metadata:: $core/machine/metadata/apply.rs 'id != self.applied_id(kind)' 'id > self.applied_id(kind)'
mutate "a subscription reads the successor of its deleted topic" core/metadata:: $core/machine/metadata/topics.rs 'topic: String::new(), push: None' 'push: None'
mutate "a client changes an internal object" core/metadata:: $core/machine/metadata/command.rs '    if names::is_internal(name) {
        return Err(MetadataError::Invalid(' '    if name.is_empty() {
        return Err(MetadataError::Invalid('
mutate "scheduled messages remain after their topic is deleted" core/metadata:: $core/machine/metadata/topics.rs '        self.remove_topic(&schedule);' ''
mutate "scheduled messages are accepted for a topic that was deleted meanwhile" core/metadata:: $core/machine/metadata/topics.rs 'change.name == names::scheduled(topic.id) && (of' '(of'
mutate "scheduled messages keep the first durability of their topic" core/metadata:: $core/machine/metadata/topics.rs '            self.follow_topic(&topic);' ''
mutate "a replica that cannot be opened is quarantined at once" scenarios/cannot_be_read_at_one $core/node/replicas.rs '        self.damaged.insert(stored.group, stored.replica);
        self.out.opened.push(stored.group);' '        self.damaged.insert(stored.group, stored.replica);
        self.ops.push(WriteOp::Quarantine { group: stored.group, replica: stored.replica });
        self.out.opened.push(stored.group);'
moves=$core/machine/metadata/moves.rs voters=$core/machine/metadata/voters.rs
mutate "placement: new replicas go to silent brokers" core/metadata:: $core/machine/metadata/placement.rs '(b.is_avoided, in_rack(b),' '(in_rack(b),'
mutate "placement: a move goes to a silent broker" core/metadata:: $moves '!b.is_avoided && (accepts_leaving' '(accepts_leaving'
mutate "placement: a move that waits keeps its slot" core/metadata:: $moves 'group.is_joining(r) && is_stalled(r.broker)' 'group.is_joining(r) && false'
mutate "placement: a move waits for an absent broker" core/metadata:: $moves '*outage != Outage::Silent' '*outage < Outage::Silent'
mutate "placement: a move begins without a majority" core/metadata:: $moves 'group.is_settled() && self.has_majority(group) }' 'group.is_settled() }'
mutate "placement: the spread over racks is not repaired" core/metadata:: $moves 'planner.spread_over_racks();' ''
mutate "placement: balancing worsens the spread" core/metadata:: $moves '.filter(|(_, members)| keeps_spread(members))' ''
mutate "placement: fewer replicas keep a silent broker" core/metadata:: $moves '(!self.runs(id.0), in_rack_of' '(false, in_rack_of'
mutate "placement: the first five brokers vote" core/metadata:: $voters 'in_rack_of(meta, *id, &voters), !votes(*id))' '!votes(*id))'
mutate "placement: one rack has half of the votes" core/metadata:: $voters 'voters.truncate(VOTERS_MIN);' ''
mutate "placement: two of three brokers vote" core/metadata:: $voters '|| is_needed && has_data(id)' ''
mutate "placement: voters leave although the others are down" core/membership:: $core/replica/membership.rs '2 * running > voters().count()' 'true'
mutate "a start holds the tails of all replicas" scenarios/a_start_after_a_crash $core/node/replicas.rs 'group.evict(tail_bytes_max, &mut self.ops);' ''
mutate "a start holds the last append of each replica" scenarios/a_start_after_a_crash $core/replica/mod.rs 'last_dropped > self.commit_written &&' 'last_dropped == u64::MAX &&'
mutate "the only replica is replaced" scenarios/nothing_replaces $core/machine/metadata/plan.rs '.filter(|_| assignment.replicas.len() > 1)?;' '.filter(|_| !assignment.replicas.is_empty())?;'
mutate "a replica is destroyed before its successor is requested" scenarios/is_kept_until $core/node/replicas.rs '            _ if self.held_replica(id).is_some() => return,' '            _ if self.damaged.contains_key(&id) => return,
            _ if self.held_replica(id).is_some() => self.destroy(id),'
mutate "a drain is lost with the broker's disk" core/metadata:: $core/machine/metadata/brokers.rs '            old.phase()
        };' '            Phase::Active
        };'
mutate "a record of a newer version is skipped" core/machine:: $core/features.rs 'if self <= supported {' 'if self <= supported || true {'
mutate "a record of a newer version is written before all brokers know it" scenarios/a_newer_version $core/machine/metadata/command.rs 'self.kind.is_some() && self.required_level() <= level' 'self.kind.is_some()'
mutate "a transfer leaves its partition quiescent" scenarios/can_be_transferred $core/node/maintenance.rs 'self.wake(id); // only an awake' '// only an awake'
mutate "heartbeats wait for the disk" scenarios/announces_quiescence $core/replica/mod.rs 'message.term <= self.term_synced,' 'false,'
mutate "replicas that are far behind share what the disks leave" core/catch_up:: $core/node/catch_up.rs 'f.group == first.group || !self.lags(f.group),' 'f.group == first.group || true,'
mutate "the first replicas of a group are forgotten at its reassignment" scenarios/reassigned_before $core/machine/metadata/topics.rs 'assignment.founders.clone_from(&assignment.replicas);' ''
mutate "producer ids missing from a checkpoint of the metadata" scenarios/the_log_of_the_metadata $core/machine/metadata/encoding.rs 'next_producer_id: stored.next_producer_id,' 'next_producer_id: 1,'
mutate "outdated metadata deletes the position of a new subscription" scenarios/with_outdated_metadata $core/node/maintenance.rs '.filter(is_known)' ''
mutate "a former retention is applied while the metadata is rebuilt" scenarios/a_former_retention $core/node/replicas.rs 'held.0 > self.meta.last_id' 'held.0 == 0'
mutate "an election starts while a checkpoint is written" scenarios/starts_no_election $core/replica/election.rs 'index <= self.raft.raft.raft_log.applied' 'index > 0'
mutate "a broker that returns applies former settings" scenarios/applies_no_settings $core/node/replicas.rs '|| self.meta.version < self.guard.version_at_start' ''
mutate "a checkpoint forgets the message ids" core/machine::partition:: $core/machine/partition/mod.rs 'self.producers.message_ids.to_records()' 'Vec::new()'
mutate "a message id is written before its feature level" scenarios/a_newer_version $core/node/requests.rs 'stamp.is_message_id()' 'false'
mutate "outdated metadata removes a new member" scenarios/with_outdated_metadata $core/node/maintenance.rs '|id: &u64| *id <= self.meta.last_id' '|_| true'
mutate "a restarted broker decides by its former policies" scenarios/decides_nothing $core/node/replicas.rs 'self.has_caught_up && !self.is_outdated' 'self.takes_part() && !self.is_outdated'
mutate "a delayed change restores a former policy" core/metadata:: $core/machine/metadata/access.rs 'generation < stored' 'false'
mutate "a re-created partition begins with the first term" scenarios/a_first_term $core/node/replicas.rs '|assignment| assignment.first_term' '|_| 0'
mutate "records that a subscription needs are deleted on request" scenarios/deleted_records $core/node/maintenance.rs '.filter(|from| *from < offset)' '.filter(|_| false)'
mutate "replicas remember the producers that their leader forgets" core/machine::partition:: $core/machine/partition/mod.rs 'self.producers.forget_before(control.forget_producers_before);' ''
mutate "a producer is forgotten before it has been idle for long" scenarios/idle_producers $core/replica/partition.rs 'idle_offset: marks.next_offset' 'idle_offset: end'
mutate "a record has the leader's time instead of its append time" scenarios/append_times $core/replica/partition.rs 'with_append_time(&data, append_time_ms)' 'with_append_time(&data, now_ms)'
mutate "a settled replica remains a joining one" core/metadata:: $core/machine/metadata/topics.rs 'assignment.joining_from = 0;' ''
mutate "a producer that resumes is not checked for repetitions" scenarios/a_producer_resumes $core/replica/partition.rs '|| partition.producers.contains(stamp.id)' ''
mutate "a consumer group is answered before its records are committed" seeds/a_consumer_group $core/replica/coordinator.rs 'self.answer_after(self.last_index(), group_replies(of_groups));' 'self.answer_after(0, group_replies(of_groups));'
mutate "a replaced coordinator reports the offsets of a consumer group" seeds/a_consumer_group $core/replica/coordinator.rs 'matches!(request, GroupRequest::Read)' 'false'
mutate "an old generation of a consumer group commits" core/coordinator:: $core/machine/coordinator/classic.rs 'caller.generation != self.head.generation' 'caller.generation > self.head.generation'
mutate "consumer protocol: a replaced coordinator assigns partitions" seeds/the_consumer_protocol $core/replica/coordinator.rs 'out.answers.iter().any(assigns)' 'out.answers.iter().take(0).any(assigns)'
mutate "consumer protocol: a partition is assigned before it is revoked" core/coordinator:: $core/machine/coordinator/consumer.rs 'free.remove(&held.partition);' 'if !held.is_revoked { free.remove(&held.partition); }'
mutate "consumer protocol: a heartbeat without a report revokes" core/coordinator:: $core/machine/coordinator/consumer.rs 'owned.is_none_or(' 'owned.is_some_and('
mutate "consumer protocol: an earlier epoch commits in any partition" core/coordinator:: $core/machine/coordinator/consumer.rs 'holding.is_some_and(' 'holding.is_none_or('
mutate "consumer protocol: replicas keep a member that has left" core/coordinator:: $core/machine/coordinator/records.rs '!removed.contains(&member.id)' '!removed.contains(&member.client_host)'
mutate "a checkpoint forgets the consumer groups" core/coordinator:: $core/machine/coordinator/mod.rs 'self.groups.values().map(' 'self.groups.values().take(0).map('
mutate "compaction: a rewritten batch has fewer sequences" core/machine::partition:: $core/machine/partition/mod.rs 'BatchHeader::check_stored(data)' 'BatchHeader::validate(data)'
mutate "compaction: the last record of a key is removed" compaction/. $core/compaction/pass.rs 'last > offset' 'last >= offset'
mutate "compaction: tombstones do not wait for the other replicas" compaction/. $core/node/cleaner.rs 'reports.get(member).copied().unwrap_or(0)' 'reports.get(member).map_or(u64::MAX, |_| u64::MAX)'
mutate "compaction: tombstones do not wait for the limit" compaction/. $core/replica/compaction.rs 'tombstones_end: tombstones.offset' 'tombstones_end: records.offset'
mutate "compaction: a pass counts before it is synced" seeds/acknowledged_records $core/node/compaction.rs '!self.rounds.is_synced(self.cleaner.round)' '!self.rounds.is_synced(self.cleaner.round) && false'
mutate "compaction: a full table skips keys" compaction/. $core/compaction/pass.rs 'end = offset;' 'end = end.max(offset);'
mutate "compaction: entries return after retention" compaction/. $core/node/compaction.rs 'entry.index >= start' 'entry.index > 0'
dispatcher=broker/engine/src/subscribe/dispatcher
mutate "messages are delivered before more urgent ones are read" engine/subscribe::tests $dispatcher/choice.rs 'let waits = is_reading &&' 'let waits = false &&'
mutate "a selector that is UNKNOWN selects the message" engine/subscribe::tests lib/filter/src/selector.rs '== Some(true)' '!= Some(false)'
mutate "older brokers ignore a selector" core/metadata:: $core/machine/metadata/state/specs.rs '|| !selector.is_empty()' ''
mutate "a negative acknowledgement does not end the lease" engine/subscribe::tests $dispatcher.rs 'self.delivery.give_back(nacks, now_ms);' 'drop(nacks);'
mutate "messages that never left the broker count as failed deliveries" engine/subscribe::tests $dispatcher/consumers.rs 'delivery.take_back(id, &to.withdraw());' 'to.withdraw();'
mutate "a rejection is forgotten at a failover" engine/subscribe::tests $dispatcher/acks.rs 'update.rejected.extend(delivery.take_rejected());' 'delivery.take_rejected();'
mutate "any lease of a message settles it" engine/subscribe::tests $dispatcher/settle.rs 'scope.lease_of(delivery, self.offset) == Some(self.lease)' 'scope.lease_of(delivery, self.offset).is_some()'
mutate "the second-oldest checkpoint is always dropped" scenarios/retention_cuts $core/replica/log.rs '(1..last).min_by_key(gap)?' '(1..last).min_by_key(|at| (*at, gap(at)))?'
mutate "a full backlog loses leased messages" core/delivery:: $core/delivery/removal.rs 'matches!(slot.state, State::Ready | State::Waiting { .. })' 'slot.state != State::Finished'
mutate "a message is delivered at its expiry" core/delivery:: $core/delivery/removal.rs '*at <= log_ms' '*at < log_ms'
mutate "a subscription expires although it was used" core/metadata:: $core/machine/metadata/expiry.rs '*at_ms < due_ms' '*at_ms < due_ms / 2'
mutate "a backlog quota ignores proposed batches" scenarios/a_backlog_quota $core/replica/backlog.rs 'end: lead.next_offset' 'end: self.machine().next_offset()'
mutate "failed deliveries are forgotten at a failover" engine/subscribe::tests $dispatcher/acks.rs 'update.failed.extend(delivery.take_failed());' 'delivery.take_failed();'
mutate "a stream still publishes after its grant has ended" engine/access::tests broker/engine/src/auth/access/mod.rs 'last.generation != generation || last.topic != topic' 'last.topic != topic'
mutate "a consumer stays attached after its grant has ended" engine/subscribe::tests $dispatcher.rs 'self.consumers.check_grants(&self.scope, &mut self.delivery, &meta, found)?;' ''
cursor=$core/machine/partition/cursor.rs
mutate "reach: losses are not written to the log" engine/subscribe::tests $dispatcher/acks.rs 'update.losses = Some(self.losses);' ''
mutate "reach: a checkpoint forgets the losses" core/machine::partition:: $cursor 'losses: self.losses,' 'losses: None,'
mutate "reach: a seek forgets the losses" core/machine::partition:: $cursor 'Cursor { seeks, losses, plan: None, ..moved }' 'Cursor { seeks, losses: losses.and(None), plan: None, ..moved }'
mutate "reach: older brokers ignore losses" core/an_older_broker $core/entry.rs 'overflowed: _ }| LEVEL_REACH' 'overflowed: _ }| LEVEL_BASE'
mutate "reach: older brokers ignore rejections" core/an_older_broker $core/entry.rs 'reason: _ }| LEVEL_REACH' 'reason: _ }| LEVEL_BASE'
mutate "reach: older brokers ignore the limits of a subscription" core/metadata:: $core/machine/metadata/state/specs.rs 'if has_limits ||' 'if has_limits && false ||'
mutate "a dead letter is moved before its cause is in the log" engine/subscribe::tests::simulation $dispatcher/dead_letters.rs 'if let Some(written) = causes' 'if let Some(written) = causes.filter(|_| false)'
mutate "reach: a rejection is accepted before its feature level" engine/subscribe::tests $dispatcher/settle.rs 'if level < LEVEL_REACH {' 'if level < LEVEL_REACH && false {'
mutate "reach: a header expires a message before its feature level" engine/subscribe::tests $dispatcher/scope.rs '>= LEVEL_REACH)' '>= LEVEL_REACH || true)'
mutate "adoption: the offsets of an adopted group expire" scenarios/an_adopted_group $core/node/coordinators.rs '.any(|s| s.as_deref() == Some(group))' '.any(|s| s.as_deref() == Some(group) && false)'
mutate "adoption: retention ignores a group that holds it" scenarios/an_adopted_group $core/node/maintenance.rs '|group| !group.holds_retention' '|_| true'
mutate "adoption: every adopted group holds retention" scenarios/an_adopted_group $core/node/maintenance.rs '|group| !group.holds_retention' '|_| false'
mutate "adoption: older brokers ignore the adopted group" core/metadata:: $core/machine/metadata/state/specs.rs 'return LEVEL_ADOPTION;' 'return LEVEL_ADOPTION.min(LEVEL_KAFKA);'
mutate "adoption: a cursor follows its group only forward" engine/adoption:: broker/engine/src/subscribe/adoption.rs 'offset != position' 'offset > position'
mutate "pause: older brokers ignore it" core/metadata:: $core/machine/metadata/state/specs.rs 'return LEVEL_PAUSE;' 'return LEVEL_PAUSE.min(LEVEL_ADOPTION);'
mutate "pause: messages are delivered" core/delivery:: $core/delivery/leases.rs 'if self.policy.paused {' 'if self.policy.paused && false {'
mutate "pause: the subscription expires" core/metadata:: $core/machine/metadata/expiry.rs ' && !self.spec.paused' ''
mutate "pause: its time counts for the expiry" core/metadata:: $core/machine/metadata/subscriptions.rs ' && !old.spec.paused' ''
mutate "change: a concurrent change of a subscription is lost" core/metadata:: $core/machine/metadata/apply.rs 'found.spec == *spec' 'found.spec == *spec || true'
latest=broker/engine/src/read/latest.rs
mutate "lookup: a key is lost while it is compacted" engine/latest::tests $latest '|| weir_records::is_compacted(&batch.data)' ''
mutate "lookup: a superseded record counts as a deleted key" engine/latest::tests $latest 'removed = found;' 'removed = found; if removed.is_some() { return Ok(None); }'
mutate "lookup: records before the start of the log are found" engine/latest::tests $latest 'batch.base_offset.max(log.tail.start_offset())' 'batch.base_offset'
gateway=broker/gateway/src
mutate "reach: combined calls get the same offset" gateway/gateway:: $gateway/combine.rs 'base + index' 'base + index.min(0)'
mutate "reach: combined calls share a refusal" gateway/gateway:: $gateway/combine.rs 'BacklogFull | InvalidRecords | TooLarge, .. }) =>' 'BacklogFull | InvalidRecords | TooLarge, .. }) if false =>'
mutate "reach: a cancelled call is published later" gateway/gateway:: $gateway/combine.rs '!to.is_closed()' '!to.is_closed() || true'
mutate "reach: a record without a key fails other calls" gateway/gateway:: $gateway/publish.rs 'to.check_keys(topic, records)?;' ''
mutate "reach: a late route replaces a newer one" client/follow:: clients/rust/src/follow/links.rs 'if !is_late {' 'if !is_late || true {'

txn=$core/machine/coordinator/transactions
mutate "transaction: steps are sent before their decision is committed" seeds/a_transaction $core/replica/coordinator.rs 'transactions.due_messages(committed)' 'transactions.due_messages(committed | u64::MAX)'
mutate "transaction: a decision is answered before it is committed" seeds/a_transaction $core/replica/coordinator.rs 'self.answer_after(self.last_index(), transaction_replies(answers));' 'self.answer_after(0, transaction_replies(answers));'
mutate "transaction: a decision overwrites an earlier one" core/transactions:: $txn/leader/halves.rs 'Some(commits) if head.is_undecided() =>' 'Some(commits) if true =>'
mutate "transaction: a new producer starts before its predecessor is aborted" core/transactions:: $txn/leader.rs 'TransactionCall::Init(_) | TransactionCall::Enlist(_) |' 'TransactionCall::Enlist(_) |'
mutate "transaction: the epoch is not raised between transactions" core/transactions:: $txn/leader/kafka.rs 'if bumps { producer.bumped(spare_id) }' 'if false { producer.bumped(spare_id) }'
mutate "transaction: a reservation ignores the others" core/reserved:: $core/delivery/reserved.rs 'if self.reserved.contains(&offset) {' 'if self.reserved.contains(&offset) { continue; } if false {'
mutate "transaction: a checkpoint restores no open transaction" seeds/a_transaction $core/machine/partition/transactions.rs 'open: enlisted.values().filter_map' 'open: enlisted.values().take(0).filter_map'
mutate "transaction: partitions never ask about reservations" seeds/a_transaction $core/node/maintenance.rs 'self.doubt_reservations();' ''
mutate "transaction: a checkpoint lacks the unconfirmed steps" core/transactions:: $txn/table.rs 'self.channels.values().flatten().cloned().collect()' 'Vec::new()'
mutate "transaction: a check counts when it is handed out" core/transactions:: $txn/leader/halves.rs 'let until_ms = self.now.mono_ms + ASKED_MS;' 'for one in &questions { let _ = self.decide_half(&one.name, None); } let until_ms = self.now.mono_ms + ASKED_MS;'
mutate "transaction: a partition forgets which steps it has taken" scenarios/transactions:: $core/machine/partition/transactions.rs 'taken: self.taken.clone(),' 'taken: Taken::default(),'
mutate "transaction: a deadline follows a clock that went back" core/transactions:: $txn/leader.rs 'self.limit_waits();' ''
mutate "transaction: a receipt is sent before its steps are committed" seeds/a_transaction $core/replica/participant.rs 'self.waiters.add(self.last_index(), Waiter::Receipt' 'self.waiters.add(0, Waiter::Receipt'
mutate "transaction: a new leader commits the attempt of an earlier one" core/transactions:: $txn/leader/native.rs '} else if known.is_none() {' '} else if false {'
mutate "transaction: an older offset replaces a newer one" core/coordinator:: $core/machine/coordinator/pending.rs 'offset.committed_ms + 1' 'offset.committed_ms'
mutate "transaction: its author is stored below level 11" scenarios/transactions:: $core/node/transactions.rs 'call.remove_author();' 'let _ = &mut call;'
mutate "transaction: a lost grant aborts the next transaction" core/transactions:: $txn/leader/kafka.rs 'self.table.head(name) == Some(&open)' 'true'
mutate "transaction: a half message forgets its author" core/transactions:: $txn/leader/halves.rs 'author: half.author,' 'author: None,'
mutate "transaction: an early end confirms the batch before it" scenarios/transactions:: $core/replica/participant.rs 'Step { number, overtaking_number, ..step }' 'Step { number: number.max(step.number), ..step }'
mutate "transaction: aborted batches are forgotten before all replicas have emptied them" compaction/transactions:: $core/node/cleaner.rs 'reached.min()' 'reached.max()'
mutate "transaction: its entries are not synced with quorumMemory" scenarios/transactions:: $core/replica/mod.rs 'entries.iter().any(is_of_transaction)' 'entries.iter().take(0).any(is_of_transaction)'
mutate "transaction: an aborted record supersedes a committed one" scenarios/transactions:: $core/compaction/pass.rs 'if self.is_aborted(entry, &context) {' 'if false {'
origins=$core/machine/partition/origins.rs
mutate "origin: a result is forgotten after 20,000 others" core/origins:: $origins 'refused.ack(OffsetRange::one(origin.offset));' 'refused.ack(OffsetRange::one(0));'
mutate "origin: a checkpoint lacks the origins" core/origins:: $core/machine/partition/mod.rs 'Origins::from_records(&encoded.origins)' 'Origins::from_records(&[])'
mutate "origin: a report has the position after a seek" scenarios/origins:: $core/node/transactions.rs 'cursor.seeks() == source.seeks' 'cursor.seeks() > 0'
mutate "origin: a second result is dropped before the first is committed" scenarios/origins:: $core/replica/partition.rs 'by.id >= OWN_PRODUCERS' 'by.origin().is_some()'
mutate "origin: no report is sent" engine/dead_letter::tests broker/engine/src/publish/forward.rs 'if reports {' 'if reports && false {'

metadata=$core/machine/metadata
mutate "queue: a repeated deletion takes the next queue" core/tests::queues:: $metadata/queues.rs 'queue.id == change.id' 'queue.id >= change.id'
mutate "queue: a client deletes what another subscription reads" core/tests::queues:: $metadata/queues.rs 's.id != queue.id' 's.id < queue.id'
mutate "queue: bindings outlive their queue" core/tests::queues:: $metadata/topics.rs 'self.routes.unbind_topic(name);' ''
mutate "queue: a checkpoint lacks the routes" scenarios/queues_and_bindings $metadata/encoding.rs 'stored.routes.unwrap_or_default().into()' 'Routes::default()'
mutate "queue: an exchange in use deletes itself" core/tests::routes:: $metadata/state/routes.rs '&& self.bindings_from(source, "").next().is_none()' ''
mutate "queue: a pattern that ends with # misses its own words" core/tests::routes:: $metadata/routing.rs '.map(Some).chain([None])' '.map(Some)'
mutate "queue: a purge takes leased messages" core/delivery:: $core/delivery/queue.rs 'matches!(slot.state, State::Leased { .. })' 'slot.leases > 1'
mutate "queue: a passive consumer receives messages" core/delivery::tests::queue:: $core/delivery/queue.rs 'self.consumers.insert(id, name); self.consumers.cancel(id);' 'self.consumers.insert(id, name);'
mutate "queue: a get takes all messages of its credit" core/delivery::tests::queue:: $core/delivery/consumers.rs 'consumer.credit = 1;' 'consumer.credit += 1;'
mutate "queue: nothing expires without a consumer" core/delivery::tests::queue:: $core/delivery/demand.rs '.max(head)' '.max(head.min(0))'
mutate "queue: held messages are not read for their reclaim" core/delivery::tests::queue:: $core/delivery/demand.rs '.max(reclaimed)' '.max(reclaimed.min(0))'
mutate "queue: a reclaim takes the lease of another consumer" core/delivery::tests::queue:: $core/delivery/queue.rs '.filter(|slot| slot.state == State::Ready)' ''
mutate "queue: a dispatcher sleeps through a backoff" core/delivery::tests::queue:: $core/delivery/queue.rs '!self.has_waiting() &&' ''
mutate "floating credit: nothing is read without a window" core/tests::floating:: $core/delivery/demand.rs 'self.probes + self.consumers.floating()' 'self.probes'
mutate "floating credit: a drain does not wait for it" core/tests::floating:: $core/delivery/queue.rs '|| self.awaits_credit(id, end)' ''
mutate "forwarding: unread responses have no limit" gateway/unread_streams_beyond broker/peer/src/unread.rs 'numbered.len().saturating_sub(behind_max)' 'numbered.len().saturating_sub(behind_max << 8)'
mutate "floating credit: its consumer loses its turn" core/tests::floating:: $core/delivery/leases.rs '|| self.keeps_turn(id, one, now_ms)' ''
mutate "floating credit: each partition has a window" gateway/a_busy_consumer_leaves broker/gateway/src/receive/shares.rs 'self.may_float &&' 'self.may_float && false &&'
mutate "floating credit: an idle partition keeps it" gateway/a_busy_consumer_leaves broker/gateway/src/receive/shares/floating.rs 'self.open.values_mut().filter(|share| is_chosen(share))' 'self.open.values_mut().filter(|share| is_chosen(share) && false)'
mutate "queue: an unsettled message returns without doubt" core/delivery::tests::queue:: $core/delivery/window.rs 'slot.is_in_doubt = true;' 'slot.is_in_doubt = false;'
mutate "queue: a burst overflows before it is delivered" engine/subscribe::tests::queues $dispatcher/limits.rs 'if !self.serves_first {' 'if true {'
mutate "transaction: a reservation overtakes its key" core/delivery:: $core/delivery/lanes.rs '*first < offset' '*first > offset'
mutate "suspects are delivered together" core/delivery:: $core/delivery/suspects.rs 'consumer.gate == Gate::Removed' 'consumer.gate != Gate::Removed'
mutate "an overflow is forgotten at a failover" core/delivery:: $cursor 'cursor.set_removal(removed.offset, removed.removal());' 'let _ = removed;'
mutate "queue: a crash forgets the deliveries" core/replica::deliveries $core/replica/deliveries.rs 'set.term = mark.term;' 'set.term = 0;'
mutate "succession: a rival goes unnoticed" engine/subscribe::tests::queues broker/engine/src/subscribe/dispatcher/succession.rs 'self.has_rival |= !is_passive &&' 'self.has_rival |= false &&'
mutate "queue: a checkpoint forgets the active consumer" core/machine::partition:: $cursor 'cursor.active_consumer = r.active_consumer;' ''
mutate "a lifetime runs behind an open transaction" core/machine::partition:: $core/machine/partition/mod.rs 'if control.dates_visibility {' 'if false {'
mutate "queue: its position waits for a tick" scenarios/a_queue_has_its_position $core/node/mod.rs 'self.start_queue(id);' ''
mutate "queue: a few acknowledged messages are never freed" scenarios/a_queue_has_its_position $core/node/maintenance.rs 'topic.spec.until_acknowledged && group.has_new_records() =>' 'false =>'
mutate "queue: an idle one writes checkpoints" scenarios/a_queue_has_its_position $core/node/maintenance.rs '&& group.has_new_records() =>' '=>'
mutate "selector: a consumer receives what it does not select" core/tests::selective:: $core/delivery/selective.rs '.filter(|_| is_wanted)' '.filter(|_| is_wanted || true)'
mutate "selector: a leased message is ready for another consumer" core/tests::selective:: $core/delivery/selective.rs '(slot.state == State::Ready).then_some(slot.rank)' 'Some(slot.rank)'
mutate "selector: a returned message is not selected again" core/tests::selective:: $core/delivery/pool.rs 'choice.wanted.contains(offset)' 'choice.wanted.contains(offset) && false'
mutate "selector: nothing is read behind unselected messages" core/tests::selective:: $core/delivery/demand.rs '.max(selected)' '.max(selected.min(0))'
mutate "selector: a drain ends before all is judged" core/tests::selective:: $core/delivery/queue.rs '|| self.unjudged(id).is_some()' ''
mutate "deletion: a range covers an earlier group that exists" core/tests::deletions:: $metadata/topics.rs 'is_free(**end..group)' 'is_free(**end..**end)'
mutate "deletion: a range covers a later group that exists" core/tests::deletions:: $metadata/topics.rs 'is_free(group..**at)' 'is_free(**at..**at)'
mutate "deletion: ranges are written before their feature level" core/tests::deletions:: $metadata/topics.rs 'self.feature_level() < LEVEL_QUEUES' 'false'
mutate "deletion: a checkpoint lacks the ranges" core/tests::deletions:: $metadata/encoding.rs 'entries(&self.deleted_ranges)' 'BTreeMap::new()'
mutate "deletion: a replica in a range remains" scenarios/only_a_range $core/node/replicas.rs 'changed.extend(self.groups.range(ids.clone()).map(|(id, _)| id));' ''

sizes=$core/node/memory_topics.rs
mutate "a deposed leader delivers until its next tick" engine/a_deposed_leader $dispatcher.rs 'if at.serving() != Some(scope.term) {' 'if false {'
mutate "closing: the vote on an earlier attempt counts" core/tests::closing:: $metadata/closing.rs 'open.attempt == vote.attempt' 'open.attempt >= vote.attempt'
mutate "queues: waiting dead letters keep others out" engine/queues::tests::dead_letters $core/node/requests.rs 'dead_letters().is_none_or(exceeds)' 'dead_letters().is_none_or(|_| true)'
mutate "queues: any number of waiting dead letters is free" engine/queues::tests::dead_letters $core/replica/backlog.rs 'dead_letters.min(quota.messages)' 'dead_letters'
mutate "closing: the first agreement deletes" core/tests::closing:: $metadata/closing.rs 'if !closing.pending.is_empty() {' 'if false {'
mutate "closing: a queue is not sealed" engine/queues::tests::deletion broker/engine/src/subscribe/votes.rs 'if found.queue.is_none() {' 'if true {'
mutate "closing: a consumer attaches during the vote" engine/queues::tests::deletion $dispatcher/inspection.rs 'found.open_closing().is_some()' 'found.id == 0'
mutate "closing: dead letters are deleted with their queue" engine/queues::tests::deletion $dispatcher/inspection.rs 'may_owe && scope.has_dead_letters()' 'may_owe && false'
mutate "closing: a temporary queue ends with its refused dead letters" engine/queues::tests::deletion broker/engine/src/subscribe/dead_letter.rs '|| to.is_optional {' '|| true {'
mutate "closing: the only target of a temporary queue misses its dead letters" engine/queues::tests::deletion broker/engine/src/subscribe/dead_letter.rs 'missed.len() == targets.len()' 'missed.len() > targets.len()'
mutate "closing: a retry ignores that its dead letter was scheduled" engine/queues::tests::deletion broker/engine/src/subscribe/dead_letter.rs 'if !is_tried {' 'if true {'
mutate "closing: a deletion gives up refused dead letters" engine/queues::tests::deletion broker/engine/src/queues/delete.rs 'if queue.owner().is_none() {' 'if false {'
mutate "closing: a temporary queue is deleted while its target has no leader" engine/queues::tests::deletion broker/engine/src/queues/delete.rs 'for its dead letters"); return Ok(());' 'for its dead letters");'
mutate "closing: a lookup gives up an ending queue" engine/queues::tests::deletion:: broker/engine/src/queues/declare.rs 'if queue.is_ending {' 'if false {'
mutate "closing: an exchange routes to an ending queue" core/tests::closing:: $metadata/routing.rs '!is_ending(&binding.destination)' '!is_ending("")'
mutate "closing: a busy queue is never sealed" engine/queues::tests::deletion broker/engine/src/subscribe/votes.rs 'is_late && is_requested &&' 'false && is_requested &&'
mutate "closing: delayed messages do not count" engine/queues::tests::deletion $metadata/closing.rs '[groups, schedule].concat()' '[groups, &schedule[..0]].concat()'
mutate "closing: a new log of delayed messages is ignored" engine/queues::tests::deletion $metadata/closing.rs 'log.id > vote.attempt' 'log.id == vote.attempt'
mutate "bindings: the reserve is used before its feature level" core/tests::routes:: $metadata/exchanges.rs 'self.feature_level() >= LEVEL_SAFEGUARDS' 'true'
mutate "bindings: a checkpoint forgets the readers" core/tests::routes:: $metadata/state/routes.rs 'routes.bind(binding, BoundBy::Reader)' 'routes.bind(binding, BoundBy::Client)'
mutate "bindings: a reader makes a topic optional for others" core/tests::routes:: $metadata/routing.rs 'common.is_optional &= way.is_optional' 'common.is_optional |= way.is_optional'
mutate "memory: a restart keeps the id of a topic" core/tests::memory:: $metadata/brokers.rs 'if has_restarted {' 'if false {'
mutate "memory: a repeated record of a start replaces a topic" core/tests::memory:: $metadata/brokers.rs '.start() > Incarnation(' '.start() >= Incarnation('
mutate "memory: subscriptions stay with the lost topic" core/tests::memory:: $metadata/memory.rs 'topic_id = topic.id;' 'topic_id = old.id;'
mutate "memory: a temporary queue outlives the broker of its owner" core/tests::memory:: $metadata/memory.rs 'owner.broker == broker.0' 'owner.broker == 0'
mutate "memory: a draining broker takes over" core/tests::memory:: $metadata/memory.rs '!change.successors.iter().all(is_active)' '!change.successors.iter().all(is_active) && false'
mutate "memory: a drain begins with the memory topics" core/tests::memory:: $metadata/plan.rs 'is_silent(id) || !stores(id)' 'true'
mutate "memory: a silent broker keeps its topics" scenarios/memory:: $core/node/maintenance.rs 'silence(broker) >= self.limits.memory_lost_ticks' 'silence(broker) == u64::MAX'
mutate "memory: a short silence loses a topic" scenarios/memory:: $core/node/maintenance.rs '>= self.limits.memory_lost_ticks' '>= 5'
mutate "memory: the offsets of an earlier process begin again" scenarios/memory:: $core/node/replicas.rs 'assignment.is_volatile && !self.volatile.may_create' 'false'
mutate "memory: a deletion is written to the disk" scenarios/memory:: $core/node/replicas.rs '!self.volatile.remove(id, &mut self.ops)' '!self.volatile.remove(id, &mut self.ops) || true'
mutate "memory: a deleted queue keeps its entries" scenarios/memory:: $core/node/volatile.rs 'self.store.forget(id);' ''
mutate "memory: a stalled disk stops a topic" scenarios/memory:: $core/node/mod.rs 'self.dirty.take(&id)' 'Some(id).filter(|_| false)'
mutate "memory: a full disk refuses acknowledgements" scenarios/memory:: $core/node/requests.rs '&& !self.volatile.groups.contains(&id)' ''
mutate "memory: one topic may have all of it" scenarios/memory:: $sizes 'declared.min(self.limits.memory_topics_bytes_max / 2)' 'declared'
mutate "memory: a broker exceeds its limit" scenarios/memory:: $sizes '.then_some(Refusal::Overloaded)' '.then_some(Refusal::Overloaded).filter(|_| false)'
mutate "memory: a topic that refuses publishes drops records" scenarios/memory:: $sizes 'let forced = if refuses {' 'let forced = if false {'
mutate "memory: acknowledged records keep a topic full" scenarios/memory:: $sizes '.filter(|_| is_scarce)' '.filter(|_| false)'
mutate "memory: a temporary queue drops records" scenarios/memory:: $sizes '} else if topic.is_temporary {' '} else if false {'
mutate "memory: the smallest topic yields" scenarios/memory:: $sizes 'sizes.into_iter().max()' 'sizes.into_iter().min()'
mutate "memory: a single large message never yields" scenarios/memory:: $sizes 'self.free_memory(id, 0);' ''

queues=broker/listeners/queues/src
mutate "confirm: a refused message is confirmed" gateway/a_burst_to_a_full_queue $queues/publisher.rs 'outcome = Err(error);' 'outcome = Ok(());'
mutate "confirm: a message that only optional topics refuse is confirmed" gateway/what_a_reader_has_bound $queues/publisher.rs 'outcome = outcome.and(Err(error));' ''
mutate "confirm: a connection that has lost a message closes in good order" gateway/has_lost_a_message $queues/conversation.rs '(End::Asked | End::Lost | End::Silent, Err(why))' '(End::Lost | End::Silent, Err(why))'
mutate "settlement: a cumulative one takes later deliveries" queues/unsettled:: $queues/unsettled.rs 'self.take_range(..tag)' 'self.take_range(..)'
mutate "commit: it lacks its acknowledgements" gateway/gets_rejections_and_transactions $queues/transaction.rs 'acks.push(ack);' 'drop(ack);'

mutate "accepted loss: an older copy stands for election" scenarios/older_snapshots broker/core/src/node/replicas.rs 'self.meta.kept_term(id)' 'self.meta.kept_term(METADATA_GROUP)'
mutate "accepted loss: the longest copy wins" core/one_plan_keeps broker/core/src/data_loss/inventory.rs '(self.last_term, self.last_index)' '(self.last_index, self.last_term)'
mutate "accepted loss: the metadata forgets it" core/counters_rise broker/core/src/machine/metadata/encoding.rs 'losses: self.losses.clone()' 'losses: Vec::new()'
mutate "accepted loss: lost origins are remembered" core/only_if_its_origin broker/core/src/machine/partition/origins.rs 'refused.unack_from(*start)' 'refused.unack_from(*start + 1)'
mutate "accepted loss: a copy with aborted records keeps its vote" core/a_rolled_back_copy broker/core/src/machine/partition/mod.rs 'self.emptied_offset.max(' 'self.emptied_offset.min('
mutate "accepted loss: groups skip new records" core/limited_to_the_kept broker/core/src/machine/coordinator/loss.rs 'offset.offset > end' 'offset.offset == end'
mutate "accepted loss: a part of a transaction is committed" core/producers_are_fenced broker/core/src/machine/loss.rs '!self.ends.contains_key(&participant.0) &&' ''
mutate "accepted loss: a damaged last copy is replaced" core/a_damaged_copy_is_not broker/core/src/data_loss/plan.rs '(copy.is_damaged && !self' '(copy.is_damaged && self'

store=broker/store/src
mutate "store: a payload file is deleted before its rows are synced" store/files_are_deleted $store/rocks/collect.rs 'store.sync()?;' ''
mutate "store: a payload file is deleted before its references are counted" store/more_references $store/rocks/collect.rs 'self.count(store)? || self.delete_unused(store)?' 'self.delete_unused(store)? || self.count(store)?'
mutate "compaction: a full follower waits for limits that it cannot receive" compaction/a_full_follower $core/replica/compaction.rs '.max(proved)' '.max(proved.min(0))'
choice=$core/repair/choice.rs
mutate "repair: a copy of another term is accepted" core/repair:: $choice 'term == copy.term' 'term <= copy.term'
mutate "repair: an uncommitted copy is accepted" core/repair:: $choice 'self.is_committed && copy.is_committed' 'self.is_committed'
mutate "repair: a copy brings back superseded records" core/repair:: $choice 'is_stale || is_behind' 'is_stale || is_behind && false'
mutate "repair: a former member brings back a deleted key" core/repair:: $choice 'is_stale || is_behind' 'is_stale && false || is_behind'
mutate "repair: a copy brings back aborted records" core/repair:: $choice 'if is_in_transaction && self' 'if !is_in_transaction && self'
mutate "repair: a voter that the majority needs is replaced" core/succession:: $core/replica/succession.rs '2 * others <= voters.len()' 'others == 0'
mutate "repair: two voters are replaced at once" core/succession:: $core/replica/succession.rs '&& !self.is_superseded(id)' ''
mutate "repair: a replica is replaced before the leader has read its log" scenarios/after_it_has_lent $core/node/maintenance.rs 'shrinks || succession(group, assignment).is_pending()' 'shrinks'
mutate "repair: replicas are removed before the leader has read its log" scenarios/fewer_replicas_keep $core/node/maintenance.rs 'shrinks || succession' 'shrinks && false || succession'
mutate "repair: a replica that cannot start lends nothing" scenarios/all_damaged $core/node/repair.rs 'self.takes_part() && log.indexes' 'self.groups.contains_key(&RaftGroupId(request.group)) && log.indexes'
mutate "repair: the neighbours do not give a damaged row its term" scenarios/without_their_last $core/repair/reads.rs '*before == after' '*before > after'
mutate "repair: a pass continues with a copy that it has not cleaned" compaction/repaired $core/node/repair.rs 'self.cleaner.interrupt(id);' ''
mutate "repair: empty replicas stand in for a damaged store" core/node::controller $core/node/controller.rs 'group.joining_from > 0 &&' 'false &&'
mutate "repair: a damaged store keeps leading" scenarios/a_broker_with_a_damaged_table $core/node/repair.rs 'self.set_store_damage(self.broker, true);' ''
mutate "repair: blocked moves hold up the others" core/metadata:: $moves '!blocked.contains(id)' '!blocked.contains(id) || true'
mutate "disks: a hung write without a sync is not noticed" scenarios/whose_disk_hangs $core/node/sync_times.rs 'waits.max(self.round_waiting_ms)' 'waits'
mutate "disks: a hung leader with idle followers keeps leading" core/sync_times $core/node/sync_times.rs 'mine >= HUNG_MS' 'mine / 1_000 >= HUNG_MS'
mutate "disks: quiescent groups stay on a hung disk" scenarios/leave_a_hung_disk $core/node/messages.rs 'pulse.slow &&' 'false &&'
mutate "disks: a full leader passes over slow followers" scenarios/a_full_leader_gives $core/node/maintenance.rs 'lacks_space && resign(' 'false && resign('
mutate "repair: an entry is copied again before its write" scenarios/not_repaired_again $core/node/repair.rs 'repair.index == index' 'repair.index > index'
mutate "a move never returns to its source" core/metadata:: $moves 'group.replicas.len() >= 3 &&' 'false &&'
mutate "repair: one request for a successor displaces another" scenarios/every_replica_of_a $core/node/controller.rs 'self.damaged.insert(' 'self.damaged.retain(|other| other.0 != group); self.damaged.insert('
mutate "store: a start overlooks a short file" store/a_start_names $store/rocks/collect.rs 'place.position + place.record_bytes() >' 'place.position >'
mutate "store: a sweep releases a record that the log uses" store/the_same_rounds $store/rocks/collect.rs 'Ok(Some(_)) | Err(StoreError::Damaged { .. }) => {}' 'Ok(Some(_)) | Err(StoreError::Damaged { .. }) => stale.push(*reference),'
mutate "store: rounds go to a payload file that is deleted" store/rounds_after_the_deletion $store/rocks/collect.rs 'files.iter().for_each(|file| appender.seal(*file));' 'appender.seal(0);'
mutate "store: only the write-ahead log knows that a deleted file is unused" store/an_accepted_loss $store/rocks/collect.rs 'self.flush(store)?; // of the removals and the new places' ''
mutate "store: lost references are not repaired" store/an_accepted_loss $store/rocks.rs 'self.repair_references()?;' ''
mutate "store: a damaged store deletes payload files" store/are_kept_while $store/rocks/collect.rs 'store.damage().is_some() ||' ''
mutate "store: the number of a missing payload file is used again" store/can_be_put_back $store/rocks.rs 'self.payloads.skip_to(next.unwrap_or(0))' 'self.payloads.skip_to(next.map_or(0, |_| 0))'
mutate "store: the checksum of a payload is ignored" store/damage_affects $store/payloads/read.rs 'checksum(&data) != place.checksum' 'checksum(&data) != place.checksum && false'
mutate "store: payload files are written before their feature level" store/only_the_large $store/rocks/rows.rs '&& uses_files &&' '&& (uses_files || true) &&'
mutate "store: blobs are moved whatever space is free" store/blobs_are_moved_in_steps $store/rocks/rewrite.rs 'if part > self.live_bytes_max { u64::MAX } else { part }' 'part.max(u64::MAX - self.live_bytes_max)'
mutate "store: a compaction meets a damaged blob" store/a_damaged_blob $store/rocks/rewrite.rs 'if file.has_flaws()' 'if files.is_empty() && file.has_flaws()'
mutate "store: the rows of a deleted replica wait for more garbage" store/a_deleted_replica_frees $store/rocks/garbage.rs 'now.deleted_replicas > last.deleted_replicas' 'now.deleted_replicas < last.deleted_replicas'

cut=cli/backup/src/cut.rs
mutate "backup: the last step before the cut is left out" backup/cut:: $cut 'step.number > last' 'step.number >= last'
mutate "backup: a batch belongs to the end before it" backup/cut:: $cut '(producer, offset + 1)' '(producer, offset)'
mutate "restore: a transaction counts from its append times" backup/cut:: $cut 'committed_ms.unwrap_or(batch.append_time_ms)' 'batch.append_time_ms'
mutate "restore: an increment does not complete a transaction" backup/cut:: $cut 'if is_last && batch.commit' 'if batch.commit'

# A test that also fails without a mutation has proved nothing.
for suite in "${!killers[@]}"; do
  run "$suite/${killers[$suite]#|}" || { echo "FAILS WITHOUT A MUTATION:"; cat "$log"; failed=1; }
done
exit $failed
