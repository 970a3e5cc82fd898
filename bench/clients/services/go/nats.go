// The tasks with nats.go on a file stream of JetStream.

package main

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

func openJetStream(r *run) jetstream.JetStream {
	fail := func(_ jetstream.JetStream, _ *nats.Msg, err error) { check(err) }
	client := must(jetstream.New(must(nats.Connect(r.address)), jetstream.WithPublishAsyncErrHandler(fail)))

	stream := jetstream.StreamConfig{Name: r.name, Subjects: []string{r.name}, Storage: jetstream.FileStorage}
	must(client.CreateOrUpdateStream(context.Background(), stream))
	return client
}

func natsPublish(r *run) {
	client := openJetStream(r)
	waitForRoom := jetstream.WithStallWait(time.Minute)

	r.repeat(func() { must(client.PublishAsync(r.name, r.value, waitForRoom)) })
	<-client.PublishAsyncComplete()
	r.finish()
}

func natsHandle(r *run) {
	ctx := context.Background()
	// As many unacknowledged messages as Weir's library holds.
	config := jetstream.ConsumerConfig{Durable: rand.Text(), AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: 10_000}
	consumer := must(openJetStream(r).CreateConsumer(ctx, r.name, config))

	done := make(chan struct{})
	consuming := must(consumer.Consume(func(message jetstream.Msg) {
		if !r.step() {
			check(message.Ack())
			return
		}
		check(message.DoubleAck(ctx)) // the server handles acknowledgements in order
		close(done)
	}))
	defer consuming.Stop()

	<-done
	r.finish()
}
