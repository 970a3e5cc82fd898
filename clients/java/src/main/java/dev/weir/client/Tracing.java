package dev.weir.client;

import com.google.protobuf.ByteString;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.propagation.W3CTraceContextPropagator;
import io.opentelemetry.context.Context;
import weir.v1.Weir;

/** Adds the current span to messages, if the application has OpenTelemetry. */
final class Tracing {
  private static final boolean IS_AVAILABLE = isAvailable();

  private Tracing() {}

  static Weir.Message withCurrentSpan(Weir.Message message) {
    return IS_AVAILABLE ? OpenTelemetry.inject(message) : message;
  }

  private static boolean isAvailable() {
    try {
      Class.forName("io.opentelemetry.api.trace.Span");
      return true;
    } catch (ClassNotFoundException absent) {
      return false;
    }
  }

  /** A class of its own, so that it is not loaded without the optional dependency. */
  private static final class OpenTelemetry {
    static Weir.Message inject(Weir.Message message) {
      if (!Span.current().getSpanContext().isValid() || hasTrace(message)) {
        return message;
      }

      var traced = message.toBuilder();
      W3CTraceContextPropagator.getInstance().inject(Context.current(), traced, (carrier, name, value) ->
          carrier.addHeaders(Weir.Header.newBuilder().setName(name).setValue(ByteString.copyFromUtf8(value))));
      return traced.build();
    }

    private static boolean hasTrace(Weir.Message message) {
      return message.getHeadersList().stream()
          .map(Weir.Header::getName)
          .anyMatch(name -> name.equalsIgnoreCase("traceparent") || name.equalsIgnoreCase("tracestate"));
    }
  }
}
