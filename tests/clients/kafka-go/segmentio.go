package main

import (
	"context"
	"log"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl/scram"
)

type segmentio struct{}

func (segmentio) dialer() *kafka.Dialer {
	dialer := &kafka.Dialer{}
	if mechanism != "" {
		hash := map[string]scram.Algorithm{"SCRAM-SHA-256": scram.SHA256, "SCRAM-SHA-512": scram.SHA512}
		dialer.TLS, dialer.SASLMechanism = trusted(), must(scram.Mechanism(hash[mechanism], user, password))
	}
	return dialer
}

func (s segmentio) produce(codec string) {
	dialer := s.dialer()
	writer := kafka.Writer{
		Addr: kafka.TCP(servers...), Topic: topic, Balancer: kafka.Murmur2Balancer{},
		RequiredAcks: kafka.RequireAll, Async: true, BatchTimeout: 5 * time.Millisecond,
		Transport:  &kafka.Transport{TLS: dialer.TLS, SASL: dialer.SASLMechanism},
		Completion: func(_ []kafka.Message, err error) { check(err) },
	}
	check(writer.Compression.UnmarshalText([]byte(codec)))
	for key, value := range input {
		message := kafka.Message{Key: key, Value: value, Headers: []kafka.Header{{Key: "key", Value: key}}}
		check(writer.WriteMessages(context.Background(), message))
	}
	check(writer.Close())
}

func (s segmentio) consume(ctx context.Context, group, _ string) {
	config := kafka.ReaderConfig{Brokers: servers, Topic: topic, Dialer: s.dialer(), MaxWait: time.Second}
	read := func(config kafka.ReaderConfig) {
		reader := kafka.NewReader(config)
		for ctx.Err() == nil {
			if m, err := reader.ReadMessage(ctx); err == nil {
				show(int32(m.Partition), m.Offset, m.Key, m.Value)
			} else if ctx.Err() == nil {
				log.Print(err)
			}
		}
		check(reader.Close())
	}
	if group != "" {
		config.GroupID, config.CommitInterval = group, time.Second
		read(config)
		return
	}
	for _, partition := range must(config.Dialer.LookupPartitions(ctx, "tcp", servers[0], topic)) {
		config.Partition = partition.ID
		go read(config)
	}
	<-ctx.Done()
}
