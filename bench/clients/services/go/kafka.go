// The tasks with franz-go, which is idempotent and waits for all replicas by default.

package main

import (
	"context"
	"crypto/rand"

	"github.com/twmb/franz-go/pkg/kgo"
)

func kafkaPublish(r *run) {
	ctx := context.Background()
	// All values are the same, so the default of Snappy would send almost no bytes.
	uncompressed := kgo.ProducerBatchCompression(kgo.NoCompression())
	client := must(kgo.NewClient(kgo.SeedBrokers(r.address), kgo.DefaultProduceTopic(r.name), uncompressed))
	defer client.Close()

	confirm := func(_ *kgo.Record, err error) { check(err) }
	r.repeat(func() { client.Produce(ctx, &kgo.Record{Value: r.value}, confirm) })
	check(client.Flush(ctx))
	r.finish()
}

func kafkaHandle(r *run) {
	ctx := context.Background()
	group := kgo.ConsumerGroup("bench-" + rand.Text())
	client := must(kgo.NewClient(kgo.SeedBrokers(r.address), kgo.ConsumeTopics(r.name), group))
	defer client.Close()

	for r.seen < r.count {
		fetches := client.PollRecords(ctx, r.count-r.seen)
		check(fetches.Err())
		fetches.EachRecord(func(*kgo.Record) { r.step() })
	}
	check(client.CommitUncommittedOffsets(ctx))
	r.finish()
}
