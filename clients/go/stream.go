// Ends streams whose broker has stopped responding.

package weir

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
)

const (
	watchdogInterval = 500 * time.Millisecond
	// silenceMax limits the time between the responses of a stream that delivers messages.
	silenceMax = 5 * time.Second
)

var errSilent = &Error{Code: codes.Unavailable, Message: "the broker does not respond"}

// watchdog counts ticks instead of reading the clock, so that a pause of this process does not
// look like a frozen broker.
type watchdog struct{ ticksLeft atomic.Int64 }

// expect ends the stream unless expect or rest is called again within the limit.
func (w *watchdog) expect(limit time.Duration) {
	w.ticksLeft.Store(int64(limit/watchdogInterval) + 1)
}

func (w *watchdog) rest() {
	w.ticksLeft.Store(0)
}

// streamSeries opens the successive streams of one publisher, consumer or reader.
type streamSeries struct {
	client *Client
	pauses backoff
	// Streams in a row that were silent from their start. Each doubles the time for opening the next.
	silentStreams int
}

// serve runs one stream under a watchdog, and returns the reason for its end.
func (s *streamSeries) serve(ctx context.Context, openWithin time.Duration, run func(context.Context, *session, *watchdog) error) error {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)

	watchdog := &watchdog{}
	watchdog.expect(openWithin << min(s.silentStreams, 3))
	go func() {
		for sleep(ctx, watchdogInterval) {
			if watchdog.ticksLeft.Add(-1) == 0 {
				end(errSilent)
			}
		}
	}()

	s.silentStreams++
	err := s.client.attempt(ctx, func(ctx context.Context, session *session) error { return run(ctx, session, watchdog) })
	if err != errSilent {
		s.silentStreams = 0
	}
	return err
}

// progressed records that the current stream works.
func (s *streamSeries) progressed() {
	s.pauses = backoff{}
	s.silentStreams = 0
}
