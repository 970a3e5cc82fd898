package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Codes after which clients repeat a request about a transaction.
var passing = []string{"CONCURRENT_TRANSACTIONS", "COORDINATOR_LOAD_IN_PROGRESS", "COORDINATOR_NOT_AVAILABLE", "NOT_ENOUGH_REPLICAS"}

// As ask, but records only the first answer that a client would not retry.
func (c *cluster) insist(step, address string, request kmsg.Request) (response kmsg.Response) {
	before := len(c.answers)
	canPass := func(a answer) bool {
		return slices.ContainsFunc(slices.Collect(maps.Values(a.Fields)), func(v string) bool { return slices.Contains(passing, v) })
	}
	until(step, func() bool {
		c.answers = c.answers[:before]
		response = c.ask("txn-"+step, address, request)
		return !slices.ContainsFunc(c.answers[before:], canPass)
	})
	return response
}

// The release 4.0 uses the second version of transactions (KIP-890).
func transactions(c *cluster) {
	t, g, name, isSecond := c.prefix+"txn", c.prefix+"txn-group", c.prefix+"id", c.release == "4.0"
	c.create(t, 1)
	leader, ofGroup, coordinator := c.leader(t, 0), c.coordinator(g), ""
	until("the coordinator of "+name, func() bool {
		found := c.send(c.servers[0], find(name, 1)).(*kmsg.FindCoordinatorResponse)
		node, code := found.NodeID, found.ErrorCode
		for _, one := range found.Coordinators {
			node, code = one.NodeID, one.ErrorCode
		}
		coordinator = c.address(node)
		return code == 0 && coordinator != ""
	})
	var id int64
	var epoch int16
	attributes := int16(0x10) // transactional
	start := func(step string, timeout int32) *kmsg.InitProducerIDResponse {
		request := &kmsg.InitProducerIDRequest{TransactionalID: &name, TransactionTimeoutMillis: timeout, ProducerID: -1, ProducerEpoch: -1}
		return c.insist(step, coordinator, request).(*kmsg.InitProducerIDResponse)
	}
	add := func(step string, partitions ...int32) {
		// later versions are those of brokers
		if !isSecond {
			topics := []kmsg.AddPartitionsToTxnRequestTopic{{Topic: t, Partitions: partitions}}
			c.insist(step, coordinator, &kmsg.AddPartitionsToTxnRequest{TransactionalID: name, ProducerID: id, ProducerEpoch: epoch, Topics: topics})
		}
	}
	send := func(step string, sequence int32) {
		b := batch(1)
		b.Attributes, b.ProducerID, b.ProducerEpoch, b.FirstSequence = attributes, id, epoch, sequence
		c.insist(step, leader, with(produce(t, 0, encode(b)), func(r *kmsg.ProduceRequest) { r.TransactionID = &name }))
	}
	addGroup := func(step string) {
		c.insist(step, coordinator, &kmsg.AddOffsetsToTxnRequest{TransactionalID: name, ProducerID: id, ProducerEpoch: epoch, Group: g})
	}
	commitOffset := func(step string, partition int32) {
		partitions := []kmsg.TxnOffsetCommitRequestTopicPartition{{Partition: partition, Offset: 7, LeaderEpoch: -1}}
		topics := []kmsg.TxnOffsetCommitRequestTopic{{Topic: t, Partitions: partitions}}
		c.insist(step, ofGroup, &kmsg.TxnOffsetCommitRequest{TransactionalID: name, Group: g, ProducerID: id, ProducerEpoch: epoch, Generation: -1, Topics: topics})
	}
	end := func(step string, commits bool) *kmsg.EndTxnResponse {
		request := &kmsg.EndTxnRequest{TransactionalID: name, ProducerID: id, ProducerEpoch: epoch, Commit: commits}
		return c.insist(step, coordinator, request).(*kmsg.EndTxnResponse)
	}

	id = 1
	end("unknown-id", true)
	start("no-timeout", 0)
	start("long-timeout", 3_600_001)
	id = start("new", timeoutMs).ProducerID
	if !isSecond {
		end("not-begun", true)
	}
	add("missing-partition", 0, 1)
	add("first", 0)
	send("first", 0)
	send("repeated", 0)
	send("skipped-sequence", 5)
	addGroup("first")
	commitOffset("first", 0)
	commitOffset("missing-partition", 1)
	c.insist("open", leader, with(search(t, 0, -1), func(r *kmsg.ListOffsetsRequest) { r.IsolationLevel = 1 }))
	c.insist("open", leader, with(reading(c.describe(t), 0, 0), func(r *kmsg.FetchRequest) { r.IsolationLevel = 1 }))
	c.insist("open", ofGroup, &kmsg.OffsetFetchRequest{
		Group: g, RequireStable: true, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: t, Partitions: []int32{0}}},
		Groups: []kmsg.OffsetFetchRequestGroup{{Group: g, MemberEpoch: -1, Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: t, Partitions: []int32{0}}}}},
	})
	c.insist("open", leader, &kmsg.DescribeProducersRequest{Topics: []kmsg.DescribeProducersRequestTopic{{Topic: t, Partitions: []int32{0, 1}}}})
	c.insist("open", coordinator, &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{name}})
	c.insist("open", coordinator, &kmsg.ListTransactionsRequest{StateFilters: []string{"Ongoing", "x"}, ProducerIDFilters: []int64{id}, DurationFilterMillis: -1})
	next := end("commit", true)
	end("commit-again", true)
	end("abort-after-commit", false)
	sequence := int32(1)
	if isSecond {
		epoch, sequence = next.ProducerEpoch, 0
	}
	add("second", 0)
	send("second", sequence)
	successor := start("successor", timeoutMs)
	add("fenced", 0)
	send("fenced", sequence+1)
	addGroup("fenced")
	commitOffset("fenced", 0)
	end("fenced", true)
	epoch = successor.ProducerEpoch
	if !isSecond {
		send("not-added", 0)
		commitOffset("not-added", 0)
	}
	add("third", 0)
	send("third", 0)
	attributes = 0
	send("not-transactional", 1)
}

