// Administers, reads and compares clusters through Kafka's protocol. See "The comparison with Kafka"
// in ../README.md.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// Prints the partition, offset, key, value and codec of each record that the topic has now.
func dump(c *cluster, topic string) {
	left := int64(0)
	for partition := range int32(len(c.describe(topic).Partitions)) {
		left += c.end(topic, partition)
	}
	client := must(kgo.NewClient(kgo.SeedBrokers(c.servers...), kgo.ConsumeTopics(topic)))
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for left > 0 {
		check(ctx.Err())
		for r := range client.PollFetches(ctx).RecordsAll() {
			fmt.Println(r.Partition, r.Offset, string(r.Key), string(r.Value), r.Attrs.CompressionType())
			left--
		}
	}
}

func main() {
	if os.Args[1] == "compare" {
		compare(os.Args[2], os.Args[3])
		return
	}
	c, name := connect(strings.Split(os.Args[2], ",")), os.Args[3]
	switch os.Args[1] {
	case "create":
		// a running client may have caused its creation with fewer partitions
		partitions := int32(must(strconv.Atoi(os.Args[4])))
		c.send(c.servers[0], creation(name, partitions, 3))
		c.send(c.servers[0], growth(name, partitions))
		c.settle(name, partitions)
	case "delete":
		response := c.send(c.servers[0], deletion(name)).(*kmsg.DeleteTopicsResponse)
		check(failure(response.Topics[0].ErrorCode))
	case "dump":
		dump(c, name)
	case "requests", "tools":
		map[string]func(*cluster){"requests": requests, "tools": tools}[os.Args[1]](c)
		check(os.WriteFile(name, must(json.Marshal(c.answers)), 0o644))
	}
}
