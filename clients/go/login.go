// Proves a password to the broker of a connection.

package weir

import (
	"context"
	"encoding/base64"
	"strings"
	"sync/atomic"

	"github.com/xdg-go/scram"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"weir.dev/client/weirv1"
)

// login remembers what a password has obtained, for the further calls on a connection.
type login struct {
	// A lock for which callers wait no longer than their contexts last.
	turn chan struct{}
	last atomic.Pointer[provedPassword]
}

type provedPassword struct{ password, authorization string }

func (l *login) authorize(ctx context.Context, session *session) (err error) {
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}

	if last := l.last.Load(); last != nil && last.password == session.secret {
		session.authorization = last.authorization
		session.reusesLogin = strings.HasPrefix(last.authorization, "Bearer ")
		return nil
	}

	session.authorization, err = logIn(ctx, session)
	if err == nil {
		l.last.Store(&provedPassword{session.secret, session.authorization})
	}
	return err
}

func (l *login) forget(refused string) {
	if last := l.last.Load(); last != nil && last.authorization == refused {
		l.last.CompareAndSwap(last, nil)
	}
}

// logIn returns an authorization: a token from SCRAM, or the password if the listener offers no SCRAM.
func logIn(ctx context.Context, session *session) (string, error) {
	authorization, err := exchangeSCRAM(ctx, session, "SCRAM-SHA-256", scram.SHA256)
	switch status.Code(err) {
	case codes.FailedPrecondition:
		pair := session.client.settings.user + ":" + session.secret
		return "Basic " + base64.StdEncoding.EncodeToString([]byte(pair)), nil
	case codes.Unauthenticated: // a broker does not reveal which mechanisms a user has
		return exchangeSCRAM(ctx, session, "SCRAM-SHA-512", scram.SHA512)
	default:
		return authorization, err
	}
}

func exchangeSCRAM(ctx context.Context, session *session, mechanism string, hash scram.HashGeneratorFcn) (string, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	// Brokers do not apply SASLprep.
	prover, err := hash.NewClientUnprepped(session.client.settings.user, session.secret, "")
	if err != nil {
		return "", status.Error(codes.Unauthenticated, err.Error())
	}
	stream, err := weirv1.NewSessionClient(session).Authenticate(ctx)
	if err != nil {
		return "", err
	}

	conversation := prover.NewConversation()
	response := &weirv1.SaslResponse{}
	for {
		data, err := conversation.Step(string(response.Data))
		if err != nil {
			return "", status.Errorf(codes.Unauthenticated, "the broker's SCRAM answer is invalid: %v", err)
		}
		if conversation.Valid() {
			return "Bearer " + response.Token, nil
		}

		_ = stream.Send(&weirv1.SaslRequest{Mechanism: mechanism, Data: []byte(data)}) // Recv returns its error
		mechanism = ""
		if response, err = stream.Recv(); err != nil {
			return "", err
		}
	}
}
