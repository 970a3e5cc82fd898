// Subscribing: the calls of users.

package weir

import (
	"context"
	"errors"
	"time"
)

// ErrLeaseEnded is the cause with which the context of a handler ends if its message may be
// delivered again.
var ErrLeaseEnded = errors.New("the lease of the message has ended")

// Handler processes a message. Its context ends with that of Subscribe, and with the lease.
type Handler func(ctx context.Context, got *ReceivedMessage) error

// SubscribeOption changes a default of Subscribe.
type SubscribeOption func(*consumer)

// Concurrency sets the number of handlers that run at a time. Messages with the same key never run
// together. Default: 1.
func Concurrency(handlers int) SubscribeOption {
	return func(c *consumer) { c.concurrency = handlers }
}

// Prefetch sets the number of messages that the consumer holds, including running and kept ones.
// Default: 32 or twice the concurrency, whichever is more; that grows to 10,000 for quick handlers.
func Prefetch(messages uint32) SubscribeOption {
	return func(c *consumer) { c.prefetch = &messages }
}

// LeaseMax sets the time that the handler has for one message, also if it keeps the message. The
// consumer then returns all its messages to the subscription. Default: one hour.
func LeaseMax(duration time.Duration) SubscribeOption {
	return func(c *consumer) { c.leaseMax = duration }
}

// Subscribe calls the handler with each message, in their order of arrival. Without Concurrency, it
// does so in this goroutine. When the context ends, it starts no further handler, waits for the
// running ones, settles their messages and returns nil.
//
// A message is acknowledged when the handler returns nil, unless it has called Keep. After an error,
// the message is redelivered with a backoff; see also Reject and RetryAfter. The leases of all held
// messages are extended. A message that the handler has not seen costs no delivery attempt.
//
// Transient errors are logged, and the stream is reopened. Others are returned, and so is an
// ErrFenced of the handler.
func (c *Client) Subscribe(ctx context.Context, subscription string, handler Handler, options ...SubscribeOption) error {
	consumer := newConsumer(c, subscription, handler)
	for _, option := range options {
		option(consumer)
	}
	if consumer.concurrency < 1 || consumer.concurrency > prefetchMax {
		return errors.New("the concurrency must be from 1 to 100,000")
	}

	c.consumers.add(consumer)
	defer c.consumers.remove(consumer)
	if err := consumer.run(ctx); ctx.Err() == nil {
		return err
	}
	return nil
}

// Reject returns an error with which a handler makes its message a dead letter, without further
// attempts.
func Reject(reason string) error {
	return rejection(reason)
}

type rejection string

func (r rejection) Error() string { return string(r) }

// RetryAfter wraps a handler's error, so that its message is redelivered after this delay instead of
// the backoff. A delay of more than a day counts as one day.
func RetryAfter(delay time.Duration, cause error) error {
	if cause == nil {
		cause = errors.New("the handler has asked for a retry")
	}
	return &delayedRetry{cause, delay}
}

type delayedRetry struct {
	error
	delay time.Duration
}

func (r *delayedRetry) Unwrap() error { return r.error }

// Kept is a message that is settled after its handler has returned. Any goroutine may settle it, and
// only the first settlement counts.
type Kept struct{ delivery *delivery }

// Keep makes a handler's message stay unsettled when the handler returns nil. Until Ack or Nack, its
// lease is extended, the handler's context lasts, and later messages with its key wait. When the
// consumer stops, kept messages have ten more seconds.
//
// Keep panics unless the context is that of a running handler, or derived from it.
func Keep(ctx context.Context) Kept {
	delivery, ok := ctx.Value(deliveryKey{}).(*delivery)
	if !ok || !delivery.consumer.keep(delivery) {
		panic("weir.Keep needs the context of a handler that has not returned")
	}
	return Kept{delivery}
}

// Ack acknowledges the message. It does not wait for the broker.
func (k Kept) Ack() {
	k.delivery.consumer.settleKept(k.delivery, nil)
}

// Nack has the effect of a handler that returns this error. It does not wait for the broker.
func (k Kept) Nack(cause error) {
	if cause == nil {
		cause = errors.New("the handler has returned the message")
	}
	k.delivery.consumer.settleKept(k.delivery, cause)
}
