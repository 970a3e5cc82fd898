// Package otel makes the client give messages the trace of the OpenTelemetry span in the context
// of Publish. Import it for that effect:
//
//	import _ "weir.dev/client/otel"
package otel

import (
	"context"

	"go.opentelemetry.io/otel/propagation"
	"weir.dev/client/internal/tracing"
)

func init() {
	tracing.Current = func(ctx context.Context) (parent, state string) {
		headers := propagation.MapCarrier{}
		propagation.TraceContext{}.Inject(ctx, headers)
		return headers["traceparent"], headers["tracestate"]
	}
}
