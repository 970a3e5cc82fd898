// Package weir is a client of the message broker Weir. The package weirv1 has the messages and
// stubs of the whole API, and the package otel adds the traces of OpenTelemetry to messages.
package weir

import (
	"context"
	"crypto/rand"
	"errors"
	mathrand "math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"weir.dev/client/weirv1"
)

// Version is the version of this module.
const Version = "0.3.0"

// publishWithin limits a publish or a call about a transaction whose context has no deadline.
const publishWithin = time.Minute

type (
	// Message is a message to publish.
	Message = weirv1.Message
	// Header is a header of a message.
	Header = weirv1.Header
	// ReceivedMessage is a message that a subscription delivers.
	ReceivedMessage = weirv1.ReceivedMessage
)

// Client is a client of one cluster. Goroutines may share it. All calls use one address until it
// is unavailable, and then the next.
type Client struct {
	connections []*grpc.ClientConn
	current     atomic.Int64 // index in connections
	settings    settings
	isClosed    atomic.Bool
	// The ack ids that handlers have, each with an *atomic.Bool: a transaction has acknowledged it.
	handled sync.Map
}

// NewClient returns a client, which connects at its first call. It fails if an address or a file
// cannot be used.
func NewClient(config Config) (*Client, error) {
	settings, err := config.resolve(podVolume)
	if err != nil {
		return nil, err
	}
	client := &Client{settings: settings}
	for _, endpoint := range settings.endpoints {
		connection, err := settings.connect(endpoint)
		if err != nil {
			return nil, errors.Join(err, client.Close())
		}
		client.connections = append(client.connections, connection)
	}
	return client, nil
}

// Conn returns the connection in use, for the stubs of weirv1. It repeats no call.
func (c *Client) Conn() grpc.ClientConnInterface {
	return c.connections[c.current.Load()]
}

// Close ends all calls at once. To let a handler finish, cancel the context of Subscribe and wait
// for it to return.
func (c *Client) Close() error {
	if c.isClosed.Swap(true) {
		return nil
	}
	var all error
	for _, connection := range c.connections {
		all = errors.Join(all, connection.Close())
	}
	return all
}

// Publish is PublishWithID with a random id.
func (c *Client) Publish(ctx context.Context, topic string, messages ...*Message) (*weirv1.PublishResponse, error) {
	return c.PublishWithID(ctx, topic, "", messages...)
}

// PublishWithID publishes messages in one call, and returns once all are committed. The call is
// repeated with the same id, so the messages are stored once. It ends with the context, or after a
// minute if that has no deadline. An empty id is replaced by a random one.
func (c *Client) PublishWithID(ctx context.Context, topic, id string, messages ...*Message) (*weirv1.PublishResponse, error) {
	ctx, cancel := withDefaultDeadline(ctx)
	defer cancel()
	if id == "" {
		id = rand.Text()
	}
	request := &weirv1.PublishRequest{Topic: topic, Messages: withTrace(ctx, messages), MessageId: id}
	var response *weirv1.PublishResponse
	err := c.repeat(ctx, func(connection *grpc.ClientConn) (err error) {
		response, err = weirv1.NewPublisherClient(connection).Publish(ctx, request)
		return err
	})
	return response, err
}

func withDefaultDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, publishWithin)
}

// attempt makes a call once. Its error is ErrClosed or an *Error.
func (c *Client) attempt(call func(*grpc.ClientConn) error) error {
	index := c.current.Load()
	token := c.settings.token.read()
	err := call(c.connections[index])
	if err == nil {
		return nil
	}
	if c.isClosed.Load() {
		return ErrClosed
	}
	if converted, ok := errors.AsType[*Error](err); ok {
		return converted
	}
	failure := errorOfCall(err)
	if failure.Code == codes.Unavailable {
		c.current.CompareAndSwap(index, (index+1)%int64(len(c.connections)))
	}
	if failure.Reason == "UNAUTHENTICATED" && c.settings.token.read() != token {
		return &Error{Code: codes.Unavailable, Message: "the token was outdated; retry"}
	}
	return failure
}

// repeat makes a call again after transient errors, until the context ends.
func (c *Client) repeat(ctx context.Context, call func(*grpc.ClientConn) error) error {
	var pauses backoff
	for {
		err := c.attempt(call)
		if !isTransient(err) {
			return err
		}
		if !pauses.wait(ctx) {
			return errors.Join(ctx.Err(), err)
		}
	}
}

// backoff makes pauses that grow. They vary, so that clients do not return all at once.
type backoff struct{ last time.Duration }

// wait returns false if the context has ended.
func (b *backoff) wait(ctx context.Context) bool {
	b.last = min(max(2*b.last, 100*time.Millisecond), 2*time.Second)
	return sleep(ctx, b.last/2+mathrand.N(b.last/2))
}

// sleep returns false if the context has ended.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
	return ctx.Err() == nil
}
