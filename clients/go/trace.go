package weir

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"weir.dev/client/internal/tracing"
)

// withTrace gives the trace of the context's span to the messages that have no header of a trace.
// It copies them, because the caller may publish them again in another span.
func withTrace(ctx context.Context, messages []*Message) []*Message {
	if tracing.Current == nil {
		return messages
	}
	parent, state := tracing.Current(ctx)
	if parent == "" {
		return messages
	}
	trace := []*Header{{Name: "traceparent", Value: []byte(parent)}}
	if state != "" {
		trace = append(trace, &Header{Name: "tracestate", Value: []byte(state)})
	}
	traced := slices.Clone(messages)
	for at, message := range messages {
		if message != nil && !slices.ContainsFunc(message.Headers, isOfTrace) {
			traced[at] = proto.CloneOf(message)
			traced[at].Headers = append(traced[at].Headers, trace...)
		}
	}
	return traced
}

func isOfTrace(header *Header) bool {
	return strings.EqualFold(header.GetName(), "traceparent") || strings.EqualFold(header.GetName(), "tracestate")
}
