package dev.weir.client;

import static dev.weir.client.EventLoop.LOG;
import static java.lang.System.Logger.Level.WARNING;

import io.grpc.Metadata;
import io.grpc.Status;
import weir.v1.SecurityOuterClass.RenewRequest;
import weir.v1.SessionGrpc;

/** Shows each new credential to the broker of a stream, which otherwise ends with the previous credential. */
final class Session {
  private static final Metadata.Key<String> ID = Connection.metadataKey("weir-session");

  private record Credential(String secret, String certificate) {}

  private final Brokers brokers;
  private final Connection connection;
  private final boolean reusesLogin;
  private final Credential first;
  private Credential shown;
  private String id;
  private boolean isRenewing;

  Session(Brokers brokers, Connection connection, String secret) {
    this.brokers = brokers;
    this.connection = connection;
    reusesLogin = connection.isLoggedIn();
    first = new Credential(secret, connection.certificate);
    shown = first;
  }

  void begin(Metadata headers) {
    id = headers.get(ID);
  }

  /** Returns true if a new connection would have another credential. A broker forgets logins when it restarts. */
  boolean mayBeOutdated() {
    return reusesLogin || !current().equals(first);
  }

  void renewIfChanged() {
    if (id == null || isRenewing) {
      return;
    }
    Credential credential = current();
    if (credential.equals(shown)) {
      return;
    }

    var call = new Call<>(brokers, connectionFor(credential), SessionGrpc.getRenewMethod(), response -> {},
        error -> onRenewed(credential, error));
    call.sendLast(RenewRequest.newBuilder().addSessions(id).build());
    isRenewing = true;
  }

  private Connection connectionFor(Credential credential) {
    if (!credential.secret().isEmpty()) {
      return connection.retain();
    }

    // Only a handshake can show a certificate.
    Connection temporary = brokers.connect(connection.address).retain();
    temporary.retire();
    return temporary;
  }

  private void onRenewed(Credential credential, WeirException error) {
    isRenewing = false;
    if (error == null) {
      shown = credential;
    } else if (error.code() == Status.Code.FAILED_PRECONDITION) {
      LOG.log(WARNING, "a stream will end with its previous credential: " + error.getMessage());
      shown = credential;
    }
  }

  private Credential current() {
    return new Credential(brokers.settings.secret(), brokers.settings.certificate());
  }
}
