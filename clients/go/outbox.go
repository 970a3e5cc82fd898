// The buffer of a publisher, and the decisions about its requests. It does no I/O and reads no clock.

package weir

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/encoding/protowire"
	"weir.dev/client/weirv1"
)

const (
	// What a message counts beyond its size, in the buffer and in a request.
	bufferOverhead  = 100
	requestOverhead = 32

	requestMessagesMax = 10_000
	// requestBytesGuess fills batches until a broker has sent the route.
	requestBytesGuess = 64 << 10
	// With eagerCallsMax unanswered calls, a further one must be full. So batches grow with the load.
	eagerCallsMax = 2
	callsMax      = 8

	// The number of PublishMessagesRequest.messages.
	messagesField = 4
)

var encodingBuffers = sync.Pool{New: func() any { return new([]byte) }}

// batch has consecutive messages, whose futures complete together. It becomes one request, or
// several if the route allows less than was known when the batch was filled.
type batch struct {
	// The messages as fields of a request; nil once the batch is done.
	encoded *[]byte
	count   int
	// The sum of the sizes of the messages.
	size int
	// The part of encoded that is in requests.
	sentBytes int
	// The batch takes no further message.
	isSealed bool
	// The times at which outbox.expire has seen its first and its last message, and that count.
	firstAt   time.Duration
	lastAt    time.Duration
	seenCount int

	done       chan struct{}
	partitions []uint32
	offsets    []uint64
	refusals   map[int]error
	// The outcome of the messages that no response has answered.
	err error
}

func (b *batch) outcome(index int) (Position, error) {
	if index >= len(b.offsets) {
		return Position{}, b.err
	}
	return Position{b.partitions[index], b.offsets[index]}, b.refusals[index]
}

// noteTime spares Publish a look at the clock. A batch times out with its last message, so it grows
// only for a small part of the timeout.
func (b *batch) noteTime(now, timeout time.Duration) {
	if b.seenCount == 0 {
		b.firstAt = now
	}
	if b.seenCount < b.count {
		b.seenCount = b.count
		b.lastAt = now
	}
	b.isSealed = b.isSealed || now-b.firstAt >= timeout/20
}

// sentRequest is kept until its response, because a repetition must be the same.
type sentRequest struct {
	*weirv1.PublishMessagesRequest
	batch *batch
	count int
}

type outbox struct {
	batches    []*batch // oldest first
	unanswered []sentRequest
	// The part of the buffer that is in use.
	bytes      int
	route      *weirv1.PublishRoute
	nextNumber uint64

	// The failures that no flush has reported.
	failures     int
	firstFailure error
}

func (o *outbox) newest() *batch {
	if len(o.batches) == 0 {
		return nil
	}
	return o.batches[len(o.batches)-1]
}

// fitsRequest reports whether a request may have this many messages with this size together.
func (o *outbox) fitsRequest(count, size int) bool {
	limit := cmp.Or(int(o.route.GetRequestBytes()), requestBytesGuess)
	return count == 1 || (count <= requestMessagesMax && size+count*requestOverhead <= limit)
}

// add encodes a message, of which messageSize has just returned the size.
func (o *outbox) add(message *Message, size int) Future {
	open := o.newest()
	if open == nil || open.isSealed || !o.fitsRequest(open.count+1, open.size+size) {
		open = &batch{encoded: encodingBuffers.Get().(*[]byte), done: make(chan struct{})}
	}

	encoded := protowire.AppendTag(*open.encoded, messagesField, protowire.BytesType)
	encoded = protowire.AppendVarint(encoded, uint64(size))
	encoded, err := appendMessage(encoded, message)
	if err != nil {
		return o.refuse(&Error{Code: codes.InvalidArgument, Reason: "RECORDS", Message: "the message cannot be encoded: " + err.Error()})
	}

	if open.count == 0 {
		o.batches = append(o.batches, open)
	}
	*open.encoded = encoded
	open.count++
	open.size += size
	o.bytes += size + bufferOverhead
	return Future{open, open.count - 1}
}

// refuse returns the future of a message that does not enter the buffer.
func (o *outbox) refuse(err error) Future {
	o.countFailures(1, err)

	refused := &batch{done: make(chan struct{}), err: err}
	close(refused.done)
	return Future{batch: refused}
}

