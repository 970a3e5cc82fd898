package weir

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"weir.dev/client/internal/tracing"
)

// withTrace gives the trace of the context's span to the messages that have no header of a trace.
func withTrace(ctx context.Context, messages []*Message) []*Message {
	trace := traceHeaders(ctx)
	if trace == nil {
		return messages
	}

	traced := make([]*Message, len(messages))
	for at, message := range messages {
		traced[at] = addTrace(message, trace)
	}
	return traced
}

// traceHeaders returns nil if the context has no span.
func traceHeaders(ctx context.Context) []*Header {
	if tracing.Current == nil {
		return nil
	}
	parent, state := tracing.Current(ctx)
	if parent == "" {
		return nil
	}

	trace := []*Header{{Name: "traceparent", Value: []byte(parent)}}
	if state != "" {
		trace = append(trace, &Header{Name: "tracestate", Value: []byte(state)})
	}
	return trace
}

// addTrace changes a copy, because the caller may publish the message again in another span.
func addTrace(message *Message, trace []*Header) *Message {
	if trace == nil || message == nil || slices.ContainsFunc(message.Headers, isOfTrace) {
		return message
	}

	traced := proto.CloneOf(message)
	traced.Headers = append(traced.Headers, trace...)
	return traced
}

func isOfTrace(header *Header) bool {
	return strings.EqualFold(header.GetName(), "traceparent") || strings.EqualFold(header.GetName(), "tracestate")
}
