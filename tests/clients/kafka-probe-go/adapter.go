// Administers, reads and compares clusters through Kafka's protocol. See "The comparison with Kafka"
// in ../README.md.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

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

// Prints the partition, offset, codec, key and value of each committed record that the topic has now.
// It waits for the end of open transactions.
func dump(c *cluster, topic string) {
	var described kmsg.MetadataResponseTopic
	until("the topic "+topic, func() bool { described = c.describe(topic); return described.Partitions != nil })
	out := bufio.NewWriter(os.Stdout)
	defer out.Flush()
	for partition := range int32(len(described.Partitions)) {
		at, end := kgo.ProcessFetchPartitionOpts{IsolationLevel: kgo.ReadCommitted()}, c.end(topic, partition)
		until("the records of "+topic, func() bool {
			leader := c.leader(topic, partition)
			if leader == "" {
				return false
			}
			start := c.send(leader, search(topic, partition, -2)).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]
			for at.Offset = max(at.Offset, start.Offset); at.Offset < end; {
				request := reading(described, partition, at.Offset)
				request.IsolationLevel = 1
				answer := c.send(leader, request).(*kmsg.FetchResponse).Topics[0].Partitions[0]
				fetched, next := kgo.ProcessFetchPartition(at, &answer, kgo.DefaultDecompressor(), nil)
				if next == at.Offset {
					return false
				}
				for _, r := range fetched.Records {
					fmt.Fprintf(out, "%d\t%d\t%d\t%q\t%q\n", partition, r.Offset, r.Attrs.CompressionType(), r.Key, r.Value)
				}
				at.Offset = next
			}
			return true
		})
	}
}

// Deletes a topic and creates it again. Kafka's brokers learn of both after the answers, and until
// then they acknowledge records for the old topic. So this waits until they serve the new id.
func recreate(c *cluster, topic string) {
	old := c.describe(topic)
	partitions := int32(len(old.Partitions))
	check(failure(c.send(c.servers[0], deletion(topic)).(*kmsg.DeleteTopicsResponse).Topics[0].ErrorCode))
	// a running client may cause its creation with fewer partitions
	c.send(c.servers[0], creation(topic, partitions, 3))
	c.send(c.servers[0], growth(topic, partitions))
	for _, server := range c.servers {
		until("a new id of "+topic, func() bool {
			known := c.send(server, metadata(topic)).(*kmsg.MetadataResponse).Topics[0]
			return known.ErrorCode == 0 && known.TopicID != old.TopicID
		})
	}
	c.settle(topic, partitions)
	for partition := range partitions {
		until("the new log of "+topic, func() bool {
			leader := c.leader(topic, partition)
			if leader == "" {
				return false
			}
			answer := c.send(leader, reading(c.describe(topic), partition, 0)).(*kmsg.FetchResponse)
			return answer.Topics[0].Partitions[0].ErrorCode == 0
		})
	}
}

// Sends each argument `KEY VALUE`. A broker may be down meanwhile.
func write(servers []string, topic string, lines []string) {
	client := must(kgo.NewClient(kgo.SeedBrokers(servers...), kgo.DefaultProduceTopic(topic), kgo.MetadataMinAge(100*time.Millisecond)))
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var records []*kgo.Record
	for _, line := range lines {
		key, value, _ := strings.Cut(line, " ")
		records = append(records, kgo.KeyStringRecord(key, value))
	}
	check(client.ProduceSync(ctx, records...).FirstErr())
}

// Prints each topic with the leaders of its partitions, once every broker finds all replicas in sync.
func leaders(c *cluster) {
	var lines string
	for _, server := range c.servers {
		until("replicas that are in sync", func() bool {
			known := c.send(server, &kmsg.MetadataRequest{}).(*kmsg.MetadataResponse)
			lines = ""
			for _, topic := range known.Topics {
				lines += *topic.Topic
				for _, p := range topic.Partitions {
					if p.Leader < 0 || len(p.ISR) < len(p.Replicas) {
						return false
					}
					lines += fmt.Sprint(" ", p.Leader)
				}
				lines += "\n"
			}
			return len(known.Brokers) == len(c.servers)
		})
	}
	fmt.Print(lines)
}

func main() {
	servers := strings.Split(os.Args[2], ",")
	switch os.Args[1] {
	case "compare":
		compare(os.Args[2], os.Args[3])
	case "write":
		write(servers, os.Args[3], os.Args[4:])
	case "begin":
		begin(servers, os.Args[3], os.Args[4])
	case "leaders":
		leaders(connect(servers))
	default:
		administer(connect(servers), os.Args[3])
	}
}

func administer(c *cluster, name string) {
	switch os.Args[1] {
	case "create":
		c.create(name, int32(must(strconv.Atoi(os.Args[4]))))
	case "recreate":
		recreate(c, name)
	case "set":
		response := c.send(c.servers[0], alteration(name, kmsg.IncrementalAlterConfigOpSet, os.Args[4]))
		check(failure(response.(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode))
		key, value := config(os.Args[4])
		for _, server := range c.servers {
			until("the configuration of "+name, func() bool {
				return *c.send(server, configsOf(name, key)).(*kmsg.DescribeConfigsResponse).Resources[0].Configs[0].Value == *value
			})
		}
	case "dump":
		dump(c, name)
	case "requests", "tools":
		map[string]func(*cluster){"requests": requests, "tools": tools}[os.Args[1]](c)
		check(os.WriteFile(name, must(json.Marshal(c.answers)), 0o644))
	}
}