// Sends a record in a transaction, prints a line, and leaves the transaction open until the input ends.
func begin(servers []string, topic, id string) {
	client := must(kgo.NewClient(kgo.SeedBrokers(servers...), kgo.TransactionalID(id), kgo.TransactionTimeout(15*time.Minute)))
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	check(client.BeginTransaction())
	check(client.ProduceSync(ctx, &kgo.Record{Topic: topic}).FirstErr())
	fmt.Println()
	must(io.ReadAll(os.Stdin))
}

// Kills a producer in the middle of its transaction.
func abandon(c *cluster, topic, id string) {
	producer := exec.Command(os.Args[0], "begin", strings.Join(c.servers, ","), topic, id)
	producer.Stderr = os.Stderr
	must(producer.StdinPipe())
	output := must(producer.StdoutPipe())
	check(producer.Start())
	must(output.Read(make([]byte, 1)))
	check(producer.Process.Kill())
	must(producer.Process.Wait())
}

// Waits until partition 0 has no open transaction. Fails if it has a committed record.
func (c *cluster) awaitAborted(topic string) {
	until("the end of the transaction in "+topic, func() bool {
		request := with(reading(c.describe(topic), 0, 0), func(r *kmsg.FetchRequest) { r.IsolationLevel = 1 })
		answer := c.send(c.leader(topic, 0), request).(*kmsg.FetchResponse).Topics[0].Partitions[0]
		at := kgo.ProcessFetchPartitionOpts{IsolationLevel: kgo.ReadCommitted()}
		fetched, next := kgo.ProcessFetchPartition(at, &answer, kgo.DefaultDecompressor(), nil)
		if len(fetched.Records) > 0 {
			log.Fatal("an aborted record is visible in ", topic)
		}
		return next == answer.HighWatermark
	})
}
