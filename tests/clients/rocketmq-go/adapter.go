// Adapter for RocketMQ's Go client; see ../README.md.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	rocketmq "github.com/apache/rocketmq-clients/golang/v5"
	"github.com/apache/rocketmq-clients/golang/v5/credentials"
)

type object = map[string]any

type request struct {
	Do, Client, Address, Topic, Subscription    string
	Key, Value, Tag, Tags, SQL, Handle, Ack, As string
	ID, Outstanding                             int
	DeadlineMs                                  time.Duration `json:"deadline_ms"`
	DelayMs                                     time.Duration `json:"delay_ms"`
	DeliverAtMs                                 int64         `json:"deliver_at_ms"`
	Priority                                    *int32
	Push                                        bool
	Properties                                  map[string]string
}

type held struct {
	message *rocketmq.MessageView
	outcome chan rocketmq.ConsumerResult
	end     time.Time
}

// A client is a producer or a consumer.
type client struct {
	sync.Mutex
	producer rocketmq.Producer
	simple   rocketmq.SimpleConsumer
	stop     func() error
	held     sync.Map
	isClosed atomic.Bool
	polling  sync.WaitGroup
}

var (
	clients    sync.Map
	output     sync.Mutex
	numbers    atomic.Int64
	background = context.Background()
)

func emit(line object) {
	output.Lock()
	defer output.Unlock()
	json.NewEncoder(os.Stdout).Encode(line)
}

func (r request) config() *rocketmq.Config {
	none := &credentials.SessionCredentials{}
	return &rocketmq.Config{Endpoint: r.Address, ConsumerGroup: r.Subscription, Credentials: none}
}

func (c *client) openProducer(r request) error {
	c.Lock()
	defer c.Unlock()
	if c.producer != nil {
		return nil
	}
	producer, err := rocketmq.NewProducer(r.config(), rocketmq.WithTopics(r.Topic))
	if err == nil {
		producer.SetRequestTimeout(15 * time.Second)
		err = producer.Start()
	}
	if err == nil {
		c.producer, c.stop = producer, producer.GracefulStop
	}
	return err
}

func (c *client) publish(r request) (object, error) {
	if err := c.openProducer(r); err != nil {
		return nil, err
	}
	message := &rocketmq.Message{Topic: r.Topic, Body: []byte(r.Value)}
	if r.Key != "" {
		message.SetMessageGroup(r.Key)
	}
	if r.Tag != "" {
		message.SetTag(r.Tag)
	}
	if r.Priority != nil {
		message.SetPriority(*r.Priority)
	}
	if r.DeliverAtMs > 0 {
		message.SetDelayTimestamp(time.UnixMilli(r.DeliverAtMs))
	}
	for name, value := range r.Properties {
		message.AddProperty(name, value)
	}
	receipts, err := c.producer.Send(background, message)
	if err != nil {
		return nil, err
	}
	return object{"handle": receipts[0].RecallHandle}, nil
}

func (c *client) hold(r request, message *rocketmq.MessageView) chan rocketmq.ConsumerResult {
	ack, outcome := fmt.Sprint(numbers.Add(1)), make(chan rocketmq.ConsumerResult, 1)
	c.held.Store(ack, held{message, outcome, time.Now().Add(r.DeadlineMs * time.Millisecond)})
	emit(object{"client": r.Client, "message": object{
		"ack": ack, "key": message.GetMessageGroup(),
		"value": string(message.GetBody()), "attempt": message.GetDeliveryAttempt(),
	}})
	return outcome
}

func (c *client) receive(r request) error {
	filter := rocketmq.NewFilterExpression(r.Tags)
	if r.SQL != "" {
		filter = rocketmq.NewFilterExpressionWithType(r.SQL, rocketmq.SQL92)
	}
	topics := map[string]*rocketmq.FilterExpression{r.Topic: filter}
	if r.Push {
		consume := func(m *rocketmq.MessageView) rocketmq.ConsumerResult { return <-c.hold(r, m) }
		push, err := rocketmq.NewPushConsumer(r.config(),
			rocketmq.WithPushAwaitDuration(5*time.Second),
			rocketmq.WithPushSubscriptionExpressions(topics),
			rocketmq.WithPushMessageListener(&rocketmq.FuncMessageListener{Consume: consume}))
		if err != nil {
			return err
		}
		c.stop = push.GracefulStop
		return push.Start()
	}
	simple, err := rocketmq.NewSimpleConsumer(r.config(),
		rocketmq.WithSimpleAwaitDuration(time.Second),
		rocketmq.WithSimpleSubscriptionExpressions(topics))
	if err == nil {
		simple.SetRequestTimeout(15 * time.Second)
		err = simple.Start()
	}
	if err == nil {
		c.simple, c.stop = simple, simple.GracefulStop
		c.polling.Go(func() { c.poll(r) })
	}
	return err
}

func (c *client) poll(r request) {
	for !c.isClosed.Load() {
		room := int32(r.Outstanding)
		for _, one := range c.held.Range {
			if one.(held).end.After(time.Now()) {
				room--
			}
		}
		var messages []*rocketmq.MessageView
		if room > 0 {
			messages, _ = c.simple.Receive(background, min(room, 32), r.DeadlineMs*time.Millisecond)
		}
		if len(messages) == 0 {
			time.Sleep(20 * time.Millisecond)
		}
		for _, message := range messages {
			c.hold(r, message)
		}
	}
}

func (c *client) settle(r request) error {
	found, isHeld := c.held.Load(r.Ack)
	if !isHeld {
		return errors.New("the message is not held")
	}
	one := found.(held)
	if r.As == "extend" {
		one.end = time.Now().Add(r.DeadlineMs * time.Millisecond)
		c.held.Store(r.Ack, one)
		return c.simple.ChangeInvisibleDuration(one.message, r.DeadlineMs*time.Millisecond)
	}
	c.held.Delete(r.Ack)
	switch {
	case c.simple == nil && r.As == "ack":
		one.outcome <- rocketmq.SUCCESS
	case c.simple == nil:
		one.outcome <- rocketmq.FAILURE
	case r.As == "ack":
		return c.simple.Ack(background, one.message)
	default:
		return c.simple.ChangeInvisibleDuration(one.message, r.DelayMs*time.Millisecond)
	}
	return nil
}

func perform(r request) (result object, err error) {
	found, _ := clients.LoadOrStore(r.Client, &client{})
	switch c := found.(*client); r.Do {
	case "hello":
		can := []string{"deadline", "delay", "extend"}
		return object{"library": "rocketmq-clients/golang 5.1.4", "can": can}, nil
	case "publish":
		return c.publish(r)
	case "recall":
		_, err = c.producer.Recall(background, r.Topic, r.Handle)
	case "receive":
		err = c.receive(r)
	case "settle":
		err = c.settle(r)
	case "close":
		c.isClosed.Store(true)
		c.polling.Wait()
		if c.stop != nil {
			err = c.stop()
		}
	}
	return object{}, err
}

func answer(r request) {
	result, err := perform(r)
	if err == nil {
		emit(object{"id": r.ID, "ok": result})
		return
	}
	// The library repeats requests, so only a message that is too large was certainly refused.
	kind := "unknown"
	if strings.Contains(err.Error(), "MESSAGE_BODY_TOO_LARGE") {
		kind = "refused"
	}
	emit(object{"id": r.ID, "error": object{"kind": kind, "reason": err.Error()}})
}

func main() {
	rocketmq.EnableSsl = false
	for input := json.NewDecoder(os.Stdin); ; {
		r := request{Tags: "*"}
		if input.Decode(&r) != nil {
			return
		}
		go answer(r)
	}
}
