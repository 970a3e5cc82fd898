// Keeps the stream of a consumer open, and reads it also while all handlers are busy.

package weir

import (
	"context"
	"crypto/rand"
	"time"

	"weir.dev/client/weirv1"
)

const (
	prefetchMin     = 32
	prefetchGrowsTo = 10_000
	prefetchMax     = 100_000
	keepAlive       = time.Second
)

// receiveStream is one stream of a consumer.
type receiveStream struct {
	ctx context.Context
	end context.CancelCauseFunc

	respondedAt time.Duration
	// The last unexpected gap between two responses.
	gapStart time.Duration
	gapEnd   time.Duration
}

// leasedAt estimates when the broker sent a response. After a pause of this process, responses
// arrive that have waited in the socket, and whose leases may have ended.
func (s *receiveStream) leasedAt(now, ackDeadline time.Duration) time.Duration {
	if now-s.respondedAt > keepAlive+ackDeadline/3 {
		s.gapStart = s.respondedAt
		s.gapEnd = now
	}
	s.respondedAt = now

	if s.gapEnd > 0 && now-s.gapEnd < keepAlive {
		return s.gapStart
	}
	return now
}

func (c *consumer) receiveRequest() *weirv1.ReceiveRequest {
	request := &weirv1.ReceiveRequest{
		Subscription: c.subscription,
		// With the same name, a new stream replaces one whose end the broker has not noticed.
		Consumer:               c.client.settings.name + "-" + rand.Text()[:12],
		MaxOutstandingMessages: c.prefetch,
		ConfirmsStarts:         true,
		KeepAliveMs:            new(uint32(keepAlive.Milliseconds())),
	}
	if c.prefetch == nil {
		initial := uint32(min(max(prefetchMin, 2*c.concurrency), prefetchMax))
		request.MaxOutstandingMessages = &initial
		request.OutstandingGrowsTo = max(initial, prefetchGrowsTo)
	}
	return request
}

// keepReceiving opens one stream after the other. Like receive, it runs without the mutex.
func (c *consumer) keepReceiving() {
	request := c.receiveRequest()
	streams := &streamSeries{client: c.client}
	for c.awaitWorker() {
		stream := &receiveStream{respondedAt: clock()}
		stream.ctx, stream.end = context.WithCancelCause(c.open)
		err := c.receive(streams, stream, request)

		c.mutex.Lock()
		c.endStream(stream, err)
		c.mutex.Unlock()

		cause := context.Cause(stream.ctx)
		if c.active.Err() != nil || !isTransient(cause) {
			c.stop(cause)
			return
		}
		c.log.Warn("reopening the subscription", "error", cause)
		streams.pauses.wait(c.active)
	}
}

// awaitWorker waits while all handlers are stuck, because the consumer would only get their
// messages again. It returns false if the consumer stops.
func (c *consumer) awaitWorker() bool {
	c.mutex.Lock()
	defer c.mutex.Unlock()

	for c.stuckWorkers == c.concurrency && c.active.Err() == nil {
		c.hasChanged.Wait()
	}
	return c.active.Err() == nil
}

// receive serves one stream, and returns the reason for its end.
func (c *consumer) receive(streams *streamSeries, stream *receiveStream, request *weirv1.ReceiveRequest) error {
	return streams.serve(stream.ctx, silenceMax, func(ctx context.Context, session *session, watchdog *watchdog) error {
		responses, err := weirv1.NewSubscriberClient(session).Receive(ctx, request, withBatchCodec)
		if err != nil {
			return err
		}
		session.keepRenewed(ctx, responses)
		watchdog.rest() // only terms show that the broker knows keep_alive_ms

		for hasTerms := false; ; {
			response, err := responses.Recv()
			if err != nil {
				return err
			}

			hasTerms = hasTerms || response.Terms != nil
			if hasTerms {
				watchdog.expect(silenceMax)
			}
			streams.progressed()
			c.accept(stream, response)
		}
	})
}

func (c *consumer) accept(stream *receiveStream, response *weirv1.ReceiveResponse) {
	ackDeadline := time.Duration(response.AckDeadlineMs) * time.Millisecond
	leasedAt := clock()
	if response.Terms != nil {
		leasedAt = stream.leasedAt(leasedAt, ackDeadline)
	}

	c.mutex.Lock()
	defer c.mutex.Unlock()
	if len(response.Messages) == 0 || stream.ctx.Err() != nil {
		return
	}

	c.stream = stream
	c.schedule.add(&arrival{c, stream, response.Terms, ackDeadline}, response.Messages, leasedAt)
	if !c.isWatchingLeases {
		c.isWatchingLeases = true
		c.spawn(c.watchLeases)
	}
	c.notify()
}

// endStream drops the waiting messages at once, so that none overtakes a message that returns.
func (c *consumer) endStream(stream *receiveStream, cause error) {
	if stream.ctx.Err() == nil {
		stream.end(cause)
		c.schedule.dropUnstarted()
		c.notify()
	}
}
