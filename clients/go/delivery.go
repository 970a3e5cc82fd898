// A message that a consumer holds, which is also the context of its handler.

package weir

import (
	"context"
	"sync"
	"time"

	"weir.dev/client/weirv1"
)

type phase uint8

const (
	waiting phase = iota
	// A worker has taken the message, and may wait for the broker to confirm its start.
	starting
	running
	// The handler has returned without settling the message.
	kept
	released
)

// arrival is what the messages of one response share.
type arrival struct {
	consumer *consumer
	stream   *receiveStream
	// nil below feature level 11
	terms *weirv1.DeliveryTerms
	// The subscription's acknowledgement deadline; 0 if the broker does not report it.
	ackDeadline time.Duration
}

// delivery is guarded by the mutex of its consumer.
type delivery struct {
	*arrival
	got *ReceivedMessage // nil once it is released
	// These are copies, because the handler may change its message.
	ackID   string
	key     string
	offset  uint64
	attempt uint32
	hasKey  bool

	partition *partitionGate
	sequence  uint64 // the order of arrival
	heldIndex int    // in schedule.held
	phase     phase
	ownsKey   bool

	isInDoubt   bool
	isKept      bool
	isSettled   bool
	isExtending bool
	isLost      bool
	isOverdue   bool

	// Why the last commit with this message has not acknowledged it, or nil.
	commitError error

	lease     time.Duration
	renewedAt time.Duration
	startedAt time.Duration

	context lazyContext
}

// isWithUser reports whether a handler has seen the message, and it is not released yet.
func (d *delivery) isWithUser() bool {
	return d.phase == running || d.phase == kept
}

// deliveryKey finds the delivery in the context of its handler.
type deliveryKey struct{}

func (d *delivery) Deadline() (time.Time, bool) { return d.consumer.active.Deadline() }

func (d *delivery) Done() <-chan struct{} { return d.context.get(d.consumer.active).Done() }

func (d *delivery) Err() error { return d.context.get(d.consumer.active).Err() }

func (d *delivery) Value(key any) any {
	if _, ok := key.(deliveryKey); ok {
		return d
	}
	return d.context.get(d.consumer.active).Value(key)
}

// String keeps a handler that prints its context from reading the fields without the mutex.
func (d *delivery) String() string { return "weir.Handler" }

// lazyContext is a context.WithCancelCause that is allocated only if the handler uses it.
type lazyContext struct {
	mutex  sync.Mutex
	made   context.Context
	cancel context.CancelCauseFunc
	cause  error
}

func (l *lazyContext) get(parent context.Context) context.Context {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	if l.made == nil {
		l.made, l.cancel = context.WithCancelCause(parent)
		if l.cause != nil {
			l.cancel(l.cause)
		}
	}
	return l.made
}

func (l *lazyContext) end(cause error) {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	if l.cause == nil {
		l.cause = cause
	}
	if l.cancel != nil {
		l.cancel(cause)
	}
}
