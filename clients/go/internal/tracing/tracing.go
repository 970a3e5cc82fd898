// Package tracing lets the client find the current span without importing OpenTelemetry.
package tracing

import "context"

// Current returns the traceparent and the tracestate of a context's span. The parent is empty
// without a span. It is nil unless the program imports the package otel.
var Current func(context.Context) (parent, state string)
