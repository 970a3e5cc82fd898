package main

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Requests that name one topic or group, with the fields of both old and new versions.

const timeoutMs = 30_000

func with[T any](value T, change func(T)) T {
	change(value)
	return value
}

func hello(software string) *kmsg.ApiVersionsRequest {
	return &kmsg.ApiVersionsRequest{ClientSoftwareName: software, ClientSoftwareVersion: "1"}
}

func metadata(topics ...string) *kmsg.MetadataRequest {
	request := &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}
	for _, topic := range topics {
		request.Topics = append(request.Topics, kmsg.MetadataRequestTopic{Topic: &topic})
	}
	return request
}

// Splits `name=value`. A name alone has the value null.
func config(text string) (string, *string) {
	if name, value, is := strings.Cut(text, "="); is {
		return name, &value
	}
	return text, nil
}

func creation(topic string, partitions int32, replicas int16, configs ...string) *kmsg.CreateTopicsRequest {
	t := kmsg.CreateTopicsRequestTopic{Topic: topic, NumPartitions: partitions, ReplicationFactor: replicas}
	for _, text := range configs {
		name, value := config(text)
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: value})
	}
	return &kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{t}, TimeoutMillis: timeoutMs}
}

func deletion(topics ...string) *kmsg.DeleteTopicsRequest {
	request := &kmsg.DeleteTopicsRequest{TopicNames: topics, TimeoutMillis: timeoutMs}
	for _, topic := range topics {
		request.Topics = append(request.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &topic})
	}
	return request
}

func growth(topic string, count int32) *kmsg.CreatePartitionsRequest {
	topics := []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: count}}
	return &kmsg.CreatePartitionsRequest{Topics: topics, TimeoutMillis: timeoutMs}
}

func configsOf(topic string, names ...string) *kmsg.DescribeConfigsRequest {
	return &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic, ConfigNames: names},
	}}
}

func alteration(topic string, op kmsg.IncrementalAlterConfigOp, configs ...string) *kmsg.IncrementalAlterConfigsRequest {
	r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}
	for _, text := range configs {
		name, value := config(text)
		r.Configs = append(r.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Op: op, Value: value})
	}
	return &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{r}}
}

func replacement(topic, text string) *kmsg.AlterConfigsRequest {
	name, value := config(text)
	return &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic,
		Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: name, Value: value}},
	}}}
}

func record(r kmsg.Record) []byte {
	r.Length = int32(len(r.AppendTo(nil)) - 1)
	return r.AppendTo(nil)
}

// Returns a batch with a record for each timestamp.
func batch(timestamps ...int64) *kmsg.RecordBatch {
	b := &kmsg.RecordBatch{Magic: 2, PartitionLeaderEpoch: -1, ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1}
	b.FirstTimestamp, b.NumRecords, b.LastOffsetDelta = timestamps[0], int32(len(timestamps)), int32(len(timestamps)-1)
	for i, ms := range timestamps {
		r := kmsg.Record{TimestampDelta64: ms - b.FirstTimestamp, OffsetDelta: int32(i), Value: fmt.Append(nil, ms)}
		b.Records, b.MaxTimestamp = append(b.Records, record(r)...), max(b.MaxTimestamp, ms)
	}
	return b
}

func compress(b *kmsg.RecordBatch) {
	var out bytes.Buffer
	writer := gzip.NewWriter(&out)
	must(writer.Write(b.Records))
	check(writer.Close())
	b.Records, b.Attributes = out.Bytes(), 1
}

func encode(b *kmsg.RecordBatch) []byte {
	b.Length = int32(len(b.AppendTo(nil)) - 12)
	data := b.AppendTo(nil)
	binary.BigEndian.PutUint32(data[17:], crc32.Checksum(data[21:], crc32.MakeTable(crc32.Castagnoli)))
	return data
}

func produce(topic string, partition int32, data []byte) *kmsg.ProduceRequest {
	partitions := []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: data}}
	topics := []kmsg.ProduceRequestTopic{{Topic: topic, Partitions: partitions}}
	return &kmsg.ProduceRequest{Acks: -1, TimeoutMillis: timeoutMs, Topics: topics}
}

