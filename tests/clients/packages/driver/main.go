// Lets a test control the Go client through lines of text. conftest.py describes them.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"go.opentelemetry.io/otel/propagation"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	weir "weir.dev/client"
	_ "weir.dev/client/otel"
)

var (
	topic        = flag.String("publish", "", "")
	tracedTopic  = flag.String("trace", "", "")
	subscription = flag.String("subscribe", "", "")
	producerID   = flag.String("transact", "", "")
	groupName    = flag.String("group", "", "")
	timeout      = flag.Float64("timeout", 60, "")
	catches      = flag.Bool("catch", false, "")
	leaseMax     = flag.Float64("lease-max", 3600, "")
	input        = bufio.NewScanner(os.Stdin)
)

func seconds(count float64) time.Duration {
	return time.Duration(count * float64(time.Second))
}

func publish(client *weir.Client) error {
	for input.Scan() {
		ctx, cancel := context.WithTimeout(context.Background(), seconds(*timeout))
		headers := []*weir.Header{{Name: "h", Value: []byte("v")}}
		stored, err := client.Publish(ctx, *topic, &weir.Message{Key: []byte("k"), Value: input.Bytes(), Headers: headers})
		cancel()
		if err != nil {
			return err
		}
		fmt.Println("stored", stored.BaseOffset)
	}
	return nil
}

func publishTraced(client *weir.Client) error {
	parent := propagation.MapCarrier{"traceparent": "00-aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa-bbbbbbbbbbbbbbbb-01", "tracestate": "a=1"}
	ctx := propagation.TraceContext{}.Extract(context.Background(), parent)
	ctx, span := sdk.NewTracerProvider().Tracer("driver").Start(ctx, "publish")
	defer span.End()
	message := &weir.Message{}
	own := &weir.Message{Headers: []*weir.Header{{Name: "traceparent", Value: []byte("own")}}}
	_, inside := client.Publish(ctx, *tracedTopic, message, own)
	_, outside := client.Publish(context.Background(), *tracedTopic, message)
	fmt.Printf("%s-%s\n", span.SpanContext().TraceID(), span.SpanContext().SpanID())
	return errors.Join(inside, outside)
}

func handle(_ context.Context, got *weir.ReceivedMessage) error {
	fmt.Println("got", string(got.Message.Value), got.DeliveryAttempt)
	input.Scan()
	return outcomeOf(input.Text())
}

func outcomeOf(verb string) error {
	switch verb {
	case "ack":
		return nil
	case "reject":
		return weir.Reject("unreadable")
	default:
		return errors.New("the handler fails")
	}
}

func commit(ctx context.Context, transaction *weir.Transaction) error {
	for _, topic := range strings.Fields(input.Text()) {
		transaction.Publish(topic, &weir.Message{Value: []byte("x")})
	}
	transaction.WaitApplied = true
	err := transaction.Commit(ctx)
	if err == nil {
		fmt.Println("committed")
	}
	failure, _ := errors.AsType[*weir.Error](err)
	for name, outcome := range map[string]error{"aborted": weir.ErrAborted, "unknown": weir.ErrOutcomeUnknown, "fenced": weir.ErrFenced} {
		if errors.Is(err, outcome) {
			fmt.Println(name, failure.Reason)
		}
	}
	return err
}

func transact(client *weir.Client) error {
	ctx := context.Background()
	producer, err := client.Transactional(ctx, *producerID)
	if err != nil {
		return err
	}
	if *subscription != "" {
		return client.Subscribe(ctx, *subscription, func(ctx context.Context, got *weir.ReceivedMessage) error {
			fmt.Println("got", string(got.Message.Value), got.DeliveryAttempt)
			transaction := producer.Begin()
			transaction.Ack(*subscription, got)
			input.Scan()
			if err := commit(ctx, transaction); !*catches {
				return err
			}
			return nil
		})
	}
	for input.Scan() {
		_ = commit(ctx, producer.Begin()) // it has printed the outcome
	}
	return nil
}

func answerCheck(_ context.Context, question *weir.Question) weir.Decision {
	fmt.Println("asked", question.Id, question.Topic, string(question.Message.Value))
	switch question.Id {
	case "commit":
		return weir.Commit
	case "rollback":
		return weir.Rollback
	default:
		return weir.Unknown
	}
}

func decide(group weir.ProducerGroup) (err error) {
	ctx := context.Background()
	for input.Scan() {
		switch verb, id, _ := strings.Cut(input.Text(), " "); verb {
		case "prepare":
			half := &weir.HalfMessage{ID: id, CheckAfter: time.Millisecond, CheckInterval: time.Second, ChecksMax: 1}
			half.Publish("orders", &weir.Message{Value: []byte(id)})
			half.Publish("payments", &weir.Message{Value: []byte(id)})
			err = group.Prepare(ctx, half)
		case "commit":
			err = group.Commit(ctx, id)
		case "rollback":
			err = group.Rollback(ctx, id)
		default:
			err = group.AnswerChecks(ctx, answerCheck)
		}
		if err != nil {
			return err
		}
		fmt.Println("done")
	}
	return nil
}

func run() error {
	client, err := weir.NewClient(weir.Config{})
	if err != nil {
		return err
	}
	defer client.Close()

	switch {
	case *topic != "":
		return publish(client)
	case *producerID != "":
		return transact(client)
	case *groupName != "":
		return decide(client.ProducerGroup(*groupName))
	case *tracedTopic != "":
		return publishTraced(client)
	case *publisherTopic != "":
		return publishWithoutWaiting(client)
	case *workSubscription != "":
		return work(client)
	case *respondSubscription != "":
		return respond(client)
	case *requestTopic != "":
		return request(client)
	case *readTopic != "":
		return read(client)
	case *createdName != "":
		return create(client)
	default:
		return subscribe(client, *subscription, handle)
	}
}

// subscribe prints `stopping` once no further handler can start, and before the last line.
func subscribe(client *weir.Client, name string, handler weir.Handler) error {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM)
	printed := make(chan struct{})
	go func() {
		<-signals
		stop()
		fmt.Println("stopping")
		close(printed)
	}()

	options := []weir.SubscribeOption{weir.LeaseMax(seconds(*leaseMax)), weir.Concurrency(*concurrency)}
	if *prefetch > 0 {
		options = append(options, weir.Prefetch(uint32(*prefetch)))
	}
	err := client.Subscribe(ctx, name, handler, options...)
	if err == nil {
		<-printed
	}
	return err
}

func main() {
	flag.Parse()
	if err := run(); err != nil {
		fmt.Printf("error %q\n", err)
	} else {
		fmt.Println("ended")
	}
}
