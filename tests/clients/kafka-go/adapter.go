// Drives franz-go. See "The Kafka adapters" in ../README.md.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func secured(mechanism string) []kgo.Opt {
	ca, err := os.ReadFile(os.Getenv("KAFKA_CA_FILE"))
	check(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	auth := scram.Auth{User: os.Getenv("KAFKA_USER"), Pass: os.Getenv("KAFKA_PASSWORD")}
	sasl := auth.AsSha256Mechanism()
	if mechanism == "SCRAM-SHA-512" {
		sasl = auth.AsSha512Mechanism()
	}
	return []kgo.Opt{kgo.DialTLSConfig(&tls.Config{RootCAs: roots}), kgo.SASL(sasl)}
}

func open(options ...kgo.Opt) *kgo.Client {
	if mechanism := os.Getenv("KAFKA_MECHANISM"); mechanism != "" {
		options = append(options, secured(mechanism)...)
	}
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(strings.Split(os.Args[2], ",")...))...)
	check(err)
	return client
}

func produce(topic, codec string) {
	client := open(kgo.ProducerBatchCompression(map[string]kgo.CompressionCodec{
		"none":   kgo.NoCompression(),
		"gzip":   kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(),
		"lz4":    kgo.Lz4Compression(),
		"zstd":   kgo.ZstdCompression(),
	}[codec]))
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		key, value, _ := strings.Cut(lines.Text(), " ")
		headers := []kgo.RecordHeader{{Key: "key", Value: []byte(key)}}
		record := &kgo.Record{Topic: topic, Key: []byte(key), Value: []byte(value), Headers: headers}
		client.Produce(context.Background(), record, func(_ *kgo.Record, err error) { check(err) })
	}
	check(client.Flush(context.Background()))
}

func consume(topic string, group []string) {
	ctx, cancel := context.WithCancel(context.Background())
	options := []kgo.Opt{kgo.ConsumeTopics(topic)}
	if len(group) > 0 {
		options = append(options, kgo.ConsumerGroup(group[0]))
	}
	client := open(options...)
	go func() {
		io.Copy(io.Discard, os.Stdin)
		cancel()
	}()
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		fetches.EachError(func(_ string, _ int32, err error) { log.Print(err) })
		fetches.EachRecord(func(r *kgo.Record) {
			fmt.Println(r.Partition, r.Offset, string(r.Key), string(r.Value))
		})
	}
	if len(group) > 0 {
		check(client.CommitUncommittedOffsets(context.Background()))
	}
	client.Close()
}

func main() {
	if os.Args[1] == "produce" {
		produce(os.Args[3], os.Args[4])
	} else {
		consume(os.Args[3], os.Args[4:])
	}
}
