// Reports the starts, acknowledgements and failures of a consumer in batches. What happens during
// one call travels in the next.

package weir

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"weir.dev/client/weirv1"
)

const (
	// idsMax limits the ack ids of a call.
	idsMax = 1_000
	// settleWithin limits the repetitions of a call about leases.
	settleWithin = 10 * time.Second
	// With quick handlers one message is always running, whose start would cost call after call.
	startsInterval = 5 * time.Millisecond

	// The backoff for subscriptions that have none.
	retryDelayMin = 100 * time.Millisecond
	retryDelayMax = 10 * time.Second
	// The limits of NackIds.
	nackDelayMax     = 24 * time.Hour
	nackTextBytesMax = 255
)

type nackKind uint8

const (
	retry nackKind = iota
	reject
	uncounted
)

// nack says how a message has failed. Messages with equal ones share a call.
type nack struct {
	kind     nackKind
	text     string
	hasDelay bool
	delay    time.Duration
}

func nackOf(err error, d *delivery, isStopping bool) nack {
	if reason, ok := errors.AsType[rejection](err); ok {
		return nack{kind: reject, text: nackText(reason)}
	}
	if delayed, ok := errors.AsType[*delayedRetry](err); ok {
		return nack{text: nackText(err), hasDelay: true, delay: min(max(delayed.delay, 0), nackDelayMax)}
	}
	if isStopping { // the message has not caused the failure
		return nack{kind: uncounted}
	}
	// Without terms, a delay could replace a backoff that the subscription has.
	if d.terms == nil || d.terms.HasBackoff {
		return nack{text: nackText(err)}
	}

	doublings := min(max(d.attempt, 1)-1, 16)
	return nack{text: nackText(err), hasDelay: true, delay: min(retryDelayMin<<doublings, retryDelayMax)}
}

func nackText(err error) string {
	text := strings.ToValidUTF8(err.Error(), "?")
	return strings.ToValidUTF8(text[:min(len(text), nackTextBytesMax)], "") // the cut may split a character
}

func (n nack) request(subscription string, ids []string) *weirv1.NackIdsRequest {
	request := &weirv1.NackIdsRequest{Subscription: subscription, AckIds: ids, Uncounted: n.kind == uncounted}
	if n.kind == reject {
		request.Reject = &n.text
	} else {
		request.Error = n.text
	}
	if n.hasDelay {
		request.DelayMs = new(uint64(n.delay.Milliseconds()))
	}
	return request
}

// reports has what the broker does not know yet, and counts the goroutines that tell it.
type reports struct {
	starts          []*delivery
	isSendingStarts bool

	acks       []*delivery
	ackSenders int
	// Acknowledgements are numbered. These are the number of acks[0], and the first of each call.
	nextAck  uint64
	ackCalls []uint64

	// The distinct failures, oldest first, and the messages of each.
	failures       []nack
	failed         map[nack][]*delivery
	failureSenders int
}

func (r *reports) isEmpty() bool {
	return !r.isSendingStarts && r.ackSenders == 0 && r.failureSenders == 0
}

// needsAckSender reports whether a call is due beside those of this many other senders.
func (r *reports) needsAckSender(others int) bool {
	return (len(r.acks) > 0 && others < eagerCallsMax) || (len(r.acks) >= idsMax && others < callsMax)
}

func (r *reports) hasUnansweredAckBefore(number uint64) bool {
	return r.nextAck < number || (len(r.ackCalls) > 0 && r.ackCalls[0] < number)
}

func (r *reports) addFailure(d *delivery, failure nack) {
	if r.failed[failure] == nil {
		r.failures = append(r.failures, failure)
	}
	r.failed[failure] = append(r.failed[failure], d)
}

// takeFailures removes the oldest failure, and those that can share its call.
func (r *reports) takeFailures() (shared nack, deliveries []*delivery) {
	shared = popFirst(&r.failures)
	deliveries = r.failed[shared]
	if len(deliveries) <= idsMax {
		delete(r.failed, shared)
		return shared, deliveries
	}

	r.failures = append(r.failures, shared)
	r.failed[shared] = deliveries[idsMax:]
	return shared, deliveries[:idsMax]
}

func (c *consumer) reportStart(d *delivery) {
	r := &c.reports
	if last := len(r.starts) - 1; last >= 0 && r.starts[last].isSettled {
		r.starts = r.starts[:last]
	}
	r.starts = append(r.starts, d)

	if !r.isSendingStarts {
		r.isSendingStarts = true
		c.spawn(c.sendStarts)
	}
}

func (c *consumer) sendStarts() {
	r := &c.reports
	for len(r.starts) > 0 {
		unsettled := slices.DeleteFunc(r.starts, func(d *delivery) bool { return d.isSettled })
		r.starts = nil

		c.sweepAfter(c.extend(unsettled, asStarted))
		c.unlocked(func() { sleep(c.open, startsInterval) })
	}
	r.isSendingStarts = false
}

