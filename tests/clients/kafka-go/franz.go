package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

type franz struct{}

func (franz) open(options ...kgo.Opt) *kgo.Client {
	if mechanism != "" {
		auth := scram.Auth{User: user, Pass: password}
		sasl := auth.AsSha256Mechanism()
		if mechanism == "SCRAM-SHA-512" {
			sasl = auth.AsSha512Mechanism()
		}
		options = append(options, kgo.DialTLSConfig(trusted()), kgo.SASL(sasl))
	}
	return must(kgo.NewClient(append(options, kgo.SeedBrokers(servers...))...))
}

func (f franz) produce(codec string) {
	client := f.open(kgo.ProducerBatchCompression(map[string]kgo.CompressionCodec{
		"none":   kgo.NoCompression(),
		"gzip":   kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(),
		"lz4":    kgo.Lz4Compression(),
		"zstd":   kgo.ZstdCompression(),
	}[codec]))
	for key, value := range input {
		record := &kgo.Record{Topic: topic, Key: key, Value: value, Headers: []kgo.RecordHeader{{Key: "key", Value: key}}}
		client.Produce(context.Background(), record, func(_ *kgo.Record, err error) { check(err) })
	}
	check(client.Flush(context.Background()))
}

func (franz) member(group, assignor string) []kgo.Opt {
	path := cmp.Or(os.Getenv("KAFKA_OWNERS_FILE"), os.DevNull)
	file := must(os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0))
	note := func(sign string) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
			for _, partition := range partitions[topic] {
				fmt.Fprintln(file, sign, partition)
			}
		}
	}
	balancers := map[string]kgo.GroupBalancer{"range": kgo.RangeBalancer(), "sticky": kgo.StickyBalancer()}
	options := []kgo.Opt{
		kgo.ConsumerGroup(group),
		kgo.Balancers(cmp.Or(balancers[assignor], kgo.CooperativeStickyBalancer())),
		kgo.HeartbeatInterval(500 * time.Millisecond),
		kgo.OnPartitionsAssigned(note("+")),
		kgo.OnPartitionsRevoked(note("-")),
		kgo.OnPartitionsLost(note("-")),
	}
	if assignor == "consumer" {
		options = append(options, kgo.ServerSideBalancer())
	}
	if instance := os.Getenv("KAFKA_INSTANCE"); instance != "" {
		options = append(options, kgo.InstanceID(instance))
	}
	return options
}

func (f franz) consume(ctx context.Context, group, assignor string) {
	options := []kgo.Opt{kgo.ConsumeTopics(topic), kgo.FetchMaxWait(500 * time.Millisecond)}
	if group != "" {
		options = append(options, f.member(group, assignor)...)
	}
	client := f.open(options...)
	defer client.Close()
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		fetches.EachError(func(_ string, _ int32, err error) {
			if errors.Is(err, kerr.FencedInstanceID) {
				log.Fatal(err)
			} else if ctx.Err() == nil {
				log.Print(err)
			}
		})
		fetches.EachRecord(func(r *kgo.Record) { show(r.Partition, r.Offset, r.Key, r.Value) })
	}
	// during a rebalance, a commit can be refused
	if err := client.CommitUncommittedOffsets(context.Background()); err != nil && group != "" {
		log.Print(err)
	}
}
