// Serves the calls that a program makes on Client.Conn.

package weir

import (
	"context"
	"slices"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

type sessionMark struct{ grpc.EmptyCallOption }

// inSession marks a call that has its connection and its credential.
var inSession grpc.CallOption = sessionMark{}

// stubConnection opens a session for each call of the user's own stubs. Errors remain those of gRPC.
type stubConnection struct{ client *Client }

// interceptors make a channel pass all calls without a session to c.
func (c stubConnection) interceptors() []grpc.DialOption {
	unary := func(ctx context.Context, method string, request, response any, channel *grpc.ClientConn, next grpc.UnaryInvoker, options ...grpc.CallOption) error {
		if slices.Contains(options, inSession) {
			return next(ctx, method, request, response, channel, options...)
		}
		return c.Invoke(ctx, method, request, response, options...)
	}

	stream := func(ctx context.Context, kind *grpc.StreamDesc, channel *grpc.ClientConn, method string, next grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
		if slices.Contains(options, inSession) {
			return next(ctx, kind, channel, method, options...)
		}
		return c.NewStream(ctx, kind, method, options...)
	}
	return []grpc.DialOption{grpc.WithUnaryInterceptor(unary), grpc.WithStreamInterceptor(stream)}
}

func (c stubConnection) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	session, finish, err := c.open(ctx)
	if err != nil {
		return err
	}

	err = session.Invoke(ctx, method, request, response, options...)
	finish(err)
	return err
}

func (c stubConnection) NewStream(ctx context.Context, kind *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	session, finish, err := c.open(ctx)
	if err != nil {
		return nil, err
	}

	stream, err := session.NewStream(ctx, kind, method, append(slices.Clip(options), grpc.OnFinish(finish))...)
	if err != nil {
		finish(err)
	}
	return stream, err
}

// open returns a session, and the function that takes the outcome of its call.
func (c stubConnection) open(ctx context.Context) (*session, func(error), error) {
	session, err := c.client.openSession()
	if err != nil {
		return nil, nil, status.Error(codes.Canceled, err.Error())
	}

	var once sync.Once
	finish := func(err error) {
		once.Do(func() {
			_ = session.conclude(err) // the stub returns the original
			session.release()
		})
	}
	if err = session.authorize(ctx); err != nil {
		finish(err)
	}
	return session, finish, err
}
