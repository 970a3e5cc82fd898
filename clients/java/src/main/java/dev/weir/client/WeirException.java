package dev.weir.client;

import static dev.weir.client.EventLoop.LOG;
import static java.lang.System.Logger.Level.WARNING;

import com.google.protobuf.InvalidProtocolBufferException;
import com.google.rpc.ErrorInfo;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.protobuf.StatusProto;
import java.util.Objects;
import weir.v1.Weir;

/** The error of a call or of a message. */
public class WeirException extends RuntimeException {
  private static final long serialVersionUID = 1;
  private static final String UPGRADE = "; publishers and readers need brokers of version 0.3.0 or newer";

  private final Status.Code code;
  private final String reason;
  private final String description;

  /** Creates an error, for example for a mock. The reason may be empty. */
  public WeirException(Status.Code code, String reason, String description) {
    super((reason.isEmpty() ? code.name() : reason) + ": " + description);
    this.code = code;
    this.reason = reason;
    this.description = description;
  }

  /** Repeats an error with a prefix, and with the stack trace of this thread. */
  WeirException(String prefix, WeirException cause) {
    this(cause.code, cause.reason, prefix + cause.description);
    initCause(cause);
  }

  /** Returns the gRPC code. */
  public Status.Code code() {
    return code;
  }

  /** Returns the stable name of the cause, such as {@code NO_TOPIC}. It is empty if no broker has answered. */
  public String reason() {
    return reason;
  }

  /** Returns true if the same call may succeed later. A publish with such an error may have been stored. */
  public boolean isTransient() {
    return switch (code) {
      case ABORTED, CANCELLED, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, UNAVAILABLE, UNKNOWN -> true;
      case INTERNAL -> reason.isEmpty(); // the stream was reset
      default -> reason.equals("EXPIRED");
    };
  }

  static WeirException of(Weir.Error error) {
    return new WeirException(Status.fromCodeValue(error.getCode()).getCode(), error.getReason(), error.getMessage());
  }

  static WeirException of(Status status, Metadata trailers) {
    if (status.getCause() instanceof WeirException loginError) {
      return loginError;
    }

    String reason = reasonIn(status, trailers);
    String description = Objects.requireNonNullElse(status.getDescription(), "the call has failed");
    String cause = status.getCause() == null ? "" : " (" + status.getCause() + ")";
    String remedy = switch (status.getCode()) {
      case UNAUTHENTICATED -> "; check the password, the certificate, or that WEIR_TOKEN_FILE or the pod's volume has "
          + "a current token with the audience of this cluster";
      case UNAVAILABLE -> reason.isEmpty()
          ? "; if this persists, check WEIR_SERVER, and that WEIR_CA_FILE or the pod's volume has the cluster's CA"
          : "";
      case UNIMPLEMENTED -> UPGRADE;
      case PERMISSION_DENIED -> description.contains("this port does not have the method") ? UPGRADE : "";
      default -> "";
    };
    return new WeirException(status.getCode(), reason, description + cause + remedy);
  }

  private static String reasonIn(Status status, Metadata trailers) {
    try {
      for (var detail : StatusProto.fromStatusAndTrailers(status, trailers).getDetailsList()) {
        if (detail.is(ErrorInfo.class)) {
          return detail.unpack(ErrorInfo.class).getReason();
        }
      }
    } catch (InvalidProtocolBufferException | IllegalArgumentException error) {
      LOG.log(WARNING, "the details of an error cannot be decoded", error);
    }
    return "";
  }

  static WeirException unavailable(String description) {
    return new WeirException(Status.Code.UNAVAILABLE, "", description);
  }

  /** Returns a timeout, which has the reason of the last error unless that is null. */
  static WeirException timeout(String description, WeirException last) {
    if (last == null) {
      return new WeirException(Status.Code.DEADLINE_EXCEEDED, "", description);
    }
    return new WeirException(Status.Code.DEADLINE_EXCEEDED, last.reason, description + "; " + last.description);
  }

  /** Replaces an InterruptedException, and restores the thread's flag. */
  static WeirException interrupted() {
    Thread.currentThread().interrupt();
    return new WeirException(Status.Code.CANCELLED, "", "the thread was interrupted");
  }
}
