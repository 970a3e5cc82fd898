// Tests with a broker of what only Go has: contexts, goroutines and iterators. The scenarios of all
// languages are in tests/clients/packages.

package weir_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime/pprof"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	weir "weir.dev/client"
	"weir.dev/client/weirtest"
	"weir.dev/client/weirv1"
)

// fixture has a client, and a topic and a keyShared subscription with the same name.
type fixture struct {
	*weir.Client
	name   string
	ctx    context.Context
	cancel context.CancelFunc
}

func TestWithABroker(t *testing.T) {
	weirtest.Start(t).Setenv(t)
	for name, test := range map[string]func(*testing.T, fixture){
		"keys-stay-in-order-through-failures":             keysStayInOrder,
		"the-context-of-a-kept-message-lasts":             keptContextLasts,
		"the-context-ends-with-the-lease":                 contextEndsWithLease,
		"a-commit-does-not-end-its-own-context":           commitKeepsContext,
		"concurrent-requests-get-their-own-replies":       requestsGetOwnReplies,
		"conn-is-a-channel-whose-calls-follow-the-client": connIsAChannel,
		"a-loop-over-read-may-break-and-may-begin-again":  readMayBreak,
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			client, err := weir.NewClient(weir.Config{})
			weir.Equal(t, err, nil)
			defer client.Close()
			weir.Equal(t, client.CreateTopic(ctx, name, &weir.TopicSpec{Partitions: 2}), nil)
			weir.Equal(t, client.CreateSubscription(ctx, name, &weir.SubscriptionSpec{Topic: name, Mode: weir.KeyShared}), nil)

			test(t, fixture{client, name, ctx, cancel})
			weir.Equal(t, errors.Is(ctx.Err(), context.DeadlineExceeded), false)
			weir.Equal(t, client.Close(), nil)
			expectNoGoroutines(t)
		})
	}
}

func expectNoGoroutines(t *testing.T) {
	var stacks strings.Builder
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		stacks.Reset()
		weir.Equal(t, pprof.Lookup("goroutine").WriteTo(&stacks, 1), nil)
		if !strings.Contains(stacks.String(), "weir.dev/client.") && !strings.Contains(stacks.String(), "google.golang.org/grpc") {
			return
		}
	}
	t.Fatal("goroutines outlast their client:\n", &stacks)
}

func (f fixture) publish(t *testing.T, count int) {
	var messages []*weir.Message
	for number := range count {
		messages = append(messages, &weir.Message{Key: []byte("k"), Value: fmt.Append(nil, number)})
	}
	_, err := f.Publish(f.ctx, f.name, messages...)
	weir.Equal(t, err, nil)
}

// expectAcknowledged checks the messages of all partitions, through the stubs.
func (f fixture) expectAcknowledged(t *testing.T, count uint64) {
	var sum uint64
	for partition := range uint32(2) {
		request := &weirv1.GetPositionRequest{Subscription: f.name, Partition: &partition}
		position, err := weirv1.NewSubscriberClient(f.Conn()).GetPosition(t.Context(), request)
		weir.Equal(t, err, nil)
		sum += position.Offset
	}
	weir.Equal(t, sum, count)
}

func keysStayInOrder(t *testing.T, f fixture) {
	const keys, each = 8, 300
	publisher := f.Publisher(f.name, weir.BufferBytes(20_000))
	var publishing sync.WaitGroup
	for key := range byte(keys) {
		publishing.Go(func() {
			for number := range each {
				publisher.Publish(f.ctx, &weir.Message{Key: []byte{key}, Value: fmt.Append(nil, number)})
			}
		})
	}
	publishing.Wait()
	weir.Equal(t, publisher.Flush(f.ctx), nil)

	var next [keys]int
	var handled atomic.Int64
	weir.Equal(t, f.Subscribe(f.ctx, f.name, func(ctx context.Context, got *weir.ReceivedMessage) error {
		expected := &next[got.Message.Key[0]]
		if string(got.Message.Value) != strconv.Itoa(*expected) {
			t.Errorf("got %v instead of %d", got, *expected)
			f.cancel()
		}
		if *expected%100 == 50 && got.DeliveryAttempt == 1 {
			return errors.New("not yet")
		}

		*expected++
		if handled.Add(1) == keys*each {
			f.cancel()
		}
		if *expected%3 == 0 {
			go weir.Keep(ctx).Ack()
		}
		return nil
	}, weir.Concurrency(4)), nil)
	f.expectAcknowledged(t, keys*each)
}

func keptContextLasts(t *testing.T, f fixture) {
	_, err := f.Publish(f.ctx, f.name, &weir.Message{Key: []byte("a")}, &weir.Message{Key: []byte("b")})
	weir.Equal(t, err, nil)

	var first context.Context
	var kept weir.Kept
	weir.Equal(t, f.Subscribe(f.ctx, f.name, func(ctx context.Context, _ *weir.ReceivedMessage) error {
		if first == nil {
			first = ctx
			kept = weir.Keep(context.WithoutCancel(ctx))
			return nil
		}

		weir.Equal(t, first.Err(), nil)
		kept.Ack()
		weir.Equal(t, first.Err(), context.Canceled)

		f.cancel()
		<-ctx.Done()
		return nil
	}), nil)
	f.expectAcknowledged(t, 2)
}

