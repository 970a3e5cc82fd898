package weir

import (
	"cmp"
	"errors"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"weir.dev/client/weirv1"
)

// ErrClosed is the error of calls after Close of the client or of a publisher.
var ErrClosed = errors.New("the client is closed")

var errMismatch = &Error{Code: codes.Internal, Reason: "REPLY", Message: "the broker's response does not match the request"}

// Error is the error of a call. Find it with errors.As.
type Error struct {
	Code codes.Code
	// Reason is the stable name of the cause, such as NO_TOPIC. It is empty if no broker has answered.
	Reason  string
	Message string
}

func (e *Error) Error() string {
	return cmp.Or(e.Reason, e.Code.String()) + ": " + e.Message
}

// IsTransient reports whether the same call may succeed later. Such a publish may have been stored.
func (e *Error) IsTransient() bool {
	switch e.Code {
	case codes.Aborted, codes.Canceled, codes.DeadlineExceeded, codes.ResourceExhausted, codes.Unavailable, codes.Unknown:
		return true
	case codes.Internal:
		return e.Reason == "" // the stream was reset
	default:
		return e.Reason == "EXPIRED"
	}
}

func isTransient(err error) bool {
	failure, ok := errors.AsType[*Error](err)
	return ok && failure.IsTransient()
}

func errorOfCall(err error) *Error {
	answer := status.Convert(err)
	failure := &Error{Code: answer.Code(), Message: answer.Message()}
	for _, detail := range answer.Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			failure.Reason = info.Reason
		}
	}
	if failure.Code == codes.Unavailable && failure.Reason == "" {
		failure.Message += "; if this persists, check WEIR_SERVER, and that WEIR_CA_FILE, or the pod's volume, has the CA of this cluster"
	}
	return failure
}

// errorOfItem converts the error of one message or ack id.
func errorOfItem(refusal *weirv1.Error) *Error {
	return &Error{Code: codes.Code(refusal.GetCode()), Reason: refusal.GetReason(), Message: refusal.GetMessage()}
}

func hasReason(err error, reason string) bool {
	failure, ok := errors.AsType[*Error](err)
	return ok && failure.Reason == reason
}

func (e *Error) isOfOldBroker() bool {
	// Brokers deny the methods that they do not know.
	isUnknown := e.Reason == "DENIED" && strings.Contains(e.Message, "does not have the method")
	return isUnknown || e.Code == codes.Unimplemented || e.Reason == "FEATURE_NOT_ENABLED"
}

// explainOldBroker adds the remedy to the error of a call that brokers have since version 0.3.0.
func explainOldBroker(err error, feature string) error {
	failure, ok := errors.AsType[*Error](err)
	if !ok || !failure.isOfOldBroker() {
		return err
	}
	text := failure.Message + "; " + feature + " needs brokers of version 0.3.0 or newer; upgrade them, and finalize the upgrade"
	return &Error{Code: failure.Code, Reason: failure.Reason, Message: text}
}
