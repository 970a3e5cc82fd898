// Gives calls their credential, and draws the conclusions from their errors.

package weir

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"weir.dev/client/weirv1"
)

// secretInterval is the time between two looks at the token or password of a stream.
const secretInterval = 500 * time.Millisecond

// session is a connection with the credential of one attempt. The stubs of weirv1 accept it.
type session struct {
	client     *Client
	connection *connection
	began      time.Duration
	// The token or the password, as it was in its file.
	secret        string
	authorization string
	// An earlier call has obtained the authorization with the password.
	reusesLogin bool
}

func (c *Client) openSession() (*session, error) {
	connection, err := c.connections.acquire()
	return &session{client: c, connection: connection, began: clock()}, err
}

func (s *session) release() {
	s.client.connections.release(s.connection)
}

func (s *session) authorize(ctx context.Context) error {
	settings := &s.client.settings
	s.secret = settings.secret().read()
	if settings.password != nil {
		return s.connection.login.authorize(ctx, s)
	}
	if settings.token != nil {
		s.authorization = "Bearer " + s.secret
	}
	return nil
}

func (s *session) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	return s.connection.channel.Invoke(ctx, method, request, response, s.withCredential(options)...)
}

func (s *session) NewStream(ctx context.Context, kind *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	return s.connection.channel.NewStream(ctx, kind, method, s.withCredential(options)...)
}

func (s *session) withCredential(options []grpc.CallOption) []grpc.CallOption {
	metadata := callMetadata{"weir-client": s.client.settings.name}
	if zone := s.client.settings.zone; zone != "" {
		metadata["weir-zone"] = zone
	}
	if s.authorization != "" {
		metadata["authorization"] = s.authorization
	}
	return append([]grpc.CallOption{inSession, grpc.PerRPCCredentials(metadata)}, options...)
}

type callMetadata map[string]string

func (m callMetadata) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return m, nil
}

// RequireTransportSecurity is false, because Config.resolve has checked where a secret may go.
func (callMetadata) RequireTransportSecurity() bool { return false }

// conclude converts the error of a call to ErrClosed or an *Error, and leaves a broker that has failed.
func (s *session) conclude(err error) error {
	if err == nil {
		s.connection.silentSince.Store(0)
		return nil
	}
	if s.client.connections.isClosed() {
		return ErrClosed
	}
	if converted, ok := errors.AsType[*Error](err); ok {
		if converted == errSilent {
			s.client.connections.leave(s.connection)
		}
		return converted
	}

	failure := errorOfCall(err)
	if failure.Code == codes.Unavailable || (failure.Code == codes.DeadlineExceeded && s.isFrozen()) {
		s.client.connections.leave(s.connection)
	}
	if failure.Code != codes.Unauthenticated {
		return failure
	}

	// The token of a login ends when its broker restarts.
	s.connection.login.forget(s.authorization)
	if s.reusesLogin || s.client.settings.secret().read() != s.secret {
		return &Error{Code: codes.Unavailable, Message: "the token was outdated; retry"}
	}
	failure.Message += "; " + s.client.settings.identityAdvice()
	return failure
}

// isFrozen records a timeout. Timeouts add up, so that callers with short deadlines leave a frozen
// broker, too. The margin allows for a deadline that was set just before the session began.
func (s *session) isFrozen() bool {
	s.connection.silentSince.CompareAndSwap(0, int64(s.began))
	since := min(s.began, time.Duration(s.connection.silentSince.Load()))
	return clock()-since >= respondWithin*9/10
}

// keepRenewed waits until the broker has accepted a stream. From then on, it shows each new
// credential to that broker, because the stream would otherwise end with the previous one.
func (s *session) keepRenewed(ctx context.Context, stream grpc.ClientStream) {
	header, _ := stream.Header() // Recv returns its error
	ids := header.Get("weir-session")
	if len(ids) == 0 || s.secret == "" {
		return
	}

	go func() {
		shown := s.secret
		for sleep(ctx, secretInterval) {
			if current := s.client.settings.secret().read(); current != shown && s.renew(ctx, ids) {
				shown = current
			}
		}
	}()
}

// renew returns false if it should be repeated.
func (s *session) renew(ctx context.Context, ids []string) bool {
	ctx, cancel := context.WithTimeout(ctx, settleWithin)
	defer cancel()

	renewed := &session{client: s.client, connection: s.connection}
	err := renewed.authorize(ctx)
	if err == nil {
		_, err = weirv1.NewSessionClient(renewed).Renew(ctx, &weirv1.RenewRequest{Sessions: ids})
	}
	if status.Code(err) == codes.FailedPrecondition {
		s.client.settings.log.Warn("the stream will end with its previous credential", "error", err)
		return true
	}
	return err == nil
}
