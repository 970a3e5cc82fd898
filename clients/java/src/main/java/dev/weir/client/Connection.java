package dev.weir.client;

import io.grpc.CallCredentials;
import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;

/** A connection to one address, with the CA and the client certificate that were current when it was created. */
final class Connection {
  /** The largest batch that a topic can accept, and its envelope. */
  private static final int RESPONSE_BYTES_MAX = 34 << 20;
  private static final int KEEP_ALIVE_SECONDS = 10;
  private static final Metadata.Key<String> AUTHORIZATION = metadataKey("authorization");
  private static final Metadata.Key<String> CLIENT_NAME = metadataKey("weir-client");
  private static final Metadata.Key<String> ZONE = metadataKey("weir-zone");

  final Address address;
  final String certificate;
  final ManagedChannel channel;
  private final Settings settings;
  private CompletableFuture<String> login;
  private String loginPassword;
  private int users;
  private boolean isRetired;

  Connection(Settings settings, Address address) {
    this.settings = settings;
    this.address = address;
    certificate = settings.certificate();

    var transport = address.usesTls() ? settings.tls(certificate) : InsecureChannelCredentials.create();
    var builder = Grpc.newChannelBuilder(address.target(), transport)
        .userAgent("weir-java/" + WeirClient.VERSION)
        .maxInboundMessageSize(RESPONSE_BYTES_MAX)
        .keepAliveTime(KEEP_ALIVE_SECONDS, TimeUnit.SECONDS)
        .keepAliveTimeout(KEEP_ALIVE_SECONDS, TimeUnit.SECONDS)
        .disableRetry();
    if (address.isSocket()) {
      builder.overrideAuthority("localhost");
    } else if (settings.serverName != null) {
      builder.overrideAuthority(settings.serverName);
    }
    channel = builder.build();
  }

  static Metadata.Key<String> metadataKey(String name) {
    return Metadata.Key.of(name, Metadata.ASCII_STRING_MARSHALLER);
  }

  /** Returns a call with the client's name, and with a token or a password unless the secret is empty. */
  <Q, R> ClientCall<Q, R> newCall(MethodDescriptor<Q, R> method, CallOptions options, String secret) {
    CompletableFuture<String> authorization = authorization(secret);
    return channel.newCall(method, options.withCallCredentials(new CallCredentials() {
      @Override
      public void applyRequestMetadata(RequestInfo request, Executor executor, MetadataApplier applier) {
        authorization.whenComplete((value, error) -> {
          if (error == null) {
            applier.apply(metadata(value));
          } else {
            applier.fail(Status.UNAUTHENTICATED.withDescription("the login has failed").withCause(error.getCause()));
          }
        });
      }
    }));
  }

  private Metadata metadata(String authorization) {
    var metadata = new Metadata();
    metadata.put(CLIENT_NAME, settings.name);
    if (settings.zone != null) {
      metadata.put(ZONE, settings.zone);
    }
    if (authorization != null) {
      metadata.put(AUTHORIZATION, authorization);
    }
    return metadata;
  }

  private synchronized CompletableFuture<String> authorization(String secret) {
    if (settings.user == null) {
      return CompletableFuture.completedFuture(secret.isEmpty() ? null : "Bearer " + secret);
    }

    if (!secret.equals(loginPassword) || login.isCompletedExceptionally()) {
      login = Login.logIn(channel, settings.user, secret);
      loginPassword = secret;
    }
    return login;
  }

  synchronized boolean isLoggedIn() {
    return login != null && login.isDone() && !login.isCompletedExceptionally();
  }

  /** Keeps the connection usable until {@link #release}, since a stream needs further calls to renew its session. */
  synchronized Connection retain() {
    users++;
    return this;
  }

  synchronized void release() {
    users--;
    closeIfUnused();
  }

  /** Makes the client's further calls use another connection. */
  synchronized void retire() {
    isRetired = true;
    closeIfUnused();
  }

  synchronized boolean isRetired() {
    return isRetired;
  }

  /** Retires the connection after an error that another broker, a new certificate or a new login may overcome. */
  void retireAfter(Status.Code code) {
    if (code == Status.Code.UNAVAILABLE || code == Status.Code.UNAUTHENTICATED) {
      retire();
    }
  }

  private void closeIfUnused() {
    if (isRetired && users == 0) {
      channel.shutdownNow();
    }
  }
}