// settle queues a failure, or an acknowledgement if that is nil. Only a message's first one counts.
func (c *consumer) settle(d *delivery, failure *nack) {
	if d.isSettled {
		return
	}
	d.isSettled = true

	r := &c.reports
	if failure == nil {
		r.acks = append(r.acks, d)
		if r.needsAckSender(r.ackSenders) {
			r.ackSenders++
			c.spawn(c.sendAcks)
		}
		return
	}

	if _, hasLane := d.lane(); hasLane {
		c.schedule.doubt(d)
		c.schedule.hold(d.partition)
	}
	r.addFailure(d, *failure)
	if r.failureSenders < callsMax {
		r.failureSenders++
		c.spawn(c.sendFailures)
	}
}

func (c *consumer) sendAcks() {
	r := &c.reports
	for r.needsAckSender(r.ackSenders - 1) {
		first := r.nextAck
		deliveries := slices.Clone(r.acks[:min(len(r.acks), idsMax)])
		r.acks = slices.Delete(r.acks, 0, len(deliveries))
		r.nextAck += uint64(len(deliveries))
		r.ackCalls = append(r.ackCalls, first)

		expired := c.callWithIDs(deliveries, func(ctx context.Context, stub weirv1.SubscriberClient, ids []string) (*weirv1.SettleIdsResponse, error) {
			return stub.AcknowledgeIds(ctx, &weirv1.AcknowledgeIdsRequest{Subscription: c.subscription, AckIds: ids}, withBatchCodec)
		})
		r.ackCalls = slices.DeleteFunc(r.ackCalls, func(number uint64) bool { return number == first })
		c.noteTooLate(expired)
	}
	r.ackSenders--
}

func (c *consumer) sendFailures() {
	r := &c.reports
	for len(r.failures) > 0 {
		nack, deliveries := r.takeFailures()

		// A failure ends the leases of its lane, so messages that are done would be delivered again.
		for end := r.nextAck + uint64(len(r.acks)); r.hasUnansweredAckBefore(end) && c.open.Err() == nil; {
			c.hasChanged.Wait()
		}

		expired := c.callWithIDs(deliveries, func(ctx context.Context, stub weirv1.SubscriberClient, ids []string) (*weirv1.SettleIdsResponse, error) {
			return stub.NackIds(ctx, nack.request(c.subscription, ids))
		})
		for _, d := range deliveries {
			if lane, hasLane := d.lane(); hasLane {
				d.partition.failedLanes[lane] = true
				c.startSweep(d.partition)
				c.schedule.endHold(d.partition)
			}
		}
		c.noteTooLate(expired)
	}
	r.failureSenders--
}

// noteTooLate takes the messages whose settlements the broker has refused.
func (c *consumer) noteTooLate(expired []*delivery) {
	if len(expired) == 0 {
		return
	}

	for _, d := range expired {
		c.lose(d)
	}
	c.sweepAfter(expired)
	c.unlocked(func() { c.log.Warn("leases have ended; their messages may be redelivered", "messages", len(expired)) })
}

// idsMethod calls a method of the service Subscriber that takes ack ids.
type idsMethod func(context.Context, weirv1.SubscriberClient, []string) (*weirv1.SettleIdsResponse, error)

// callWithIDs returns the messages whose leases have ended. If the outcome for a message stays
// unknown, it ends the stream of that message, so that no later message overtakes it.
func (c *consumer) callWithIDs(open []*delivery, method idsMethod) (expired []*delivery) {
	ctx, cancel := context.WithTimeout(c.open, settleWithin)
	defer cancel()

	var err error
	c.unlocked(func() {
		err = c.client.repeat(ctx, respondWithin, func(ctx context.Context, session *session) error {
			response, err := method(ctx, weirv1.NewSubscriberClient(session), ackIDs(open))
			if err != nil {
				return err
			}

			var ended []*delivery
			ended, open, err = sortFailures(open, response.Failures)
			expired = append(expired, ended...)
			return err
		})
		if err != nil && c.open.Err() == nil {
			c.log.Warn("a call about leases has failed; their messages may be redelivered", "messages", len(open), "error", err)
		}
	})

	for _, d := range open {
		c.endStream(d.stream, err)
	}
	return expired
}

func ackIDs(deliveries []*delivery) []string {
	ids := make([]string, len(deliveries))
	for at, d := range deliveries {
		ids[at] = d.ackID
	}
	return ids
}

// sortFailures returns the messages whose leases have ended, and the other failed ones with an error.
func sortFailures(sent []*delivery, failures []*weirv1.FailedAckId) (expired, failed []*delivery, err error) {
	for _, failure := range failures {
		switch {
		case int(failure.Index) >= len(sent):
			return nil, sent, errMismatch
		case failure.Error.GetReason() == "ACK_ID_EXPIRED":
			expired = append(expired, sent[failure.Index])
		default:
			failed = append(failed, sent[failure.Index])
			err = errorOfItem(failure.Error)
		}
	}
	return expired, failed, err
}
