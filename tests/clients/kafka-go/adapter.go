// Drives franz-go, Sarama or segmentio's kafka-go. See "The Kafka adapters" in ../README.md.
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
)

// The library, which build.sh sets.
var variant string

var (
	servers, topic = strings.Split(os.Args[2], ","), os.Args[3]
	mechanism      = os.Getenv("KAFKA_MECHANISM")
	user, password = os.Getenv("KAFKA_USER"), os.Getenv("KAFKA_PASSWORD")
)

type library interface {
	produce(codec string)
	// Returns after the context has ended. Without a group, both texts are empty.
	consume(ctx context.Context, group, assignor string)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func trusted() *tls.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(os.Getenv("KAFKA_CA_FILE"))))
	return &tls.Config{RootCAs: roots}
}

func input(yield func(key, value []byte) bool) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		key, value, _ := strings.Cut(lines.Text(), " ")
		yield([]byte(key), []byte(value))
	}
}

func show(partition int32, offset int64, key, value []byte) {
	fmt.Println(partition, offset, string(key), string(value))
}

func main() {
	client := map[string]library{"": franz{}, "franz": franz{}, "sarama": ibm{}, "segmentio": segmentio{}}[variant]
	if os.Args[1] == "produce" {
		client.produce(os.Args[4])
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		io.Copy(io.Discard, os.Stdin)
		cancel()
	}()
	group := append(os.Args[4:], "", "")
	client.consume(ctx, group[0], group[1])
}
