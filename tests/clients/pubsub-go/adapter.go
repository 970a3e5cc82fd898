// Adapter for cloud.google.com/go/pubsub/v2; see ../README.md.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"sync"
	"time"

	"cloud.google.com/go/pubsub/v2"
	pb "cloud.google.com/go/pubsub/v2/apiv1/pubsubpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const topics, subscriptions = "projects/default/topics/", "projects/default/subscriptions/"

type object = map[string]any

type request struct {
	ID                                             int64
	Do, Client, Address, Topic, Subscription, Dead string
	Key, Value, Ack, As                            string
	Outstanding                                    int
	DeadlineMs                                     int `json:"deadline_ms"`
}

var (
	ctx                 = context.Background()
	output, environment sync.Mutex
	publishers          sync.Map // functions that return them, by client and topic
	closers             sync.Map // by client
	held                sync.Map // unsettled messages, by ack
)

type delivery struct {
	message *pubsub.Message
	stop    func() bool
}

func write(line object) {
	output.Lock()
	defer output.Unlock()
	json.NewEncoder(os.Stdout).Encode(line)
}

func connect(r request) *pubsub.Client {
	environment.Lock()
	defer environment.Unlock()
	os.Setenv("PUBSUB_EMULATOR_HOST", r.Address)
	client, err := pubsub.NewClient(ctx, "default")
	if err != nil {
		log.Fatal(err)
	}
	return client
}

func publish(r request) (object, error) {
	open, _ := publishers.LoadOrStore(r.Client+" "+r.Topic, sync.OnceValue(func() *pubsub.Publisher {
		publisher := connect(r).Publisher(r.Topic)
		publisher.EnableMessageOrdering = true
		return publisher
	}))
	publisher := open.(func() *pubsub.Publisher)()
	message := &pubsub.Message{Data: []byte(r.Value), OrderingKey: r.Key}
	id, err := publisher.Publish(ctx, message).Get(ctx)
	if err != nil {
		publisher.ResumePublish(r.Key)
		return nil, err
	}
	var partition, offset int64
	_, err = fmt.Sscanf(id, "%d-%d", &partition, &offset)
	return object{"partition": partition, "offset": offset}, err
}

func receive(r request) {
	client := connect(r)
	subscriber := client.Subscriber(r.Subscription)
	deadline := time.Duration(r.DeadlineMs) * time.Millisecond
	subscriber.ReceiveSettings.MaxOutstandingMessages = r.Outstanding
	subscriber.ReceiveSettings.MinDurationPerAckExtension = deadline
	subscriber.ReceiveSettings.MaxDurationPerAckExtension = deadline
	open, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	closers.Store(r.Client, func() { cancel(); <-done; client.Close() })
	go func() {
		defer close(done)
		err := subscriber.Receive(open, func(_ context.Context, m *pubsub.Message) {
			ack := fmt.Sprintf("%p", m)
			held.Store(ack, delivery{m, context.AfterFunc(open, m.Nack)})
			message := object{"ack": ack, "value": string(m.Data), "attempt": m.DeliveryAttempt}
			if m.OrderingKey != "" {
				message["key"] = m.OrderingKey
			}
			write(object{"client": r.Client, "message": message})
		})
		if err != nil {
			log.Print(r.Client, ": ", err)
		}
	}()
}

func settle(r request) error {
	found, ok := held.LoadAndDelete(r.Ack)
	if !ok || !found.(delivery).stop() {
		return fmt.Errorf("the message is already settled")
	}
	how := found.(delivery).message.NackWithResult
	if r.As == "ack" {
		how = found.(delivery).message.AckWithResult
	}
	outcome, err := how().Get(ctx)
	if outcome != pubsub.AcknowledgeStatusSuccess {
		return fmt.Errorf("outcome %v: %v", outcome, err)
	}
	return err
}

func handle(r request) (_ object, err error) {
	switch r.Do {
	case "hello":
		library := "cloud.google.com/go/pubsub/v2 2.9.0"
		return object{"library": library, "can": []string{}, "deadline_ms_min": 10000}, nil
	case "publish":
		return publish(r)
	case "receive":
		receive(r)
	case "settle":
		err = settle(r)
	case "close":
		if closer, ok := closers.LoadAndDelete(r.Client); ok {
			closer.(func())()
		}
	case "subscribe":
		_, err = connect(r).SubscriptionAdminClient.CreateSubscription(ctx, &pb.Subscription{
			Name:                  subscriptions + r.Subscription,
			Topic:                 topics + r.Topic,
			EnableMessageOrdering: true,
			DeadLetterPolicy:      &pb.DeadLetterPolicy{DeadLetterTopic: topics + r.Dead},
		})
	case "rewind":
		_, err = connect(r).SubscriptionAdminClient.Seek(ctx, &pb.SeekRequest{
			Subscription: subscriptions + r.Subscription,
			Target:       &pb.SeekRequest_Time{Time: &timestamppb.Timestamp{Seconds: 1}},
		})
	default:
		err = fmt.Errorf("unknown request %q", r.Do)
	}
	return object{}, err
}

func main() {
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var r request
		if err := input.Decode(&r); err != nil {
			log.Fatal(err)
		}
		go func() {
			ok, err := handle(r)
			if err == nil {
				write(object{"id": r.ID, "ok": ok})
				return
			}
			kind := "unknown"
			if status.Code(err) == codes.InvalidArgument {
				kind = "refused"
			}
			write(object{"id": r.ID, "error": object{"kind": kind, "reason": err.Error()}})
		}()
	}
}
