// Reads a topic without a subscription.

package weir

import (
	"context"
	"errors"
	"io"
	"iter"
	"time"

	"weir.dev/client/weirv1"
)

// ReadOption changes a default of Read.
type ReadOption func(*weirv1.ReadRequest)

// Partition reads one partition instead of all.
func Partition(partition uint32) ReadOption {
	return func(r *weirv1.ReadRequest) { r.Partition = &partition }
}

// FromOffset starts at an offset. It needs Partition, unless the topic has only one.
func FromOffset(offset uint64) ReadOption {
	return func(r *weirv1.ReadRequest) { r.Start = &weirv1.ReadRequest_Offset{Offset: offset} }
}

// FromTime starts with the messages that were stored at or after a time.
func FromTime(start time.Time) ReadOption {
	return func(r *weirv1.ReadRequest) { r.Start = &weirv1.ReadRequest_TimeMs{TimeMs: epochMs(start)} }
}

// FromLatest skips the messages that exist when the loop begins. Use it with Follow.
func FromLatest() ReadOption {
	return func(r *weirv1.ReadRequest) { r.Start = &weirv1.ReadRequest_Latest{Latest: true} }
}

// Follow waits for new messages. The loop then ends with the context, and without an error.
func Follow() ReadOption {
	return func(r *weirv1.ReadRequest) { r.Follow = true }
}

// Read iterates over the messages of a topic, by default from the oldest to the current end. Each
// partition is in order. It acknowledges nothing. An error is the last element.
//
// After a transient error it continues where it was. Without Follow, it gives up after a minute.
func (c *Client) Read(ctx context.Context, topic string, options ...ReadOption) iter.Seq2[*ReceivedMessage, error] {
	return func(yield func(*ReceivedMessage, error) bool) {
		reader := &reader{streams: streamSeries{client: c}, request: &weirv1.ReadRequest{Topic: topic}, yield: yield}
		for _, option := range options {
			option(reader.request)
		}

		err := reader.run(ctx)
		if err != nil && !(reader.request.Follow && ctx.Err() != nil) {
			yield(nil, err)
		}
	}
}

type reader struct {
	streams      streamSeries
	request      *weirv1.ReadRequest
	yield        func(*ReceivedMessage, error) bool
	progressedAt time.Duration
}

func (r *reader) run(ctx context.Context) error {
	r.progressedAt = clock()
	for {
		err := r.streams.serve(ctx, respondWithin, func(open context.Context, session *session, watchdog *watchdog) error {
			return r.receive(ctx, open, session, watchdog)
		})
		if !isTransient(err) || (!r.request.Follow && clock()-r.progressedAt > defaultTimeout) {
			return explainOldBroker(err, "Read")
		}

		if !r.streams.pauses.wait(ctx) {
			return errors.Join(ctx.Err(), err)
		}
		r.streams.client.settings.log.Warn("reopening the reader", "topic", r.request.Topic, "error", err)
	}
}

// receive serves one stream. Only the caller's context may interrupt a response, because a new
// stream would repeat its first part.
func (r *reader) receive(caller, open context.Context, session *session, watchdog *watchdog) error {
	stream, err := weirv1.NewLogClient(session).Read(open, r.request)
	if err != nil {
		return err
	}
	session.keepRenewed(open, stream)

	for isFirst := true; ; isFirst = false {
		response, err := stream.Recv()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}

		watchdog.rest() // the body of the loop may take its time
		for _, got := range response.Messages {
			if caller.Err() != nil {
				return caller.Err()
			}
			if !r.yield(got, nil) {
				return nil
			}
		}
		watchdog.expect(silenceMax)

		if response.Position != "" {
			r.request.Start = &weirv1.ReadRequest_Position{Position: response.Position}
		}
		if !isFirst { // even a stream that fails at once has a first response
			r.progressedAt = clock()
			r.streams.progressed()
		}
	}
}
