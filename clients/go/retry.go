// Repeats calls after transient errors.

package weir

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"
)

const (
	// defaultTimeout limits a call whose context has no deadline.
	defaultTimeout = time.Minute
	// respondWithin is the time without a response after which a broker counts as frozen.
	respondWithin = 3 * time.Second
)

// call repeats a method of a stub with the same request.
func call[Stub, Request, Response any](
	ctx context.Context,
	client *Client,
	newStub func(grpc.ClientConnInterface) Stub,
	method func(Stub, context.Context, Request, ...grpc.CallOption) (Response, error),
	request Request,
) (response Response, err error) {
	err = client.repeat(ctx, respondWithin, func(ctx context.Context, session *session) (err error) {
		response, err = method(newStub(session), ctx, request)
		return err
	})
	return response, err
}

// repeat makes a call again after transient errors, until the context ends, or for a minute if that
// has no deadline. The limit of an attempt doubles whenever it is reached, so that a slow call
// succeeds in the end.
func (c *Client) repeat(ctx context.Context, limit time.Duration, call func(context.Context, *session) error) error {
	ctx, cancel := withDefaultDeadline(ctx)
	defer cancel()

	var pauses backoff
	for {
		began := clock()
		limited, cancel := context.WithTimeout(ctx, limit)
		err := c.attempt(limited, call)
		cancel()
		if !isTransient(err) {
			return err
		}

		if clock()-began >= limit {
			limit *= 2
		}
		if !pauses.wait(ctx) {
			return errors.Join(ctx.Err(), err)
		}
	}
}

// attempt makes a call once. Its error is ErrClosed or an *Error.
func (c *Client) attempt(ctx context.Context, call func(context.Context, *session) error) error {
	session, err := c.openSession()
	if err != nil {
		return err
	}

	defer session.release()
	if err = session.authorize(ctx); err == nil {
		err = call(ctx, session)
	}
	if silence := context.Cause(ctx); err != nil && silence == errSilent {
		err = silence
	}
	return session.conclude(err)
}

func withDefaultDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, defaultTimeout)
}

// backoff makes pauses that grow. They vary, so that clients do not return all at once.
type backoff struct{ last time.Duration }

// wait returns false if the context has ended.
func (b *backoff) wait(ctx context.Context) bool {
	b.last = min(max(2*b.last, 100*time.Millisecond), 2*time.Second)
	return sleep(ctx, b.last/2+rand.N(b.last/2))
}

// sleep returns false if the context has ended.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
	return ctx.Err() == nil
}

var programStart = time.Now()

// clock returns a monotonic time. It is cheaper to read and to store than time.Now.
func clock() time.Duration {
	return time.Since(programStart)
}
