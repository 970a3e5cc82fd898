//! Commits, their retention, and deletions.

use super::*;
use GroupError::*;

const WEEK_MS: u64 = 7 * 86_400_000;

impl Shard {
    fn commit(&mut self, by: Caller, topic: u64, offset: i64) -> Option<GroupError> {
        self.ask(GroupRequest::Commit(by, vec![Offset { topic, offset, ..Default::default() }]))
            .err()
    }

    /// Returns topics and offsets after a check of retention; `None` if the group is gone.
    fn kept(&mut self, deleted_topic: u64) -> Option<Vec<(u64, i64)>> {
        self.act(|leader, now, out| {
            leader.enforce_retention(Some(now.log_ms), |t| t == deleted_topic, |_, _| false, out)
        });
        Some(self.follower.group(GROUP)?.offsets.iter().map(|o| (o.topic, o.offset)).collect())
    }
}

#[test]
fn only_the_current_generation_commits_and_others_only_to_an_empty_group() {
    let mut shard = Shard::new();
    assert_eq!(shard.commit(caller("", -1), 1, 1), None);
    let id = shard.form([dynamic("")]).remove(0);
    assert_eq!(shard.commit(caller("", -1), 1, 2), Some(UnknownMember));
    shard.join(dynamic(""));
    assert_eq!(shard.commit(caller(&id, 1), 1, 3), None, "while the rebalance is prepared");
    shard.join(dynamic(&id));
    assert_eq!(shard.commit(caller(&id, 1), 1, 4), Some(IllegalGeneration));
    assert_eq!(shard.commit(caller(&id, 2), 1, 5), Some(Rebalancing));
    assert_eq!(shard.kept(0), Some(vec![(1, 3)]));
}

#[test]
fn offsets_expire_a_week_after_the_last_member_or_commit_and_with_their_topic() {
    let mut shard = Shard::new();
    let id = shard.form([dynamic("")]).remove(0);
    (1..=3).for_each(|topic| assert_eq!(shard.commit(caller(&id, 1), topic, 7), None));
    shard.now.log_ms += 2 * WEEK_MS;
    assert_eq!(shard.kept(3), Some(vec![(1, 7), (2, 7)]), "a quiet group keeps its offsets");
    shard.wait(SESSION_MS);
    shard.fail_over();
    shard.wait(WEEK_MS - 1);
    shard.commit(caller("", -1), 2, 8);
    assert_eq!(shard.kept(0), Some(vec![(1, 7), (2, 8)]));
    shard.wait(1);
    assert_eq!(shard.kept(0), Some(vec![(2, 8)]));
    shard.wait(WEEK_MS);
    shard.act(|leader, _, out| leader.enforce_retention(None, |_| false, |_, _| false, out));
    assert!(shard.follower.group(GROUP).is_some(), "nothing expires without a confirmed clock");
    assert_eq!((shard.kept(0), shard.follower), (None, CoordinatorState::default()));
}

#[test]
fn what_members_use_is_not_deleted() {
    let mut shard = Shard::new();
    assert_eq!(shard.ask(GroupRequest::Delete), Err(UnknownGroup));
    let id = shard.form([dynamic("")]).remove(0);
    (1..=2).for_each(|topic| assert_eq!(shard.commit(caller(&id, 1), topic, 7), None));
    let of = |(topic, name): (u64, &str)| NamedPartitions {
        topic,
        name: name.into(),
        partitions: vec![0],
    };
    let deleted = shard.ask(GroupRequest::DeleteOffsets([(1, "t"), (2, "u")].map(of).into()));
    assert_eq!(deleted, Ok(GroupAnswer::Each(vec![Err(Subscribed), Ok(())])));
    assert_eq!(
        (shard.ask(GroupRequest::Delete), shard.kept(0)),
        (Err(NotEmpty), Some(vec![(1, 7)]))
    );
    shard.wait(SESSION_MS);
    assert_eq!((shard.ask(GroupRequest::Delete), shard.kept(0)), (Ok(GroupAnswer::Done), None));
}

#[test]
fn a_group_can_be_deleted_between_the_end_of_its_last_session_and_the_next_tick() {
    let mut shard = Shard::new();
    let id = shard.form([dynamic("")]).remove(0);
    assert_eq!(shard.commit(caller(&id, 1), 1, 7), None);

    shard.wait(SESSION_MS - 1);
    assert_eq!(shard.ask(GroupRequest::Delete), Err(NotEmpty));

    shard.now.mono_ms += 1;
    assert_eq!(shard.ask(GroupRequest::Delete), Ok(GroupAnswer::Done));
    assert_eq!(shard.kept(0), None);
}

#[test]
fn a_full_group_or_namespace_accepts_only_commits_that_need_no_more_space() {
    let mut shard = Shard::new();
    let mut commit = |group: &str, topic: u64| {
        let metadata = "x".repeat(3 << 20);
        let offsets = vec![Offset { topic, metadata, ..Default::default() }];
        let request = GroupRequest::Commit(caller("", -1), offsets);
        let ticket = shard.send_to(group, request);
        shard.refusal(ticket)
    };
    assert_eq!([commit(GROUP, 1), commit(GROUP, 2)], [None, Some(TooManyOffsets)]);
    assert_eq!((1..20).filter(|group| commit(&format!("default/{group}"), 1).is_none()).count(), 4);
    assert_eq!(commit("other/g", 1), None);
    assert_eq!(commit(GROUP, 1), None);
}
