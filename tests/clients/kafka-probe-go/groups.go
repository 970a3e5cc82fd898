package main

import (
	"maps"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func description(group string) kmsg.Request {
	return &kmsg.DescribeGroupsRequest{Groups: []string{group}}
}
func removal(group string) kmsg.Request { return &kmsg.DeleteGroupsRequest{Groups: []string{group}} }

// A group without members.
func offsets(c *cluster) {
	t, g, missing := c.prefix+"consumed", c.prefix+"offsets", c.prefix+"missing"
	c.create(t, 2)
	coordinator := c.coordinator(g)
	ask := func(step string, request kmsg.Request) { c.ask(step, coordinator, request) }
	ask("group", find(g, 0))
	ask("empty-id", find("", 0))
	unknown := func(step, address string) {
		for _, request := range []kmsg.Request{
			description(g), removal(g), committed(g), forget(g, t), leave(g, "m", nil), join(g, "m", t),
			synchronization(g, "m", 1, t), &kmsg.HeartbeatRequest{Group: g, MemberID: "m"}, commit(g, "m", 1, t, 0, nil),
		} {
			c.ask(step, address, request)
		}
	}
	unknown("unknown-group", coordinator)
	unknown("other-broker", c.other(coordinator))
	ask("nothing-committed", committed(g, t, missing))
	ask("without-note", commit(g, "", -1, t, 0, nil))
	ask("with-note", commit(g, "", -1, t, 1, new("note")))
	ask("long-note", commit(g, "", -1, t, 1, new(strings.Repeat("x", 4097))))
	ask("missing-topic", commit(g, "", -1, missing, 0, nil))
	ask("missing-partition", commit(g, "", -1, t, 7, nil))
	ask("unknown-member-of-empty-group", commit(g, "m", 1, t, 0, nil))
	ask("named", committed(g, t))
	ask("all", committed(g))
	ask("only-offsets", description(g))
	c.list("only-offsets", g, &kmsg.ListGroupsRequest{})
	ask("missing-topic", forget(g, missing))
	ask("committed", forget(g, t))
	ask("remaining", committed(g))
	ask("only-offsets", removal(g))
	ask("deleted", committed(g, t))
}

// Records what the coordinator of a group lists of it.
func (c *cluster) list(step, group string, request *kmsg.ListGroupsRequest) {
	c.ask(step, c.coordinator(group), request)
	maps.DeleteFunc(c.answers[len(c.answers)-1].Fields, func(path, _ string) bool {
		return strings.HasPrefix(path, "Groups[") && !strings.HasPrefix(path, "Groups["+c.plain(group)+"]")
	})
}

func members(c *cluster) {
	type J = *kmsg.JoinGroupRequest
	t, g := c.prefix+"consumed", c.prefix+"members"
	coordinator := c.coordinator(g)
	ask := func(step string, request kmsg.Request) kmsg.Response { return c.ask(step, coordinator, request) }
	ask("empty-id", join("", "", t))
	ask("short-session", with(join(g, "", t), func(r J) { r.SessionTimeoutMillis = 5999 }))
	ask("long-session", with(join(g, "", t), func(r J) { r.SessionTimeoutMillis = 1_800_001 }))
	ask("no-protocols", with(join(g, "", t), func(r J) { r.Protocols = nil }))
	ask("no-protocol-type", with(join(g, "", t), func(r J) { r.ProtocolType = "" }))
	m := ask("first", join(g, "", t)).(*kmsg.JoinGroupResponse).MemberID
	if c.release != "2.1" {
		ask("with-id", join(g, m, t))
	}
	beat := func(step, member string, generation int32) {
		ask(step, &kmsg.HeartbeatRequest{Group: g, MemberID: member, Generation: generation})
	}
	beat("completing", m, 1)
	ask("completing", commit(g, m, 1, t, 0, nil))
	ask("wrong-generation", synchronization(g, m, 2, t))
	ask("unknown-member", synchronization(g, "m", 1, t))
	if c.release != "2.1" {
		ask("wrong-protocol", with(synchronization(g, m, 1, t), func(r *kmsg.SyncGroupRequest) { r.Protocol = new("other") }))
	}
	ask("leader", synchronization(g, m, 1, t))
	ask("again", synchronization(g, m, 1, t))
	ask("stable", description(g))
	c.list("stable", g, &kmsg.ListGroupsRequest{})
	c.list("by-state", g, &kmsg.ListGroupsRequest{StatesFilter: []string{"stable"}})
	c.list("other-state", g, &kmsg.ListGroupsRequest{StatesFilter: []string{"Empty"}})
	c.list("other-type", g, &kmsg.ListGroupsRequest{TypesFilter: []string{"consumer"}})
	ask("classic", &kmsg.ConsumerGroupDescribeRequest{Groups: []string{g}})
	beat("stable", m, 1)
	beat("wrong-generation", m, 2)
	beat("unknown-member", "m", 1)
	ask("member", commit(g, m, 1, t, 0, nil))
	ask("wrong-generation", commit(g, m, 2, t, 0, nil))
	ask("unknown-member", commit(g, "m", 1, t, 0, nil))
	ask("outsider", commit(g, "", -1, t, 0, nil))
	ask("other-type", with(join(g, "", t), func(r J) { r.ProtocolType = "connect" }))
	ask("other-protocol", with(join(g, "", t), func(r J) { r.Protocols[0].Name = "other" }))
	ask("with-members", removal(g))
	ask("subscribed", forget(g, t))
	ask("unsubscribed", forget(g, c.prefix+"read"))
	ask("leader-again", join(g, m, t))
	beat("old-generation", m, 1)
	ask("unknown-member", leave(g, "m", nil))
	ask("member", leave(g, m, nil))
	beat("left", m, 2)
	ask("empty", description(g))
	ask("empty", committed(g))
	ask("empty", removal(g))
}

func staticMembers(c *cluster) {
	if c.release == "2.1" {
		return
	}
	t, g, instance := c.prefix+"consumed", c.prefix+"static", new("instance")
	coordinator := c.coordinator(g)
	ask := func(step string, request kmsg.Request) kmsg.Response {
		return c.ask("static-"+step, coordinator, request)
	}
	enter := func(step, member string) string {
		request := with(join(g, member, t), func(r *kmsg.JoinGroupRequest) { r.InstanceID = instance })
		return ask(step, request).(*kmsg.JoinGroupResponse).MemberID
	}
	act := func(step, m string) {
		ask(step, with(synchronization(g, m, 1, t), func(r *kmsg.SyncGroupRequest) { r.InstanceID = instance }))
		ask(step, &kmsg.HeartbeatRequest{Group: g, MemberID: m, Generation: 1, InstanceID: instance})
		ask(step, with(commit(g, m, 1, t, 0, nil), func(r *kmsg.OffsetCommitRequest) { r.InstanceID = instance }))
	}
	first := enter("first", "")
	act("first", first)
	act("successor", enter("successor", ""))
	ask("successor", description(g))
	act("fenced", first)
	enter("fenced", first)
	ask("fenced", leave(g, first, instance))
	ask("unknown", leave(g, "", new("other")))
	ask("by-instance", leave(g, "", instance))
	ask("empty", description(g))
}

// A group of KIP-848.
func consumers(c *cluster) {
	type H = *kmsg.ConsumerGroupHeartbeatRequest
	if c.release != "4.0" {
		return
	}
	t, g, m := c.prefix+"consumed", c.prefix+"consumers", "member"
	coordinator, describe := c.coordinator(g), &kmsg.ConsumerGroupDescribeRequest{Groups: []string{g}}
	ask := func(step string, request kmsg.Request) { c.ask("consumer-"+step, coordinator, request) }
	beat := func(epoch int32) H {
		return &kmsg.ConsumerGroupHeartbeatRequest{Group: g, MemberID: m, MemberEpoch: epoch, RebalanceTimeoutMillis: -1}
	}
	enter := func(change func(H)) H {
		request := beat(0)
		request.RebalanceTimeoutMillis, request.SubscribedTopicNames = timeoutMs, []string{t}
		request.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		return with(request, change)
	}
	ask("unknown-group", describe)
	ask("unknown-group", beat(1))
	ask("empty-id", enter(func(r H) { r.Group = "" }))
	ask("no-member-id", enter(func(r H) { r.MemberID = "" }))
	ask("no-timeout", enter(func(r H) { r.RebalanceTimeoutMillis = -1 }))
	ask("no-subscription", enter(func(r H) { r.SubscribedTopicNames = nil }))
	ask("null-partitions", enter(func(r H) { r.Topics = nil }))
	ask("unknown-assignor", enter(func(r H) { r.ServerAssignor = new("other") }))
	ask("bad-pattern", enter(func(r H) { r.SubscribedTopicRegex = new("(") }))
	c.ask("consumer-other-broker", c.other(coordinator), enter(func(H) {}))
	// Kafka may compute the assignment after its first answer
	request, owned := enter(func(H) {}), []kmsg.ConsumerGroupHeartbeatRequestTopic(nil)
	until("an assignment", func() bool {
		response := c.send(coordinator, request).(*kmsg.ConsumerGroupHeartbeatResponse)
		check(failure(response.ErrorCode))
		if request = beat(response.MemberEpoch); response.Assignment != nil {
			for _, topic := range response.Assignment.Topics {
				owned = append(owned, kmsg.ConsumerGroupHeartbeatRequestTopic(topic))
			}
		}
		return owned != nil
	})
	epoch := request.MemberEpoch
	ask("owning", with(request, func(r H) { r.Topics = owned }))
	ask("stable", beat(epoch))
	ask("stable", describe)
	ask("stable", description(g))
	c.list("consumer-stable", g, &kmsg.ListGroupsRequest{})
	ask("member", commit(g, m, epoch, t, 0, nil))
	ask("future-epoch", commit(g, m, epoch+1, t, 0, nil))
	ask("unknown-member", commit(g, "m", epoch, t, 0, nil))
	ask("outsider", commit(g, "", -1, t, 0, nil))
	ask("outsider", committed(g))
	for i, step := range []string{"member", "future-epoch"} {
		ask(step, with(committed(g), func(r *kmsg.OffsetFetchRequest) { r.Groups[0].MemberID, r.Groups[0].MemberEpoch = &m, epoch+int32(i) }))
	}
	ask("with-members", removal(g))
	ask("subscribed", forget(g, t))
	ask("unknown-member", with(beat(epoch), func(r H) { r.MemberID = "m" }))
	ask("future-epoch", beat(epoch+1))
	ask("leave", beat(-1))
	ask("empty", describe)
	ask("empty", removal(g))
}

// Adds the first member to a group, and returns its id.
func (c *cluster) member(coordinator, group, topic string) string {
	id := c.send(coordinator, join(group, "", topic)).(*kmsg.JoinGroupResponse).MemberID
	c.send(coordinator, join(group, id, topic))
	c.send(coordinator, synchronization(group, id, 1, topic))
	return id
}
