// Runs the handlers of one call of Subscribe, from its start to its clean end.

package weir

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"
)

// keptGrace is the time that kept messages have after the last handler of a stopping consumer.
const keptGrace = 10 * time.Second

var errCommitting = errors.New("the handler has returned before its transaction was committed")

// consumer has one mutex for all its state. Its methods need that mutex unless they take it
// themselves, and they release it for calls, handlers and the log.
type consumer struct {
	client       *Client
	subscription string
	handler      Handler
	concurrency  int
	prefetch     *uint32
	leaseMax     time.Duration
	log          *slog.Logger

	// No handler starts after the end of active. Streams and calls last until the end of open.
	active context.Context
	open   context.Context
	stop   context.CancelCauseFunc
	tasks  sync.WaitGroup

	mutex sync.Mutex
	// Idle workers wait for hasWork, and all others for hasChanged.
	hasWork    sync.Cond
	hasChanged sync.Cond
	schedule   schedule
	reports    reports
	stream     *receiveStream // the last one that has delivered
	// The handlers that still run after leaseMax.
	stuckWorkers     int
	isWatchingLeases bool
}

func newConsumer(client *Client, subscription string, handler Handler) *consumer {
	c := &consumer{
		client:       client,
		subscription: subscription,
		handler:      handler,
		concurrency:  1,
		leaseMax:     time.Hour,
		log:          client.settings.log.With("subscription", subscription),
		schedule:     newSchedule(),
		reports:      reports{failed: map[nack][]*delivery{}},
	}
	c.hasWork.L = &c.mutex
	c.hasChanged.L = &c.mutex
	return c
}

// run returns the cause of the stop.
func (c *consumer) run(ctx context.Context) error {
	open, end := context.WithCancel(context.WithoutCancel(ctx))
	c.open = open
	c.active, c.stop = context.WithCancelCause(ctx)
	context.AfterFunc(c.active, c.wakeAll)

	// The deferred steps also run if a handler panics in this goroutine, so that the messages before
	// it are acknowledged.
	var workers sync.WaitGroup
	defer c.tasks.Wait()
	defer c.drain(end)
	defer workers.Wait()
	defer c.stop(nil)

	c.tasks.Go(c.keepReceiving)
	if c.concurrency == 1 {
		c.work()
	} else {
		for range c.concurrency {
			workers.Go(c.work)
		}
	}

	<-c.active.Done()
	return context.Cause(c.active)
}

// drain waits for the kept messages and for the settlements, and then ends the stream.
func (c *consumer) drain(end context.CancelFunc) {
	c.mutex.Lock()
	defer c.mutex.Unlock()

	isKept := func(d *delivery) bool { return d.phase == kept }
	c.waitUntil(keptGrace, func() bool { return c.client.connections.isClosed() || !slices.ContainsFunc(c.schedule.held, isKept) })
	c.waitUntil(settleWithin, c.reports.isEmpty)
	end()
}

func (c *consumer) waitUntil(limit time.Duration, isReached func() bool) {
	deadline := clock() + limit
	timer := time.AfterFunc(limit, c.wakeAll)
	defer timer.Stop()

	for !isReached() && clock() < deadline {
		c.hasChanged.Wait()
	}
}

func (c *consumer) wakeAll() {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.hasWork.Broadcast()
	c.hasChanged.Broadcast()
}

// notify wakes those who wait for a change. One worker is enough, because each wakes the next.
func (c *consumer) notify() {
	c.hasChanged.Broadcast()
	if c.schedule.hasCandidates() {
		c.hasWork.Signal()
	}
}

// spawn runs a task in a goroutine that holds the mutex.
func (c *consumer) spawn(task func()) {
	if c.open.Err() != nil {
		return
	}

	c.tasks.Go(func() {
		c.mutex.Lock()
		defer c.mutex.Unlock()
		task()
		c.notify()
	})
}

// unlocked runs a step that may block.
func (c *consumer) unlocked(step func()) {
	c.notify()
	c.mutex.Unlock()
	defer c.mutex.Lock()
	step()
}

func (c *consumer) work() {
	c.mutex.Lock()
	defer c.mutex.Unlock()

	for c.active.Err() == nil {
		d := c.schedule.next()
		if d == nil {
			c.hasWork.Wait()
		} else if c.start(d) {
			c.handle(d)
		}
	}
}

// start returns false if the message must be skipped.
func (c *consumer) start(d *delivery) bool {
	d.startedAt = clock()
	if c.schedule.needsConfirmation(d, d.startedAt) {
		return c.confirmStart(d)
	}

	c.reportStart(d)
	return true
}

func (c *consumer) handle(d *delivery) {
	d.phase = running
	got := d.got
	var failure *nack
	c.unlocked(func() { failure = c.judge(d, c.handler(d, got)) })

	// An acknowledgement would lose the results of the message.
	if err := d.commitError; err != nil && failure == nil && !d.isKept && !d.isSettled {
		c.unlocked(func() { failure = c.judge(d, err) })
	}

	if d.isOverdue {
		c.stuckWorkers--
		c.hasChanged.Broadcast()
	}

	d.phase = kept
	if failure != nil || !d.isKept {
		c.settle(d, failure)
	}
	if d.isSettled || d.isOverdue {
		c.release(d)
	}
}

// judge logs the error of a handler, and returns nil for an acknowledgement. It runs without the mutex.
func (c *consumer) judge(d *delivery, err error) *nack {
	if err == nil {
		return nil
	}
	if errors.Is(err, ErrFenced) { // every further message would fail, too
		c.stop(err)
	}

	failure := nackOf(err, d, c.active.Err() != nil)
	if failure.kind == retry {
		c.log.Error("the handler has failed", "partition", d.partition.number, "offset", d.offset, "error", err)
	}
	return &failure
}

func (c *consumer) release(d *delivery) {
	d.context.end(context.Canceled)
	c.schedule.release(d)
}

// keep returns false if the handler has returned and settled the message.
func (c *consumer) keep(d *delivery) bool {
	c.mutex.Lock()
	defer c.mutex.Unlock()

	d.isKept = d.isKept || d.phase == running
	return d.isKept
}

func (c *consumer) settleKept(d *delivery, err error) {
	failure := c.judge(d, err)

	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.settle(d, failure)
	c.releaseIfKept(d)
}

// releaseIfKept leaves a running message to its worker, so that it has its key until the handler returns.
func (c *consumer) releaseIfKept(d *delivery) {
	if d.phase == kept {
		c.release(d)
		c.notify()
	}
}

// beginCommit marks the messages that a transaction acknowledges. The broker then refuses their
// extensions, which must not end the context of that very commit.
func (c *consumer) beginCommit(ackIDs map[string]bool) []*delivery {
	c.mutex.Lock()
	defer c.mutex.Unlock()

	deliveries := c.schedule.find(func(d *delivery) bool { return d.isWithUser() && ackIDs[d.ackID] })
	for _, d := range deliveries {
		d.commitError = errCommitting
	}
	return deliveries
}

func (c *consumer) endCommit(d *delivery, err error) {
	c.mutex.Lock()
	defer c.mutex.Unlock()

	d.commitError = err
	if err == nil {
		d.isSettled = true
		c.releaseIfKept(d)
	}
}
