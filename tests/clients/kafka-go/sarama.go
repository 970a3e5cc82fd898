package main

import (
	"context"
	"log"
	"time"

	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"
)

type ibm struct{}

// Sarama leaves SCRAM to the application.
type conversation struct{ *scram.ClientConversation }

func (c *conversation) Begin(user, password, id string) error {
	hash := map[string]scram.HashGeneratorFcn{"SCRAM-SHA-256": scram.SHA256, "SCRAM-SHA-512": scram.SHA512}
	c.ClientConversation = must(hash[mechanism].NewClient(user, password, id)).NewConversation()
	return nil
}

func (ibm) config() *sarama.Config {
	config := sarama.NewConfig()
	// By default, a record fails when its partition has had no leader for 750 ms.
	config.Metadata.Retry.Max = 480
	if mechanism != "" {
		config.Net.TLS.Enable, config.Net.TLS.Config = true, trusted()
		sasl := &config.Net.SASL
		sasl.Enable, sasl.Mechanism, sasl.User, sasl.Password = true, sarama.SASLMechanism(mechanism), user, password
		sasl.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &conversation{} }
	}
	return config
}

func (i ibm) produce(codec string) {
	config := i.config()
	check(config.Producer.Compression.UnmarshalText([]byte(codec)))
	config.Producer.Idempotent, config.Producer.RequiredAcks, config.Net.MaxOpenRequests = true, sarama.WaitForAll, 1
	config.Producer.Partitioner, config.Producer.Retry.Max = sarama.NewMurmur2Partitioner, 1200
	config.Producer.Flush.Frequency = 5 * time.Millisecond
	producer := must(sarama.NewAsyncProducer(servers, config))
	go func() {
		for key, value := range input {
			headers := []sarama.RecordHeader{{Key: []byte("key"), Value: key}}
			producer.Input() <- &sarama.ProducerMessage{
				Topic: topic, Key: sarama.ByteEncoder(key), Value: sarama.ByteEncoder(value), Headers: headers,
			}
		}
		producer.AsyncClose()
	}()
	for err := range producer.Errors() {
		log.Fatal(err)
	}
}

func (ibm) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (ibm) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (ibm) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for m := range claim.Messages() {
		session.MarkMessage(m, "")
		show(m.Partition, m.Offset, m.Key, m.Value)
	}
	return nil
}

func (i ibm) consume(ctx context.Context, group, _ string) {
	config := i.config()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	if group != "" {
		member := must(sarama.NewConsumerGroup(servers, group, config))
		for ctx.Err() == nil {
			if err := member.Consume(ctx, []string{topic}, i); err != nil {
				log.Print(err)
			}
		}
		check(member.Close())
		return
	}
	consumer := must(sarama.NewConsumer(servers, config))
	for _, partition := range must(consumer.Partitions(topic)) {
		go func() {
			for m := range must(consumer.ConsumePartition(topic, partition, sarama.OffsetOldest)).Messages() {
				show(m.Partition, m.Offset, m.Key, m.Value)
			}
		}()
	}
	<-ctx.Done()
}
