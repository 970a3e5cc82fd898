// Request and reply. A request is an ordinary message, and its reply goes to an inbox at a broker.

package weir

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"weir.dev/client/weirv1"
)

const (
	replyToHeader     = "weir-reply-to"
	correlationHeader = "weir-correlation-id"
	// An inbox ends with its broker. Waiting for that broker any longer would only block the responder.
	inboxLostAfter = 10 * time.Second
)

// Request publishes a message, and returns the first reply to it. It ends with the context, or after
// a minute if that has no deadline. It is then unknown whether the request was processed.
func (c *Client) Request(ctx context.Context, topic string, message *Message) (*Message, error) {
	ctx, cancel := withDefaultDeadline(ctx)
	defer cancel()

	id := rand.Text()
	replies := make(chan *Message, 1)
	c.requests.Store(id, replies)
	defer c.requests.Delete(id)

	// Each attempt names the inbox of its own connection, and any of them may be the one that is stored.
	var connections []*connection
	defer func() {
		for _, connection := range connections {
			c.connections.release(connection)
		}
	}()

	message = correlated(ctx, message, id)
	request := &weirv1.PublishRequest{Topic: topic, Messages: []*Message{message}, MessageId: id}
	err := c.repeat(ctx, respondWithin, func(ctx context.Context, session *session) error {
		address, err := session.inboxAddress(ctx)
		if err != nil {
			return err
		}
		c.connections.retain(session.connection)
		connections = append(connections, session.connection)

		SetHeader(message, replyToHeader, address)
		_, err = weirv1.NewPublisherClient(session).Publish(ctx, request)
		return err
	})
	if err != nil {
		return nil, err
	}
	return c.awaitReply(ctx, topic, replies)
}

func (c *Client) awaitReply(ctx context.Context, topic string, replies <-chan *Message) (*Message, error) {
	select {
	case reply := <-replies:
		return reply, nil
	case <-c.connections.closed:
		return nil, ErrClosed
	case <-ctx.Done():
		code := status.FromContextError(ctx.Err()).Code()
		return nil, errors.Join(ctx.Err(), &Error{Code: code, Message: "no reply from the consumers of " + topic})
	}
}

// Reply sends the reply to a request. It also succeeds if the requester has left, and fails with
// the reason NO_REPLY_TO if the message is no request.
func (c *Client) Reply(ctx context.Context, request *ReceivedMessage, reply *Message) error {
	address, hasAddress := HeaderValue(request.GetMessage(), replyToHeader)
	id, hasID := HeaderValue(request.GetMessage(), correlationHeader)
	if !hasAddress || !hasID || !utf8.ValidString(address) {
		text := "the message requests no reply; that needs the headers " + replyToHeader + " and " + correlationHeader
		return &Error{Code: codes.InvalidArgument, Reason: "NO_REPLY_TO", Message: text}
	}

	addressed := &weirv1.ReplyRequest{Address: address, Message: correlated(ctx, reply, id)}
	began := clock()
	return c.repeat(ctx, respondWithin, func(ctx context.Context, session *session) error {
		_, err := weirv1.NewRequesterClient(session).Reply(ctx, addressed)
		if status.Code(err) == codes.NotFound || (clock()-began > inboxLostAfter && errorOfCall(err).Reason == "NO_INBOX") {
			return nil
		}
		return err
	})
}

// correlated returns a copy of a message with a correlation id.
func correlated(ctx context.Context, message *Message, id string) *Message {
	message = proto.CloneOf(cmp.Or(message, &Message{}))
	SetHeader(message, correlationHeader, id)
	return addTrace(message, traceHeaders(ctx))
}

// inbox receives the replies of one connection. So requests leave a frozen broker with their inbox.
type inbox struct {
	opened  chan struct{} // closed once the address is set
	ended   chan struct{} // closed once the error is set
	address string
	err     error
}

// inboxAddress opens the inbox of the session's connection, unless it is open.
func (s *session) inboxAddress(ctx context.Context) (string, error) {
	if last := s.connection.inbox.Load(); last == nil || isDone(last.ended) {
		next := &inbox{opened: make(chan struct{}), ended: make(chan struct{})}
		if s.connection.inbox.CompareAndSwap(last, next) {
			go func() {
				next.err = next.receive(s)
				close(next.ended)
			}()
		}
	}

	inbox := s.connection.inbox.Load()
	select {
	case <-inbox.opened:
		return inbox.address, nil
	case <-inbox.ended:
		return "", inbox.err
	case <-ctx.Done():
		return "", status.FromContextError(ctx.Err()).Err()
	}
}

// receive passes replies to their requests, at most until the connection is closed.
func (i *inbox) receive(session *session) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	stream, err := weirv1.NewRequesterClient(session).Inbox(ctx, &weirv1.InboxRequest{})
	if err != nil {
		return err
	}
	session.keepRenewed(ctx, stream)

	first, err := stream.Recv()
	if err != nil {
		return err
	}
	i.address = first.Address
	close(i.opened)

	for {
		reply, err := stream.Recv()
		if err != nil {
			return err
		}
		id, _ := HeaderValue(reply.Message, correlationHeader)
		if replies, isAwaited := session.client.requests.LoadAndDelete(id); isAwaited {
			replies.(chan *Message) <- reply.Message
		}
	}
}
