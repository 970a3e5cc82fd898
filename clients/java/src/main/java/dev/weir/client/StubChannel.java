package dev.weir.client;

import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.ForwardingClientCall.SimpleForwardingClientCall;
import io.grpc.ForwardingClientCallListener.SimpleForwardingClientCallListener;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;

/** Lets the application's stubs use the connections and the identity of a client. */
final class StubChannel extends Channel {
  private final Brokers brokers;

  StubChannel(Brokers brokers) {
    this.brokers = brokers;
  }

  @Override
  public <Q, R> ClientCall<Q, R> newCall(MethodDescriptor<Q, R> method, CallOptions options) {
    Connection connection = brokers.acquire();
    return new SimpleForwardingClientCall<>(connection.newCall(method, options, brokers.settings.secret())) {
      @Override
      public void start(Listener<R> listener, Metadata headers) {
        super.start(new SimpleForwardingClientCallListener<>(listener) {
          @Override
          public void onClose(Status status, Metadata trailers) {
            connection.retireAfter(status.getCode());
            connection.release();
            super.onClose(status, trailers);
          }
        }, headers);
      }
    };
  }

  @Override
  public String authority() {
    return brokers.settings.addresses.get(0).text();
  }
}
