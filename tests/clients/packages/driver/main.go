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
	timeout      = flag.Float64("timeout", 60, "")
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
	switch input.Text() {
	case "ack":
		return nil
	case "reject":
		return weir.Reject("unreadable")
	default:
		return errors.New("the handler fails")
	}
}

func run() error {
	client, err := weir.NewClient(weir.Config{})
	if err != nil {
		return err
	}
	defer client.Close()
	if *topic != "" {
		return publish(client)
	}
	if *tracedTopic != "" {
		return publishTraced(client)
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM)
	go func() {
		<-signals
		stop()
		fmt.Println("stopping")
	}()
	return client.Subscribe(ctx, *subscription, handle, weir.LeaseMax(seconds(*leaseMax)))
}

func main() {
	flag.Parse()
	if err := run(); err != nil {
		fmt.Printf("error %q\n", err)
	} else {
		fmt.Println("ended")
	}
}
