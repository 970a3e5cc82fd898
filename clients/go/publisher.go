// Publishing without waiting: the calls of users.

package weir

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"weir.dev/client/weirv1"
)

const (
	bufferBytesDefault = 8 << 20
	// No topic accepts a larger message, and it would end the stream of the others.
	publishedBytesMax = 32 << 20
)

// Position is the place of a stored message. That of a delayed message is the one that
// CancelScheduled takes.
type Position struct {
	Partition uint32
	Offset    uint64
}

// Future is the outcome of Publisher.Publish. It may be copied, shared or discarded.
type Future struct {
	batch *batch
	index int
}

// Done returns a channel that is closed once the message is stored or has failed.
func (f Future) Done() <-chan struct{} {
	return f.batch.done
}

// Wait returns once the message is stored or has failed. The end of the context ends only the
// wait, and does not withdraw the message.
func (f Future) Wait(ctx context.Context) (Position, error) {
	if err := await(ctx, f.batch.done); err != nil {
		return Position{}, err
	}
	return f.batch.outcome(f.index)
}

// await prefers the channel if the context has ended, too.
func await(ctx context.Context, done <-chan struct{}) error {
	if isDone(done) {
		return nil
	}

	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// PublisherOption changes a default of a Publisher.
type PublisherOption func(*Publisher)

// BufferBytes limits the messages whose futures are not complete. Each counts with its size and
// 100 bytes. An empty buffer takes a message of any size. Default: 8 MiB.
func BufferBytes(bytes int) PublisherOption {
	return func(p *Publisher) { p.bufferBytes = bytes }
}

// PublishTimeout sets the time after which a buffered message fails. Default: one minute.
func PublishTimeout(timeout time.Duration) PublisherOption {
	return func(p *Publisher) { p.timeout = timeout }
}

// Publisher publishes to one topic in batches. It stores each message once and in the order of its
// key, also while brokers fail. Goroutines may share it.
type Publisher struct {
	client      *Client
	open        *weirv1.PublishOpen
	bufferBytes int
	timeout     time.Duration
	// Tells the sender that a request may be due.
	wake chan struct{}
	// Callers that wait for the buffer take turns, so that small messages cannot starve a large one.
	turn    chan struct{}
	running sync.WaitGroup

	mutex  sync.Mutex
	outbox outbox
	// The part of the buffer that the caller whose turn it is waits for.
	reservedBytes int
	// The error of all further messages.
	refusal error
	// The goroutines that send; nil while the publisher is idle.
	sender *sender
}

// Publisher returns a publisher, which calls a broker at its first message. Keep one for each
// topic; it lasts until it or the client is closed.
func (c *Client) Publisher(topic string, options ...PublisherOption) *Publisher {
	publisher := &Publisher{
		client:      c,
		open:        &weirv1.PublishOpen{Topic: topic, Publisher: rand.Text()},
		bufferBytes: bufferBytesDefault,
		timeout:     defaultTimeout,
		wake:        make(chan struct{}, 1),
		turn:        make(chan struct{}, 1),
	}
	for _, option := range options {
		option(publisher)
	}
	if publisher.bufferBytes <= 0 || publisher.timeout <= 0 {
		publisher.refusal = errors.New("BufferBytes and PublishTimeout must be positive")
	}

	c.publishers.add(publisher)
	return publisher
}

// Publish copies a message into the buffer, so the caller may change it afterwards. It waits only
// while the buffer is full. The context limits that wait, and provides the trace.
func (p *Publisher) Publish(ctx context.Context, message *Message) Future {
	message = addTrace(message, traceHeaders(ctx))
	size := messageSize(message)

	p.mutex.Lock()
	defer p.mutex.Unlock()
	if err := p.admit(ctx, message, size); err != nil {
		return p.outbox.refuse(err)
	}

	future := p.outbox.add(message, size)
	if p.sender == nil {
		p.startSender()
	}
	if future.index == 0 {
		p.wakeSender()
	}
	return future
}

func (p *Publisher) admit(ctx context.Context, message *Message, size int) error {
	switch {
	case p.refusal != nil:
		return p.refusal
	case message == nil:
		return &Error{Code: codes.InvalidArgument, Reason: "EMPTY", Message: "the message is nil"}
	case size > publishedBytesMax:
		text := fmt.Sprintf("the message has %d bytes, and no topic accepts more than 32 MiB", size)
		return &Error{Code: codes.InvalidArgument, Reason: "TOO_LARGE", Message: text}
	case p.fits(size+bufferOverhead, p.outbox.bytes+p.reservedBytes):
		return nil
	}

	if err := p.waitForRoom(ctx, size+bufferOverhead); err != nil {
		return fmt.Errorf("the message is not published, because the buffer is full: %w", err)
	}
	return p.refusal
}

func (p *Publisher) fits(bytes, usedBytes int) bool {
	return usedBytes == 0 || usedBytes+bytes <= p.bufferBytes
}

// waitForRoom releases the mutex while it waits.
func (p *Publisher) waitForRoom(ctx context.Context, bytes int) (err error) {
	p.mutex.Unlock()
	select {
	case p.turn <- struct{}{}:
		p.mutex.Lock()
	case <-ctx.Done():
		p.mutex.Lock()
		return ctx.Err()
	}

	p.reservedBytes = bytes
	for err == nil && !p.fits(bytes, p.outbox.bytes) {
		oldest := p.outbox.batches[0]
		p.mutex.Unlock()
		err = await(ctx, oldest.done)
		p.mutex.Lock()
	}

	p.reservedBytes = 0
	<-p.turn
	return err
}

// Flush waits for the futures of all messages that were published before it. If messages have failed
// since the previous Flush, it returns an error with their number, which wraps the first failure.
func (p *Publisher) Flush(ctx context.Context) error {
	if err := p.drain(ctx); err != nil {
		return err
	}

	p.mutex.Lock()
	defer p.mutex.Unlock()
	return p.outbox.takeFailures(p.open.Topic)
}

func (p *Publisher) drain(ctx context.Context) error {
	p.mutex.Lock()
	newest := p.outbox.newest()
	p.mutex.Unlock()

	if newest == nil {
		return nil
	}
	return await(ctx, newest.done)
}

// Close refuses further messages with ErrClosed, and flushes. If the context ends first, the
// remaining messages fail, although some of them may be stored.
func (p *Publisher) Close(ctx context.Context) error {
	p.mutex.Lock()
	p.refusal = ErrClosed
	p.mutex.Unlock()

	err := p.drain(ctx)
	defer p.client.publishers.remove(p)
	defer p.running.Wait()

	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.stopSender()
	if err != nil {
		p.outbox.failAll(fmt.Errorf("%w, and the message may or may not be stored: %w", ErrClosed, err))
	}
	return p.outbox.takeFailures(p.open.Topic)
}
