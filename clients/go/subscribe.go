package weir

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"weir.dev/client/weirv1"
)

const (
	// settleWithin limits a call about a lease. A longer failure has ended the lease.
	settleWithin = 10 * time.Second
	// tokenInterval is the time between two looks at the token of a stream.
	tokenInterval = 500 * time.Millisecond
	// A lease must last for several extensions.
	leaseMsMin = 1_000
	// For brokers of version 0.1.0, which do not report the subscription's deadline.
	leaseMsDefault = 30_000
)

// ErrLeaseEnded is the cause with which the context of a handler ends if its message may be
// delivered again.
var ErrLeaseEnded = errors.New("the lease of the message has ended")

// Handler processes a message. Its context ends with that of Subscribe, and with the lease.
type Handler func(ctx context.Context, got *ReceivedMessage) error

// SubscribeOption changes a default of Subscribe.
type SubscribeOption func(*consumer)

// Prefetch sets the number of messages that the consumer holds. Default: 32.
func Prefetch(messages uint32) SubscribeOption {
	return func(c *consumer) { c.request.MaxOutstandingMessages = &messages }
}

// LeaseMax sets the time that the handler has for one message. The consumer then returns all its
// messages to the subscription. Default: one hour.
func LeaseMax(duration time.Duration) SubscribeOption {
	return func(c *consumer) { c.leaseMax = duration }
}

// Subscribe calls the handler in this goroutine with one message after the other. When the context
// ends, it settles the current message and returns nil.
//
// A message is acknowledged when the handler returns nil. It is redelivered after an error, and
// becomes a dead letter if that is from Reject. Its lease is extended while the handler runs. A
// message that the handler has not seen costs no delivery attempt.
//
// Transient errors are logged, and the stream is reopened. Others are returned, and so is an
// ErrFenced of the handler.
func (c *Client) Subscribe(ctx context.Context, subscription string, handler Handler, options ...SubscribeOption) error {
	host, _ := os.Hostname()
	consumer := &consumer{
		client:   c,
		handler:  handler,
		leaseMax: time.Hour,
		log:      c.settings.log.With("subscription", subscription),
		request: &weirv1.ReceiveRequest{
			Subscription: subscription,
			// With the same name, a new stream replaces one whose end the broker has not noticed.
			Consumer:               host + "-" + rand.Text(),
			MaxOutstandingMessages: new(uint32(32)),
			ConfirmsStarts:         true,
		},
	}
	for _, option := range options {
		option(consumer)
	}
	for {
		err := c.attempt(func(connection *grpc.ClientConn) error { return consumer.receive(ctx, connection) })
		if ctx.Err() != nil {
			return nil
		}
		if !isTransient(err) {
			return err
		}
		consumer.log.Warn("reopening the subscription", "error", err)
		if !consumer.pauses.wait(ctx) {
			return nil
		}
	}
}

type consumer struct {
	client   *Client
	request  *weirv1.ReceiveRequest
	handler  Handler
	leaseMax time.Duration
	log      *slog.Logger
	pauses   backoff
	// Held from the start of a message to its settlement, because the stream's end ends its lease.
	handling  sync.Mutex
	endStream context.CancelFunc
}

// receive serves one stream, and returns the reason for its end.
func (c *consumer) receive(ctx context.Context, connection *grpc.ClientConn) error {
	open, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	c.endStream = end
	forget := context.AfterFunc(ctx, func() {
		c.handling.Lock()
		defer c.handling.Unlock()
		end()
	})
	defer forget()

	token := c.client.settings.token.read()
	stream, err := weirv1.NewSubscriberClient(connection).Receive(open, c.request)
	if err != nil {
		return err
	}
	header, _ := stream.Header() // Recv returns its error
	if sessions := header.Get("weir-session"); len(sessions) > 0 && token != "" {
		go c.keepSession(open, connection, sessions, token)
	}
	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		c.pauses = backoff{}
		leaseMs := max(cmp.Or(response.AckDeadlineMs, leaseMsDefault), leaseMsMin)
		for _, got := range response.Messages {
			// An error ends the stream, so that no later message overtakes this one.
			if err := c.handle(ctx, got, leaseMs); err != nil && err != ErrLeaseEnded {
				return err
			}
		}
	}
}

