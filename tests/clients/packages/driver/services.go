// The lines about publishers, concurrent handlers, requests, readers and creation.

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	weir "weir.dev/client"
)

// linesMax limits the outcomes that wait to be printed.
const linesMax = 100_000

var (
	publisherTopic      = flag.String("publisher", "", "")
	bufferBytes         = flag.Int("buffer-bytes", 8<<20, "")
	workSubscription    = flag.String("work", "", "")
	concurrency         = flag.Int("concurrency", 1, "")
	prefetch            = flag.Uint("prefetch", 0, "")
	acknowledgesAtOnce  = flag.Bool("auto", false, "")
	respondSubscription = flag.String("respond", "", "")
	requestTopic        = flag.String("request", "", "")
	readTopic           = flag.String("read", "", "")
	partition           = flag.Int("partition", -1, "")
	offset              = flag.Int("offset", -1, "")
	timeMs              = flag.Int64("time-ms", -1, "")
	follows             = flag.Bool("follow", false, "")
	createdName         = flag.String("create", "", "")
)

func reasonOf(err error) string {
	if failure, ok := errors.AsType[*weir.Error](err); ok {
		return cmp.Or(failure.Reason, failure.Code.String())
	}
	return strconv.Quote(err.Error())
}

func number(text string) int {
	parsed, err := strconv.Atoi(text)
	if err != nil {
		panic(err)
	}
	return parsed
}

func messageOf(fields []string) *weir.Message {
	message := &weir.Message{Value: []byte(fields[1])}
	if fields[0] != "-" {
		message.Key = []byte(fields[0])
	}
	if size, isRepeated := strings.CutPrefix(fields[1], "*"); isRepeated {
		message.Value = bytes.Repeat([]byte("x"), number(size))
	}
	if len(fields) > 2 {
		message.DeliverAtMs = weir.After(time.Duration(number(fields[2])) * time.Millisecond)
	}
	return message
}

func printOutcome(value string, future weir.Future) {
	if position, err := future.Wait(context.Background()); err != nil {
		fmt.Println("failed", value, reasonOf(err))
	} else {
		fmt.Println("stored", value, position.Partition, position.Offset)
	}
}

func publishWithoutWaiting(client *weir.Client) error {
	prints := make(chan func(), linesMax)
	var printing sync.WaitGroup
	defer printing.Wait()
	defer close(prints)
	printing.Go(func() {
		for printLine := range prints {
			printLine()
		}
	})

	ctx := context.Background()
	publisher := client.Publisher(*publisherTopic, weir.BufferBytes(*bufferBytes), weir.PublishTimeout(seconds(*timeout)))
	for input.Scan() {
		switch input.Text() {
		case "echo":
			fmt.Println("echo")
		case "flush":
			_ = publisher.Flush(ctx) // the futures have the failures
			prints <- func() { fmt.Println("flushed") }
		default:
			fields := strings.Fields(input.Text())
			future := publisher.Publish(ctx, messageOf(fields))
			prints <- func() { printOutcome(fields[1], future) }
		}
	}
	return publisher.Close(ctx)
}

func work(client *weir.Client) error {
	var channels sync.Map
	verbsFor := func(value string) chan string {
		verbs, _ := channels.LoadOrStore(value, make(chan string, 100))
		return verbs.(chan string)
	}
	go func() {
		for input.Scan() {
			verb, value, _ := strings.Cut(input.Text(), " ")
			verbsFor(value) <- verb
		}
	}()

	return subscribe(client, *workSubscription, func(ctx context.Context, got *weir.ReceivedMessage) error {
		fmt.Println("got", string(got.Message.Value), got.DeliveryAttempt)
		if *acknowledgesAtOnce {
			return nil
		}

		verbs := verbsFor(string(got.Message.Value))
		if verb := <-verbs; verb != "keep" {
			return outcomeOf(verb)
		}
		go settleLater(weir.Keep(ctx), verbs)
		return nil
	})
}

func settleLater(kept weir.Kept, verbs <-chan string) {
	if err := outcomeOf(<-verbs); err != nil {
		kept.Nack(err)
	} else {
		kept.Ack()
	}
}

func respond(client *weir.Client) error {
	return subscribe(client, *respondSubscription, func(ctx context.Context, got *weir.ReceivedMessage) error {
		return client.Reply(ctx, got, &weir.Message{Value: bytes.ToUpper(got.Message.Value)})
	})
}

func request(client *weir.Client) error {
	for input.Scan() {
		ctx, cancel := context.WithTimeout(context.Background(), seconds(*timeout))
		reply, err := client.Request(ctx, *requestTopic, &weir.Message{Value: input.Bytes()})
		cancel()

		if err != nil {
			fmt.Println("failed", reasonOf(err))
		} else {
			fmt.Println("reply", string(reply.Value))
		}
	}
	return nil
}

func readOptions() (options []weir.ReadOption) {
	if *partition >= 0 {
		options = append(options, weir.Partition(uint32(*partition)))
	}
	if *offset >= 0 {
		options = append(options, weir.FromOffset(uint64(*offset)))
	}
	if *timeMs >= 0 {
		options = append(options, weir.FromTime(time.UnixMilli(*timeMs)))
	}
	if *follows {
		options = append(options, weir.Follow())
	}
	return options
}

func read(client *weir.Client) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	for got, err := range client.Read(ctx, *readTopic, readOptions()...) {
		if err != nil {
			return err
		}
		header, _ := weir.HeaderValue(got.Message, "h")
		fmt.Println("read", string(got.Message.Value), got.Partition, got.Offset, cmp.Or(header, "-"))
	}
	return nil
}

func create(client *weir.Client) error {
	ctx := context.Background()
	if err := client.CreateTopic(ctx, *createdName, &weir.TopicSpec{Partitions: 3}); err != nil {
		return err
	}
	if err := client.CreateSubscription(ctx, *createdName, &weir.SubscriptionSpec{Topic: *createdName, Mode: weir.Shared}); err != nil {
		return err
	}

	fmt.Println("created")
	return nil
}
