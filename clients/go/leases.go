// Extends the leases of a consumer, and finds the copies whose leases have ended.

package weir

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"weir.dev/client/weirv1"
)

const (
	// leaseInterval is the time between two looks at the leases, while there are any.
	leaseInterval = 100 * time.Millisecond
	// A lease must last for several extensions.
	leaseMin = time.Second
	// For brokers of version 0.1.0, which do not report the subscription's deadline.
	leaseDefault = 30 * time.Second
)

var errOverdue = &Error{Code: codes.Aborted, Message: "a handler has exceeded LeaseMax, so all messages are returned"}

// extension says whether a call of ExtendIds reports starts.
type extension bool

const (
	asStarted   extension = false
	asUnstarted extension = true
)

// extend renews leases, and returns the messages that have lost theirs.
func (c *consumer) extend(deliveries []*delivery, kind extension) (lost []*delivery) {
	for chunk := range slices.Chunk(deliveries, idsMax) {
		lease := max(cmp.Or(chunk[0].ackDeadline, leaseDefault), leaseMin)
		request := &weirv1.ExtendIdsRequest{Subscription: c.subscription, DeadlineMs: uint64(lease.Milliseconds()), Unstarted: bool(kind)}
		sentAt := clock()
		expired := c.callWithIDs(chunk, func(ctx context.Context, stub weirv1.SubscriberClient, ids []string) (*weirv1.SettleIdsResponse, error) {
			request.AckIds = ids
			return stub.ExtendIds(ctx, request)
		})

		for _, d := range chunk {
			d.lease = lease
			d.renewedAt = sentAt
			d.isExtending = false
		}
		for _, d := range expired {
			if !d.isSettled && d.commitError != errCommitting { // a settlement may overtake an extension
				c.lose(d)
				lost = append(lost, d)
			}
		}
	}
	return lost
}

// lose records that the lease of a message has ended.
func (c *consumer) lose(d *delivery) {
	d.isLost = true
	c.schedule.doubt(d)
	if d.isWithUser() {
		d.context.end(ErrLeaseEnded)
	} else {
		c.schedule.release(d)
	}
}

// confirmStart waits until the broker has accepted a start. It returns false if the message must be
// skipped.
func (c *consumer) confirmStart(d *delivery) bool {
	for {
		epoch := d.partition.epoch
		c.sweepAfter(c.extend([]*delivery{d}, asStarted))
		for d.phase == starting && d.partition.holds > 0 && c.active.Err() == nil {
			c.hasChanged.Wait()
		}

		switch {
		case d.phase != starting:
			return false
		case c.active.Err() != nil: // the reported start would cost an attempt
			c.settle(d, &nack{kind: uncounted})
			c.release(d)
			return false
		case d.partition.epoch == epoch:
			c.schedule.endDoubt(d)
			d.startedAt = clock()
			return true
		}
	}
}

// sweepAfter holds back the partitions of messages whose leases have ended, until the stale copies
// among their waiting messages are dropped.
func (c *consumer) sweepAfter(ended []*delivery) {
	for _, d := range ended {
		d.partition.sweepsAll = true
		c.startSweep(d.partition)
	}
}

func (c *consumer) startSweep(partition *partitionGate) {
	if !partition.isSweeping {
		partition.isSweeping = true
		c.schedule.hold(partition)
		c.spawn(func() { c.sweep(partition) })
	}
}

func (c *consumer) sweep(partition *partitionGate) {
	for partition.sweepsAll || len(partition.failedLanes) > 0 {
		suspects := c.schedule.find(partition.isInNextSweep)
		partition.sweepsAll = false
		clear(partition.failedLanes)
		c.extend(suspects, asUnstarted)
	}

	partition.isSweeping = false
	c.schedule.endHold(partition)
}

// watchLeases runs while the consumer holds messages.
func (c *consumer) watchLeases() {
	for {
		c.unlocked(func() { sleep(c.open, leaseInterval) })
		if len(c.schedule.held) == 0 || c.open.Err() != nil {
			c.isWatchingLeases = false
			return
		}

		now := clock()
		c.giveUpOverdue(now)
		c.dropExpired(now)
		c.extendDue(now, asStarted, func(d *delivery) bool { return d.isWithUser() && !d.isSettled && !d.isLost })
		c.extendDue(now, asUnstarted, func(d *delivery) bool { return d.phase == waiting && d.terms != nil })
	}
}

func (c *consumer) giveUpOverdue(now time.Duration) {
	isOverdue := func(d *delivery) bool { return d.isWithUser() && !d.isOverdue && now-d.startedAt > c.leaseMax }
	for _, d := range c.schedule.find(isOverdue) {
		d.isOverdue = true
		if d.phase == running {
			c.stuckWorkers++
		}

		c.lose(d)
		c.endStream(c.stream, errOverdue)
		c.releaseIfKept(d)
	}
}

// dropExpired serves brokers that cannot extend waiting messages. Finding each stale copy with a call
// could take so long that the replacements expire, too.
func (c *consumer) dropExpired(now time.Duration) {
	isExpired := func(d *delivery) bool {
		return d.phase == waiting && d.terms == nil && d.lease > 0 && now-d.renewedAt > max(d.lease, leaseMin)*4/3
	}
	for _, d := range c.schedule.find(isExpired) {
		c.schedule.release(d)
	}
}

func (c *consumer) extendDue(now time.Duration, kind extension, matches func(*delivery) bool) {
	due := c.schedule.find(func(d *delivery) bool { return !d.isExtending && now-d.renewedAt >= d.lease/3 && matches(d) })
	for _, d := range due {
		d.isExtending = true
	}

	for chunk := range slices.Chunk(due, idsMax) {
		c.spawn(func() { c.sweepAfter(c.extend(chunk, kind)) })
	}
}