func (c *consumer) handle(ctx context.Context, got *ReceivedMessage, leaseMs uint64) error {
	c.handling.Lock()
	defer c.handling.Unlock()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	// A message that has started is settled even if the context ends.
	lasting := context.WithoutCancel(ctx)
	subscription, ids := c.request.Subscription, []string{got.AckId}
	log := c.log.With("partition", got.Partition, "offset", got.Offset)

	// The first extension reports the start. Until then, the message costs no attempt.
	extension := &weirv1.ExtendIdsRequest{Subscription: subscription, AckIds: ids, DeadlineMs: leaseMs}
	if err := settle(lasting, c.client, weirv1.SubscriberClient.ExtendIds, extension); err != nil {
		return err
	}
	var isCommitted atomic.Bool
	c.client.handled.Store(got.AckId, &isCommitted)
	defer c.client.handled.Delete(got.AckId)
	failure := c.runHandler(ctx, got, extension)
	if isCommitted.Load() {
		if failure != nil {
			log.Error("the handler has failed after its commit", "error", failure)
		}
		return nil
	}

	var err error
	isFenced := errors.Is(failure, ErrFenced)
	if failure == nil {
		ack := &weirv1.AcknowledgeIdsRequest{Subscription: subscription, AckIds: ids}
		err = settle(lasting, c.client, weirv1.SubscriberClient.AcknowledgeIds, ack)
	} else {
		nack := &weirv1.NackIdsRequest{Subscription: subscription, AckIds: ids}
		if reason, ok := errors.AsType[rejection](failure); ok {
			nack.Reject = new(strings.ToValidUTF8(string(reason), "?"))
		} else if ctx.Err() != nil || isFenced {
			nack.Uncounted = true // the message has not caused the failure
		} else {
			log.Error("the handler has failed", "error", failure)
		}
		err = settle(lasting, c.client, weirv1.SubscriberClient.NackIds, nack)
	}
	if isFenced { // every further message would fail, too
		return failure
	}
	if err == ErrLeaseEnded {
		log.Warn("the lease has ended; the message may be redelivered")
	}
	return err
}

// runHandler extends the lease after each third of it, until the handler returns.
func (c *consumer) runHandler(ctx context.Context, got *ReceivedMessage, extension *weirv1.ExtendIdsRequest) error {
	leased, endLease := context.WithCancelCause(ctx)
	defer endLease(nil)
	// A handler may take its time to finish after the context has ended.
	running, finish := context.WithCancel(context.WithoutCancel(ctx))
	defer finish()
	endStream := c.endStream
	limit := time.AfterFunc(c.leaseMax, func() {
		// While it is attached, a stuck consumer would get the message again.
		c.log.Warn("the handler takes too long; returning its messages")
		endStream()
		endLease(ErrLeaseEnded)
	})
	defer limit.Stop()
	go func() {
		for sleep(running, time.Duration(extension.DeadlineMs)*time.Millisecond/3) && context.Cause(leased) != ErrLeaseEnded {
			if settle(running, c.client, weirv1.SubscriberClient.ExtendIds, extension) == ErrLeaseEnded {
				endLease(ErrLeaseEnded)
				return
			}
		}
	}()
	return c.handler(leased, got)
}

// keepSession shows each new token to the broker of a stream, which otherwise ends with the
// previous one.
func (c *consumer) keepSession(open context.Context, connection *grpc.ClientConn, sessions []string, token string) {
	for sleep(open, tokenInterval) {
		current := c.client.settings.token.read()
		if current == token {
			continue
		}
		ctx, cancel := context.WithTimeout(open, settleWithin)
		_, err := weirv1.NewSessionClient(connection).Renew(ctx, &weirv1.RenewRequest{Sessions: sessions})
		cancel()
		if status.Code(err) == codes.FailedPrecondition {
			c.log.Warn("the stream will end with its previous token", "error", err)
		} else if err != nil {
			continue
		}
		token = current
	}
}

// settleMethod is a method of the service Subscriber that takes ack ids.
type settleMethod[Request any] func(weirv1.SubscriberClient, context.Context, Request, ...grpc.CallOption) (*weirv1.SettleIdsResponse, error)

// settle repeats a call about one lease. It returns ErrLeaseEnded itself, not wrapped.
func settle[Request any](ctx context.Context, client *Client, method settleMethod[Request], request Request) error {
	ctx, cancel := context.WithTimeout(ctx, settleWithin)
	defer cancel()
	err := client.repeat(ctx, func(connection *grpc.ClientConn) error {
		response, err := method(weirv1.NewSubscriberClient(connection), ctx, request)
		if failures := response.GetFailures(); len(failures) > 0 {
			refusal := failures[0].GetError()
			return &Error{Code: codes.Code(refusal.GetCode()), Reason: refusal.GetReason(), Message: refusal.GetMessage()}
		}
		return err
	})
	if failure, ok := errors.AsType[*Error](err); ok && failure.Reason == "ACK_ID_EXPIRED" {
		return ErrLeaseEnded
	}
	return err
}
