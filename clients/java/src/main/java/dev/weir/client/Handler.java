package dev.weir.client;

import java.util.concurrent.CompletionStage;
import java.util.function.Function;

/** Processes the messages of a subscription. */
@FunctionalInterface
public interface Handler {
  /**
   * Processes a message, which is acknowledged when this method returns, unless it is {@linkplain Delivery#keep kept}.
   * It is redelivered after an exception, and becomes a dead letter after a {@link RejectException}.
   */
  void handle(Delivery delivery) throws Exception;

  /** Returns a handler that settles each message when the function's stage completes. */
  static Handler async(Function<Delivery, ? extends CompletionStage<?>> function) {
    return delivery -> {
      delivery.keep();
      function.apply(delivery).whenComplete((result, error) -> {
        Throwable failure = error == null ? delivery.commitError() : error;
        if (failure == null) {
          delivery.ack();
        } else {
          delivery.nack(failure);
        }
      });
    };
  }
}
