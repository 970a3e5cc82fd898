#!/usr/bin/env bash
# Breaks one guarantee after another in a temporary copy, and checks that a simulation or the tests
# of the core fail each time. Exits with 1 if a mutation survives or if the code that it
# changes is not found. With --check, only the latter is tested, which takes a second.
# ONLY=REGEX selects mutations by their labels.
set -euo pipefail
cd "$(git -C "$(dirname "$0")" rev-parse --show-toplevel)"
scratch=$(mktemp -d); trap 'rm -rf "$scratch"' EXIT
git ls-files -z --cached --others --exclude-standard | while IFS= read -rd "" f; do [ ! -e "$f" ] || printf "%s\0" "$f"; done | xargs -0 cp --parents -t "$scratch"
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}/mutants RUNS=${RUNS:-300} RUST_BACKTRACE=0
# each mutation compiles the core and its simulation again, so a short compilation matters most
export CARGO_PROFILE_DEV_OPT_LEVEL=1 CARGO_PROFILE_DEV_DEBUG=0 CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false CARGO_INCREMENTAL=1
core=broker/core/src
survived=0
# suites FILE: prints cargo's arguments for the tests of a file, one line for each run, the cheapest first
suites() {
  case $1 in
    broker/engine/*) echo "-p weir-engine --lib -- subscribe::tests access::tests latest::tests adoption::" ;;
    broker/gateway/*) echo "-p weir-broker --test broker -- gateway::" ;;
    clients/rust/*) echo "-p weir-client --lib -- follow::" ;;
    *) printf '%s\n' "-p weir-core --lib" "-p weir-sim --test single" "-p weir-sim --test seeds" "-p weir-sim" ;;
  esac
}
# verdict FILE: prints "green", "red" or "does not build", and leaves the last output in the log
verdict() {
  local -a tests
  while read -ra tests; do
    (cd "$scratch" && cargo test --locked --offline --no-run "${tests[@]}") > "$scratch/log" 2>&1 || { echo "does not build"; return; }
    (cd "$scratch" && timeout 900 cargo test --locked --offline "${tests[@]}") > "$scratch/log" 2>&1 < /dev/null || { echo red; return; }
  done < <(suites "$1")
  echo green
}
check=${1:-}
# tests that fail without a mutation would prove nothing
[ "$check" = --check ] || for crate in $core broker/engine/ broker/gateway/ clients/rust/; do
  [ "$(verdict $crate)" = green ] || { cat "$scratch/log"; exit 1; }
done

# mutate LABEL FILE OLD NEW: replaces the text OLD, which must occur exactly once in FILE, by NEW
mutate() {
  local what=$1 file=$scratch/$2
  [[ $what =~ ${ONLY:-.} ]] || return 0
  cp "$file" "$scratch/before"
  if ! OLD=$3 NEW=$4 python3 - "$file" <<'P'
import os, re, sys
text = open(sys.argv[1]).read()
old = os.environ["OLD"]
# ignores differences in spaces, line breaks and trailing commas, which the formatter may change
pattern = r"\s*".join(
    (",?\\s*" if token in ")]}" else "") + re.escape(token) for token in re.findall(r"\w+|[^\w\s]", old)
)
found = list(re.finditer(pattern, text))
if len(found) != 1:
    sys.exit(f"{sys.argv[1]}: found {len(found)} times: {old}")
start, end = found[0].span()
open(sys.argv[1], "w").write(text[:start] + os.environ["NEW"].strip() + text[end:])
P
  then survived=1; return; fi
  if [ "$check" = --check ]; then cp "$scratch/before" "$file"; return; fi
  case $(verdict "$2") in
    red) echo "red: $what ($(grep -oE '^test .*[.]{3} FAILED' "$scratch/log" | sed 's/^test //; s/ \.\.\. FAILED//' | head -3 | paste -sd, | sed 's/,/, /g'))" ;;
    green) echo "SURVIVED: $what"; survived=1 ;;
    *) echo "does not build: $what"; tail -20 "$scratch/log"; survived=1 ;;
  esac
  cp "$scratch/before" "$file"; touch "$file"
}

mutate "ack before sync" $core/replica/mod.rs 'sync |= !self.ack_on_write || vote != self.vote_written;' 'sync |= vote != self.vote_written;'
mutate "ack after the leader's sync alone" $core/replica/leader.rs 'self.waiters.take_answerable(self.applied.index)' 'self.waiters.take_answerable(self.raft.raft.raft_log.persisted)'
mutate "vote not synced" $core/replica/mod.rs 'sync |= !self.ack_on_write || vote != self.vote_written;' 'sync |= !self.ack_on_write && !entries.is_empty();'
mutate "a checkpoint has a wrong index" $core/replica/applied.rs '            index: self.index,
            term,' '            index: self.index - 1,
            term,'
mutate "producer table missing from a checkpoint" $core/machine/partition/mod.rs 'self.producers.to_records()' 'Vec::new()'
mutate "a broker with an empty disk votes under its previous id" $core/machine/metadata/brokers.rs '        let id = self.take_id();
        self.brokers.insert(id, Broker { id, phase: phase.into(), rack, incarnation: 0, ..broker.clone() });' '        let id = old.id;
        self.brokers.insert(id, Broker { id, phase: phase.into(), rack, ..broker.clone() });'
mutate "high watermark from the leader's own log" $core/replica/mod.rs 'let next = self.machine().next_offset();
        self.log().tail().set_high_watermark(next);' 'let next = self.log().tail().end_offset();
        self.log().tail().set_high_watermark(next);'
mutate "a new leader serves before its own first entry is committed" $core/replica/leader.rs 'l.term == self.term() && l.term_start_index <= self.applied.index)' 'l.term == self.term())'
mutate "a new leader ignores the times of records that it has not applied" $core/replica/leader.rs 'stamps.fold(' 'stamps.take(0).fold('
mutate "lease not checked on ack" $core/delivery/mod.rs 'self.finish(range, |slot| slot.leases > 0)' 'self.finish(range, |_| true)'
mutate "messages of a consumer that closes its stream count as failed" $core/delivery/mod.rs 'self.remove(id, Return::Uncounted);' 'self.remove(id, Return::Failed { delay_ms: Some(0) });'
mutate "retention above the smallest cursor" $core/node/maintenance.rs 'now_ms, keep);' 'now_ms, keep.and(None));'
mutate "positions of redrives hold back retention of dead letters" $core/node/maintenance.rs 'positions.filter(|(id, _)| !exempt.contains(id))' 'positions'
mutate "scheduled messages are removed before it is known which were published" $core/replica/retention.rs 'let published = !spec.schedule_for.is_empty() && keep_from.is_some();' 'let published = !spec.schedule_for.is_empty();'
mutate "a checkpoint whose response was lost is not sent again" $core/replica/checkpoint.rs 'self.raft.report_snapshot(id, SnapshotStatus::Failure);' ''
mutate "a membership change that waits for a lost broker is not replaced" $core/machine/metadata/plan.rs 'assignment.replicas.iter().any(|r| lost(r.broker))' 'assignment.replicas.iter().any(|r| lost(r.broker)) && false'
mutate "a removed leader does not step down" $core/replica/conf_change.rs 'if self.is_leader() && !votes {' 'if self.is_leader() && !votes && false {'
mutate "partitions that are quiescent because of a silent broker are not woken" $core/node/mod.rs 'self.quiescence.wake_with(&mut self.groups, broker, silence as usize);' ''
mutate "damage at the leader of a quiescent partition wakes no replica" $core/node/messages.rs 'self.controller.replace(group, replica);
        self.wake(group);' 'self.controller.replace(group, replica);'
mutate "data of a rolled-back volume is used" $core/node/incarnation.rs '.filter(|(_, a)| a.newest > own);' '.filter(|(_, a)| a.newest > own && false);'
mutate "the start of another broker is not synced with its first entries" $core/node/incarnation.rs '        self.write_others(&mut round.ops);
' ''
mutate "a broker takes part before the others have confirmed its data" $core/node/incarnation.rs 'let startup = if fresh {' 'let startup = if fresh || true {'
mutate "a follower with a longer committed log is ignored" $core/replica/mod.rs '(message.term == self.term() && committed > self.last_index()).then_some(committed)' '(message.term == self.term() && committed > self.last_index() && false).then_some(committed)'
mutate "a replica removes records that the leader has not released" $core/replica/retention.rs 'points.find(|c| c.index <= cut.index)' 'points.find(|c| c.index <= cut.index || c.index > 0)'
mutate "times of a wrong clock enter the log" $core/node/clocks.rs 'self.skew_ms.unsigned_abs() > self.offset_ms_max' 'self.skew_ms.unsigned_abs() > self.offset_ms_max && false'
mutate "records expire by a clock that no majority confirms" $core/node/clocks.rs 'self.is_confirmed = 2 * agreeing(offsets, self.offset_ms_max) > members' 'self.is_confirmed = !self.is_skewed()'
mutate "a slow disk keeps leadership" $core/node/sync_times.rs 'self.slow |= now_ms.saturating_sub(since) >= SLOW_FOR_MS;' 'self.slow |= false;'
mutate "publishers are not slowed for a replica that falls behind" $core/node/pace.rs 'self.share = (self.share + STEP).min(SHARE_MAX);' 'self.share = 0;'
mutate "a leader is still reported after its broker has stopped" $core/node/mod.rs 'self.out.leaders.extend(self.liveness.forget_leaders(|l| l.broker == broker));' ''
mutate "messages for a group that is being created are dropped" $core/node/messages.rs 'self.early.push_back((from, Envelope { group: id, message }));' ''
mutate "a name is a pattern" $core/machine/metadata/names.rs 'crate::pattern::name::is_valid(name)' '!name.is_empty()'
mutate "a second creation replaces a subscription" $core/machine/metadata/apply.rs 'id != self.applied_id(kind)' 'id > self.applied_id(kind)'
mutate "a subscription reads the successor of its deleted topic" $core/machine/metadata/topics.rs 'topic: String::new(), push: None' 'push: None'
mutate "a client changes an internal object" $core/machine/metadata/command.rs '    if names::is_internal(name) {
        return Err(MetadataError::Invalid(' '    if name.is_empty() {
        return Err(MetadataError::Invalid('
mutate "scheduled messages remain after their topic is deleted" $core/machine/metadata/topics.rs '        self.remove_topic(&schedule);' ''
mutate "scheduled messages are accepted for a topic that was deleted meanwhile" $core/machine/metadata/topics.rs 'change.name == names::scheduled(topic.id) && (of' '(of'
mutate "scheduled messages keep the first durability of their topic" $core/machine/metadata/topics.rs '            self.follow_topic(&topic);' ''
mutate "a replica that cannot be opened is quarantined at once" $core/node/replicas.rs '        self.damaged.insert(stored.group, stored.replica);
        self.out.opened.push(stored.group);' '        self.damaged.insert(stored.group, stored.replica);
        self.ops.push(WriteOp::Quarantine { group: stored.group, replica: stored.replica });
        self.out.opened.push(stored.group);'
mutate "the only replica is replaced" $core/machine/metadata/plan.rs '.filter(|_| assignment.replicas.len() > 1)?;' '.filter(|_| !assignment.replicas.is_empty())?;'
mutate "a replica is destroyed before its successor is requested" $core/node/replicas.rs '            _ if self.held_replica(id).is_some() => return,' '            _ if self.damaged.contains_key(&id) => return,
            _ if self.held_replica(id).is_some() => self.destroy(id),'
mutate "a drain is lost with the broker's disk" $core/machine/metadata/brokers.rs '            old.phase()
        };' '            Phase::Active
        };'
mutate "a record of a newer version is skipped" $core/features.rs 'if self <= supported {' 'if self <= supported || true {'
mutate "a record of a newer version is written before all brokers know it" $core/machine/metadata/command.rs 'self.kind.is_some() && self.required_level() <= level' 'self.kind.is_some()'
mutate "heartbeats wait for the disk" $core/replica/mod.rs 'message.term <= self.term_synced,' 'false,'
mutate "replicas that are far behind share what the disks leave" $core/node/catch_up.rs 'f.group == first.group || !self.lags(f.group),' 'f.group == first.group || true,'
mutate "the first replicas of a group are forgotten at its reassignment" $core/machine/metadata/topics.rs 'assignment.founders.clone_from(&assignment.replicas);' ''
mutate "producer ids missing from a checkpoint of the metadata" $core/machine/metadata/encoding.rs 'next_producer_id: stored.next_producer_id,' 'next_producer_id: 1,'
mutate "outdated metadata deletes the position of a new subscription" $core/node/maintenance.rs '.filter(|id| *id <= meta.last_id)' ''
mutate "a former retention is applied while the metadata is rebuilt" $core/node/replicas.rs 'held.0 > self.meta.last_id' 'held.0 == 0'
mutate "an election starts while a checkpoint is written" $core/replica/election.rs 'index <= self.raft.raft.raft_log.applied' 'index > 0'
mutate "a broker that returns applies former settings" $core/node/replicas.rs '|| self.meta.version < self.guard.version_at_start' ''
mutate "a checkpoint forgets the message ids" $core/machine/partition/mod.rs 'self.producers.message_ids.to_records()' 'Vec::new()'
mutate "a message id is written before its feature level" $core/node/requests.rs 'stamp.is_message_id()' 'false'
mutate "outdated metadata removes a new member" $core/node/maintenance.rs '|id: &u64| *id <= self.meta.last_id' '|_| true'
mutate "a restarted broker decides by its former policies" $core/node/replicas.rs 'self.has_caught_up && !self.is_outdated' 'self.takes_part() && !self.is_outdated'
mutate "a delayed change restores a former policy" $core/machine/metadata/access.rs 'generation < stored' 'false'
mutate "a re-created partition begins with the first term" $core/node/replicas.rs '|assignment| assignment.first_term' '|_| 0'
mutate "records that a subscription needs are deleted on request" $core/node/maintenance.rs '.filter(|from| *from < offset)' '.filter(|_| false)'
mutate "replicas remember the producers that their leader forgets" $core/machine/partition/mod.rs 'self.producers.forget_before(control.forget_producers_before);' ''
mutate "a producer is forgotten before it has been idle for long" $core/replica/partition.rs 'idle_offset: marks.next_offset' 'idle_offset: end'
mutate "a record has the leader's time instead of its append time" $core/replica/partition.rs 'with_append_time(&data, append_time_ms)' 'with_append_time(&data, now_ms)'
mutate "a settled replica remains a joining one" $core/machine/metadata/topics.rs 'assignment.joining_from = 0;' ''
mutate "a producer that resumes is not checked for repetitions" $core/replica/partition.rs '|| partition.producers.contains(stamp.id)' ''
mutate "a consumer group is answered before its records are committed" $core/replica/coordinator.rs 'self.answer_after(self.last_index(), answers);' 'self.answer_after(0, answers);'
mutate "a replaced coordinator reports the offsets of a consumer group" $core/replica/coordinator.rs 'matches!(request, GroupRequest::Read)' 'false'
mutate "an old generation of a consumer group commits" $core/machine/coordinator/classic.rs 'caller.generation != self.head.generation' 'caller.generation > self.head.generation'
mutate "consumer protocol: a replaced coordinator assigns partitions" $core/replica/coordinator.rs 'out.answers.iter().any(assigns)' 'out.answers.iter().take(0).any(assigns)'
mutate "consumer protocol: a partition is assigned before it is revoked" $core/machine/coordinator/consumer.rs 'free.remove(&held.partition);' 'if !held.is_revoked { free.remove(&held.partition); }'
mutate "consumer protocol: a heartbeat without a report revokes" $core/machine/coordinator/consumer.rs 'owned.is_none_or(' 'owned.is_some_and('
mutate "consumer protocol: an earlier epoch commits in any partition" $core/machine/coordinator/consumer.rs 'holding.is_some_and(' 'holding.is_none_or('
mutate "consumer protocol: replicas keep a member that has left" $core/machine/coordinator/records.rs '!removed.contains(&member.id)' '!removed.contains(&member.client_host)'
mutate "a checkpoint forgets the consumer groups" $core/machine/coordinator/mod.rs 'self.groups.values().map(' 'self.groups.values().take(0).map('
mutate "compaction: a rewritten batch has fewer sequences" $core/machine/partition/mod.rs 'BatchHeader::check_stored(data)' 'BatchHeader::validate(data)'
mutate "compaction: the last record of a key is removed" $core/compaction/pass.rs 'last > offset' 'last >= offset'
mutate "compaction: tombstones do not wait for the other replicas" $core/node/compaction.rs 'reports.get(member).copied().unwrap_or(0)' 'reports.get(member).map_or(u64::MAX, |_| u64::MAX)'
mutate "compaction: tombstones do not wait for the limit" $core/replica/compaction.rs 'tombstones_end: tombstones.offset' 'tombstones_end: records.offset'
mutate "compaction: a pass counts before it is synced" $core/node/compaction.rs '!self.rounds.is_synced(self.cleaner.round)' '!self.rounds.is_synced(self.cleaner.round) && false'
mutate "compaction: a full table skips keys" $core/compaction/pass.rs 'end = offset;' 'end = end.max(offset);'
mutate "compaction: entries return after retention" $core/node/compaction.rs 'entry.index >= start' 'entry.index > 0'
dispatcher=broker/engine/src/subscribe/dispatcher
mutate "messages are delivered before more urgent ones are read" $dispatcher/read_ahead.rs 'let waits = more &&' 'let waits = false &&'
mutate "a selector that is UNKNOWN selects the message" broker/engine/src/subscribe/selector.rs '== Some(true)' '!= Some(false)'
mutate "older brokers ignore a selector" $core/machine/metadata/levels.rs '|| !selector.is_empty()' ''
mutate "a negative acknowledgement does not end the lease" $dispatcher/acks.rs 'self.delivery.give_back(nacks, now_ms);' 'drop(nacks);'
mutate "messages that never left the broker count as failed deliveries" $dispatcher/consumers.rs 'self.delivery.take_back(id, &to.withdraw());' 'to.withdraw();'
mutate "a rejection is forgotten at a failover" $dispatcher/acks.rs 'update.rejected.extend(self.delivery.take_rejected());' 'self.delivery.take_rejected();'
mutate "any lease of a message settles it" $dispatcher/settle.rs 'self.lease_of(item.offset) == Some(item.lease)' 'self.lease_of(item.offset).is_some()'
mutate "the second-oldest checkpoint is always dropped" $core/replica/log.rs '(1..last).min_by_key(gap)?' '(1..last).min_by_key(|at| (*at, gap(at)))?'
mutate "a full backlog loses leased messages" $core/delivery/removal.rs 'matches!(slot.state, State::Ready | State::Waiting { .. })' 'slot.state != State::Finished'
mutate "a message is delivered at its expiry" $core/delivery/removal.rs '*at <= log_ms' '*at < log_ms'
mutate "a subscription expires although it was used" $core/machine/metadata/expiry.rs '*at_ms < due_ms' '*at_ms < due_ms / 2'
mutate "a backlog quota ignores proposed batches" $core/replica/backlog.rs 'end: lead.next_offset' 'end: self.machine().next_offset()'
mutate "failed deliveries are forgotten at a failover" $dispatcher/acks.rs 'update.failed.extend(self.delivery.take_failed());' 'self.delivery.take_failed();'
mutate "a stream still publishes after its grant has ended" broker/engine/src/auth/access/mod.rs 'last.generation != generation || last.topic != topic' 'last.topic != topic'
mutate "a consumer stays attached after its grant has ended" $dispatcher.rs 'self.check_grants(&meta, found)?;' ''
cursor=$core/machine/partition/cursor.rs
mutate "reach: losses are not written to the log" $dispatcher/acks.rs 'self.limits.take_losses().or(update.losses)' 'self.limits.take_losses().and(None)'
mutate "reach: a checkpoint forgets the losses" $cursor 'losses: c.losses,' 'losses: None,'
mutate "reach: a seek forgets the losses" $cursor 'Cursor { seeks, losses, plan: None, ..moved }' 'Cursor { seeks, losses: losses.and(None), plan: None, ..moved }'
mutate "reach: older brokers ignore losses" $core/entry.rs 'overflowed: _ }| LEVEL_REACH' 'overflowed: _ }| LEVEL_BASE'
mutate "reach: older brokers ignore rejections" $core/entry.rs 'reason: _ }| LEVEL_REACH' 'reason: _ }| LEVEL_BASE'
mutate "reach: older brokers ignore the limits of a subscription" $core/machine/metadata/levels.rs 'if has_limits ||' 'if has_limits && false ||'
mutate "reach: a rejection is accepted before its feature level" $dispatcher/settle.rs 'if level < LEVEL_REACH {' 'if level < LEVEL_REACH && false {'
mutate "reach: a header expires a message before its feature level" $dispatcher/limits.rs '>= LEVEL_REACH)' '>= LEVEL_REACH || true)'
mutate "adoption: the offsets of an adopted group expire" $core/node/coordinators.rs '.any(|s| s.as_deref() == Some(group))' '.any(|s| s.as_deref() == Some(group) && false)'
mutate "adoption: retention ignores a group that holds it" $core/node/maintenance.rs '|group| !group.holds_retention' '|_| true'
mutate "adoption: every adopted group holds retention" $core/node/maintenance.rs '|group| !group.holds_retention' '|_| false'
mutate "adoption: older brokers ignore the adopted group" $core/machine/metadata/levels.rs 'return LEVEL_ADOPTION;' 'return LEVEL_ADOPTION.min(LEVEL_KAFKA);'
mutate "adoption: a cursor follows its group only forward" broker/engine/src/subscribe/adoption.rs 'offset != position' 'offset > position'
latest=broker/engine/src/read/latest.rs
mutate "lookup: a key is lost while it is compacted" $latest '|| weir_records::is_compacted(&batch.data)' ''
mutate "lookup: a superseded record counts as a deleted key" $latest 'removed = found;' 'removed = found; if removed.is_some() { return Ok(None); }'
mutate "lookup: records before the start of the log are found" $latest 'batch.base_offset.max(log.tail.start_offset())' 'batch.base_offset'
gateway=broker/gateway/src
mutate "reach: combined calls get the same offset" $gateway/combine.rs 'base + index' 'base + index.min(0)'
mutate "reach: combined calls share a refusal" $gateway/combine.rs 'BacklogFull | InvalidRecords | TooLarge, .. }) =>' 'BacklogFull | InvalidRecords | TooLarge, .. }) if false =>'
mutate "reach: a cancelled call is published later" $gateway/combine.rs '!to.is_closed()' '!to.is_closed() || true'
mutate "reach: a record without a key fails other calls" $gateway/publish.rs 'to.check_keys(topic, records)?;' ''
mutate "reach: a late route replaces a newer one" clients/rust/src/follow/links.rs 'if !is_late {' 'if !is_late || true {'
exit $survived
