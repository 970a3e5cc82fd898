package weir

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"weir.dev/client/weirv1"
)

func sampleMessages() []*Message {
	newer := &Message{}
	newer.ProtoReflect().SetUnknown([]byte{15 << 3, 1})
	return []*Message{
		{},
		{Key: []byte{}, Value: []byte{}},
		{Key: []byte("k"), Value: make([]byte, 130)},
		{Headers: []*Header{{Name: "a"}, {Name: "b", Value: []byte("v")}}},
		{TimestampMs: new(int64(-1))},
		{DeliverAtMs: new(uint64(0))},
		newer,
	}
}

func TestMessagesAreEncodedAsByProtobuf(t *testing.T) {
	if (&Message{}).ProtoReflect().Descriptor().Fields().Len() != 5 {
		t.Fatal("Message has a new field; add it to hasOnlyKeyAndValue and to sampleMessages")
	}

	for _, message := range sampleMessages() {
		size := messageSize(message)
		encoded, err := appendMessage(nil, message)
		Equal(t, err, nil)

		expected, _ := proto.Marshal(message)
		Equal(t, string(encoded), string(expected))
		Equal(t, size, len(expected))
	}
}

func TestIntactAndDamagedResponsesAreDecodedAsByProtobuf(t *testing.T) {
	response := &weirv1.ReceiveResponse{AckDeadlineMs: 1, Terms: &weirv1.DeliveryTerms{}}
	for _, message := range append(sampleMessages(), nil) {
		response.Messages = append(response.Messages, &ReceivedMessage{
			Partition: 1, Offset: 1 << 40, DeliveryAttempt: 3, Message: message, AppendTimeMs: 5,
			Topic: "t", TopicId: 7, SubscriptionId: 8, Lease: 9, AckId: "id", InDoubt: true,
		})
	}
	intact, _ := proto.Marshal(response)

	compare := func(encoded []byte) {
		var got, expected weirv1.ReceiveResponse
		isValid := proto.Unmarshal(encoded, &expected) == nil
		Equal(t, decodeResponse(encoded, &got) == nil, isValid)

		clear(encoded) // the buffer returns to its pool
		if isValid && !proto.Equal(&got, &expected) {
			t.Fatalf("decoded %v; expected %v", &got, &expected)
		}
	}
	for at := range intact {
		compare(slices.Clone(intact[:at+1]))
		for bit := range 8 {
			damaged := slices.Clone(intact)
			damaged[at] ^= 1 << bit
			compare(damaged)
		}
	}
}
