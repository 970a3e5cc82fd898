package dev.weir.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.protobuf.ByteString;
import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.Metadata;
import io.grpc.Status;
import java.security.GeneralSecurityException;
import java.util.Base64;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import weir.v1.SecurityOuterClass.SaslRequest;
import weir.v1.SecurityOuterClass.SaslResponse;
import weir.v1.SessionGrpc;

/** Proves a password to one broker with SCRAM. */
final class Login extends ClientCall.Listener<SaslResponse> {
  /** Brokers delay an exchange after many failures. */
  private static final int TIMEOUT_SECONDS = 10;

  private final CompletableFuture<String> authorization = new CompletableFuture<>();
  private final ClientCall<SaslRequest, SaslResponse> call;
  private final Scram scram;
  private boolean hasSentProof;

  private Login(Channel channel, int bits, String user, String password) {
    var options = CallOptions.DEFAULT.withDeadlineAfter(TIMEOUT_SECONDS, TimeUnit.SECONDS);
    call = channel.newCall(SessionGrpc.getAuthenticateMethod(), options);
    scram = new Scram(bits, user, password, UUID.randomUUID().toString());
  }

  /** Returns the value of the metadata {@code authorization} for calls to this broker. */
  static CompletableFuture<String> logIn(Channel channel, String user, String password) {
    return new Login(channel, 256, user, password).start().exceptionallyCompose(error ->
        switch (((WeirException) error).code()) {
          // The listener does not offer SCRAM.
          case FAILED_PRECONDITION -> CompletableFuture.completedFuture(
              "Basic " + Base64.getEncoder().encodeToString((user + ":" + password).getBytes(UTF_8)));
          // A broker does not reveal which mechanisms a user has.
          case UNAUTHENTICATED -> new Login(channel, 512, user, password).start();
          default -> CompletableFuture.failedFuture(error);
        });
  }

  private synchronized CompletableFuture<String> start() {
    var data = ByteString.copyFromUtf8(scram.first());
    call.start(this, new Metadata());
    call.sendMessage(SaslRequest.newBuilder().setMechanism(scram.mechanism()).setData(data).build());
    call.request(2);
    return authorization;
  }

  @Override
  public synchronized void onMessage(SaslResponse response) {
    try {
      if (hasSentProof) {
        scram.verify(response.getData().toStringUtf8());
        authorization.complete("Bearer " + response.getToken());
        return;
      }

      var proof = ByteString.copyFromUtf8(scram.prove(response.getData().toStringUtf8()));
      call.sendMessage(SaslRequest.newBuilder().setData(proof).build());
      call.halfClose();
      hasSentProof = true;
    } catch (GeneralSecurityException | IllegalArgumentException error) {
      String description = "the broker's SCRAM answer is invalid: " + error.getMessage();
      authorization.completeExceptionally(new WeirException(Status.Code.UNAUTHENTICATED, "", description));
      call.cancel(description, error);
    }
  }

  @Override
  public void onClose(Status status, Metadata trailers) {
    authorization.completeExceptionally(status.isOk()
        ? WeirException.unavailable("the SCRAM exchange ended early")
        : WeirException.of(status, trailers));
  }
}