// nextRequest returns a new request if one is due, and otherwise nil. It needs the route.
func (o *outbox) nextRequest() *weirv1.PublishMessagesRequest {
	at := slices.IndexFunc(o.batches, func(b *batch) bool { return b.sentBytes < len(*b.encoded) })
	if at < 0 || len(o.unanswered) >= callsMax {
		return nil
	}
	batch := o.batches[at]
	mayGrow := batch == o.newest() && !batch.isSealed
	if mayGrow && len(o.unanswered) >= eagerCallsMax {
		return nil
	}

	encoded, count := o.cut(batch)
	request := &weirv1.PublishMessagesRequest{FirstNumber: o.nextNumber, Route: o.route}
	request.ProtoReflect().SetUnknown(encoded) // unknown fields are sent as they are

	batch.isSealed = true
	batch.sentBytes += len(encoded)
	o.nextNumber += uint64(count)
	o.unanswered = append(o.unanswered, sentRequest{request, batch, count})
	return request
}

// cut returns as many of the unsent messages of a batch as a request takes.
func (o *outbox) cut(batch *batch) (taken []byte, count int) {
	encoded := (*batch.encoded)[batch.sentBytes:]
	if batch.sentBytes == 0 && o.fitsRequest(batch.count, batch.size) {
		return encoded, batch.count
	}

	var end, size int
	for end < len(encoded) {
		start := end + protowire.SizeTag(messagesField)
		message, length := protowire.ConsumeBytes(encoded[start:])
		size += len(message)
		if !o.fitsRequest(count+1, size) {
			break
		}
		end = start + length
		count++
	}
	return encoded[:end], count
}

// answer applies a response of the current stream.
func (o *outbox) answer(response *weirv1.PublishMessagesResponse) error {
	o.route = cmp.Or(response.Route, o.route)
	count := len(response.Offsets)
	if count == 0 {
		return nil
	}
	if len(o.unanswered) == 0 || o.unanswered[0].count != count || len(response.Partitions) != count {
		return errMismatch
	}

	batch := popFirst(&o.unanswered).batch
	for _, failed := range response.Failures {
		if batch.refusals == nil {
			batch.refusals = map[int]error{}
		}
		refusal := errorOfItem(failed.Error)
		for _, index := range failed.Indexes {
			batch.refusals[len(batch.offsets)+int(index)] = refusal
		}
		o.countFailures(len(failed.Indexes), refusal)
	}

	if batch.offsets == nil {
		batch.partitions = response.Partitions
		batch.offsets = response.Offsets
	} else {
		batch.partitions = append(batch.partitions, response.Partitions...)
		batch.offsets = append(batch.offsets, response.Offsets...)
	}

	if len(batch.offsets) == batch.count {
		// Only a response proves that the sender no longer reads the buffer.
		*batch.encoded = (*batch.encoded)[:0]
		encodingBuffers.Put(batch.encoded)
		o.completeOldest()
	}
	return nil
}

// expire fails the overdue batches. It returns true if it has withdrawn a request, so that the stream
// must be replaced.
func (o *outbox) expire(now, timeout time.Duration, lastError error) (hasWithdrawn bool) {
	for _, batch := range o.batches {
		batch.noteTime(now, timeout)
	}

	for len(o.batches) > 0 && now-o.batches[0].lastAt >= timeout {
		text := fmt.Sprintf("the message could not be sent within %v", timeout)
		if o.batches[0].sentBytes > 0 {
			text = fmt.Sprintf("the message was not confirmed within %v, and may or may not be stored", timeout)
			hasWithdrawn = true
		}
		if lastError != nil {
			text += "; the last error was " + lastError.Error()
		}
		o.failOldest(&Error{Code: codes.DeadlineExceeded, Message: text})
	}
	return hasWithdrawn
}

func (o *outbox) failAll(err error) {
	for len(o.batches) > 0 {
		o.failOldest(err)
	}
}

func (o *outbox) failOldest(err error) {
	batch := o.batches[0]
	batch.err = err
	o.countFailures(batch.count-len(batch.offsets), err)

	o.unanswered = slices.DeleteFunc(o.unanswered, func(request sentRequest) bool { return request.batch == batch })
	o.completeOldest()
}

func (o *outbox) completeOldest() {
	batch := popFirst(&o.batches)
	o.bytes -= batch.size + batch.count*bufferOverhead
	batch.encoded = nil
	close(batch.done)
}

func (o *outbox) countFailures(count int, err error) {
	if o.failures == 0 {
		o.firstFailure = err
	}
	o.failures += count
}

func (o *outbox) takeFailures(topic string) error {
	if o.failures == 0 {
		return nil
	}

	err := fmt.Errorf("%d of the messages to %s failed, the first with: %w", o.failures, topic, o.firstFailure)
	o.failures = 0
	return err
}

// popFirst clears the element's slot, which would otherwise keep it from the garbage collector.
func popFirst[Element any](queue *[]Element) Element {
	first := (*queue)[0]
	clear((*queue)[:1])
	*queue = (*queue)[1:]
	return first
}