func reading(topic kmsg.MetadataResponseTopic, partition int32, offset int64) *kmsg.FetchRequest {
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = partition, offset, 1<<20
	return with(kmsg.NewPtrFetchRequest(), func(r *kmsg.FetchRequest) {
		r.ReplicaID, r.SessionEpoch = -1, -1
		r.Topics = []kmsg.FetchRequestTopic{{Topic: *topic.Topic, TopicID: topic.TopicID, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	})
}

func search(topic string, partition int32, ms int64) *kmsg.ListOffsetsRequest {
	partitions := []kmsg.ListOffsetsRequestTopicPartition{{Partition: partition, CurrentLeaderEpoch: -1, Timestamp: ms}}
	topics := []kmsg.ListOffsetsRequestTopic{{Topic: topic, Partitions: partitions}}
	return &kmsg.ListOffsetsRequest{ReplicaID: -1, TimeoutMillis: timeoutMs, Topics: topics}
}

func find(key string, kind int8) *kmsg.FindCoordinatorRequest {
	return &kmsg.FindCoordinatorRequest{CoordinatorKey: key, CoordinatorKeys: []string{key}, CoordinatorType: kind}
}

func join(group, member, topic string) *kmsg.JoinGroupRequest {
	subscription := (&kmsg.ConsumerMemberMetadata{Topics: []string{topic}}).AppendTo(nil)
	return &kmsg.JoinGroupRequest{
		Group: group, MemberID: member, SessionTimeoutMillis: 120_000, RebalanceTimeoutMillis: timeoutMs,
		ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription}},
	}
}

func synchronization(group, member string, generation int32, topic string) *kmsg.SyncGroupRequest {
	topics := []kmsg.ConsumerMemberAssignmentTopic{{Topic: topic, Partitions: []int32{0}}}
	assignment := (&kmsg.ConsumerMemberAssignment{Topics: topics}).AppendTo(nil)
	return &kmsg.SyncGroupRequest{
		Group: group, MemberID: member, Generation: generation, ProtocolType: new("consumer"), Protocol: new("range"),
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: member, MemberAssignment: assignment}},
	}
}

func leave(group, member string, instance *string) *kmsg.LeaveGroupRequest {
	members := []kmsg.LeaveGroupRequestMember{{MemberID: member, InstanceID: instance}}
	return &kmsg.LeaveGroupRequest{Group: group, MemberID: member, Members: members}
}

func commit(group, member string, generation int32, topic string, partition int32, note *string) *kmsg.OffsetCommitRequest {
	partitions := []kmsg.OffsetCommitRequestTopicPartition{{Partition: partition, Offset: 2, LeaderEpoch: -1, Metadata: note}}
	topics := []kmsg.OffsetCommitRequestTopic{{Topic: topic, Partitions: partitions}}
	return &kmsg.OffsetCommitRequest{Group: group, MemberID: member, Generation: generation, Topics: topics}
}

// Without a topic, it asks for all offsets of the group.
func committed(group string, topics ...string) *kmsg.OffsetFetchRequest {
	request := &kmsg.OffsetFetchRequest{Group: group, Groups: []kmsg.OffsetFetchRequestGroup{{Group: group, MemberEpoch: -1}}}
	for _, topic := range topics {
		partitions, g := []int32{0, 1, 7}, &request.Groups[0]
		request.Topics = append(request.Topics, kmsg.OffsetFetchRequestTopic{Topic: topic, Partitions: partitions})
		g.Topics = append(g.Topics, kmsg.OffsetFetchRequestGroupTopic{Topic: topic, Partitions: partitions})
	}
	return request
}

func forget(group, topic string) *kmsg.OffsetDeleteRequest {
	topics := []kmsg.OffsetDeleteRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}}}
	return &kmsg.OffsetDeleteRequest{Group: group, Topics: topics}
}