func contextEndsWithLease(t *testing.T, f fixture) {
	f.publish(t, 1)
	weir.Equal(t, f.Subscribe(f.ctx, f.name, func(ctx context.Context, _ *weir.ReceivedMessage) error {
		derived, cancel := context.WithCancel(ctx)
		defer cancel()
		<-derived.Done()
		weir.Equal(t, context.Cause(derived), weir.ErrLeaseEnded)

		f.cancel()
		return ctx.Err()
	}, weir.LeaseMax(time.Millisecond)), nil)
}

// Every other message is acknowledged by its return, which a later commit may overtake.
func commitKeepsContext(t *testing.T, f fixture) {
	const count = 60
	f.publish(t, count)
	producer, err := f.Transactional(f.ctx, "worker")
	weir.Equal(t, err, nil)

	weir.Equal(t, f.Subscribe(f.ctx, f.name, func(ctx context.Context, got *weir.ReceivedMessage) error {
		if got.Offset%2 == 0 {
			return nil
		}

		transaction := producer.Begin()
		transaction.WaitApplied = true
		transaction.Ack(f.name, got)
		weir.Equal(t, transaction.Commit(ctx), nil)
		weir.Equal(t, ctx.Err(), nil)

		if got.Offset == count-1 {
			f.cancel()
		}
		return nil
	}), nil)
	f.expectAcknowledged(t, count)
}

func requestsGetOwnReplies(t *testing.T, f fixture) {
	var requesting sync.WaitGroup
	for number := range 20 {
		requesting.Go(func() {
			reply, err := f.Request(f.ctx, f.name, &weir.Message{Value: fmt.Append(nil, number)})
			if string(reply.GetValue()) != strconv.Itoa(number) {
				t.Errorf("request %d got %v, %v", number, reply, err)
			}
		})
	}
	go func() {
		requesting.Wait()
		f.cancel()
	}()

	weir.Equal(t, f.Subscribe(f.ctx, f.name, func(ctx context.Context, got *weir.ReceivedMessage) error {
		return f.Reply(ctx, got, &weir.Message{Value: got.Message.Value})
	}, weir.Concurrency(4)), nil)
}

func readMayBreak(t *testing.T, f fixture) {
	f.publish(t, 3)
	messages := f.Read(f.ctx, f.name, weir.Follow())

	var values string
	for range 2 {
		for got, err := range messages {
			weir.Equal(t, err, nil)
			values += string(got.Message.Value)
			if got.Offset == 1 {
				break
			}
		}
	}
	weir.Equal(t, values, "0101")
}

func connIsAChannel(t *testing.T, f fixture) {
	client, err := weir.NewClient(weir.Config{Servers: "unix:" + t.TempDir() + "/absent," + os.Getenv("WEIR_SERVER")})
	weir.Equal(t, err, nil)
	first := client.Conn().(*grpc.ClientConn)
	_, err = client.Publish(f.ctx, f.name, &weir.Message{})
	weir.Equal(t, err, nil)
	weir.Equal(t, client.Conn().(*grpc.ClientConn).GetState(), connectivity.Ready)

	stream, err := weirv1.NewLogClient(first).Read(f.ctx, &weirv1.ReadRequest{Topic: f.name})
	weir.Equal(t, err, nil)
	_, err = stream.Recv()
	weir.Equal(t, err, nil)

	weir.Equal(t, client.Close(), nil)
	weir.Equal(t, first.GetState(), connectivity.Shutdown)
	weir.Equal(t, client.Conn().(*grpc.ClientConn).GetState(), connectivity.Shutdown)
}

func TestContextsLimitTheWaitsOfAPublisher(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	weir.Equal(t, err, nil)
	defer silent.Close()
	client, err := weir.NewClient(weir.Config{Servers: silent.Addr().String()})
	weir.Equal(t, err, nil)
	defer client.Close()

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	publisher := client.Publisher("orders", weir.BufferBytes(1))
	buffered := publisher.Publish(ended, &weir.Message{})
	_, err = publisher.Publish(ended, &weir.Message{}).Wait(t.Context())
	weir.Equal(t, errors.Is(err, context.Canceled), true)
	weir.Equal(t, publisher.Flush(ended), context.Canceled)

	weir.Equal(t, strings.HasPrefix(publisher.Close(ended).Error(), "2 of the messages"), true)
	for _, future := range []weir.Future{buffered, publisher.Publish(t.Context(), &weir.Message{})} {
		_, err = future.Wait(t.Context())
		weir.Equal(t, errors.Is(err, weir.ErrClosed), true)
	}
}
