// Shortcuts for the encoding and decoding that each message needs. All rarer cases are left to the
// package proto, with whose results codec_test.go compares these.

package weir

import (
	"bytes"
	"unicode/utf8"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"weir.dev/client/weirv1"
)

// A tag is the number of a field, and its wire type.
const (
	varint    = uint64(protowire.VarintType)
	fixed64   = uint64(protowire.Fixed64Type)
	delimited = uint64(protowire.BytesType)

	// Message
	keyTag       = 1<<3 | delimited
	valueTag     = 2<<3 | delimited
	timestampTag = 4<<3 | varint

	// ReceivedMessage
	partitionTag      = 1<<3 | varint
	offsetTag         = 2<<3 | varint
	attemptTag        = 3<<3 | varint
	messageTag        = 4<<3 | delimited
	appendTimeTag     = 5<<3 | varint
	topicTag          = 6<<3 | delimited
	topicIDTag        = 7<<3 | varint
	subscriptionIDTag = 8<<3 | varint
	leaseTag          = 9<<3 | fixed64
	ackIDTag          = 50<<3 | delimited

	// ReceiveResponse
	receivedTag = 1<<3 | delimited
)

// The default pool of gRPC clears a whole MiB for each message of more than 32 KiB.
var codecBuffers = mem.NewTieredBufferPool(256, 4<<10, 16<<10, 32<<10, 64<<10, 128<<10, 256<<10, 512<<10, 1<<20)

// withBatchCodec is for the calls that carry many messages or ack ids.
var withBatchCodec = grpc.ForceCodecV2(batchCodec{})

type batchCodec struct{}

// Name is empty, so that the content type remains application/grpc.
func (batchCodec) Name() string { return "" }

func (batchCodec) Marshal(value any) (mem.BufferSlice, error) {
	message := value.(proto.Message)
	buffer := codecBuffers.Get(proto.Size(message))
	_, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend((*buffer)[:0], message)
	return mem.BufferSlice{mem.NewBuffer(buffer, codecBuffers)}, err
}

func (batchCodec) Unmarshal(data mem.BufferSlice, value any) error {
	buffer := data.MaterializeToBuffer(codecBuffers)
	defer buffer.Free()

	if response, ok := value.(*weirv1.ReceiveResponse); ok {
		return decodeResponse(buffer.ReadOnlyData(), response)
	}
	return proto.Unmarshal(buffer.ReadOnlyData(), value.(proto.Message))
}

func hasOnlyKeyAndValue(m *Message) bool {
	return m != nil && len(m.Headers) == 0 && m.TimestampMs == nil && m.DeliverAtMs == nil && len(m.ProtoReflect().GetUnknown()) == 0
}

func messageSize(message *Message) int {
	if !hasOnlyKeyAndValue(message) {
		return proto.Size(message)
	}
	return optionalSize(keyTag, message.Key) + optionalSize(valueTag, message.Value)
}

// appendMessage must follow messageSize.
func appendMessage(encoded []byte, message *Message) ([]byte, error) {
	if !hasOnlyKeyAndValue(message) {
		return proto.MarshalOptions{UseCachedSize: true, AllowPartial: true}.MarshalAppend(encoded, message)
	}
	return appendOptional(appendOptional(encoded, keyTag, message.Key), valueTag, message.Value), nil
}

func optionalSize(tag uint64, content []byte) int {
	if content == nil {
		return 0
	}
	return protowire.SizeVarint(tag) + protowire.SizeBytes(len(content))
}

func appendOptional(encoded []byte, tag uint64, content []byte) []byte {
	if content == nil {
		return encoded
	}
	return protowire.AppendBytes(protowire.AppendVarint(encoded, tag), content)
}

// fieldReader passes over the fields of an encoded message.
type fieldReader struct {
	encoded []byte
	err     error
	// The current field is encoded[start:end].
	start int
	end   int
	tag   uint64
	// The value of a number, or the length of a delimited field.
	number uint64
}

func (f *fieldReader) next() bool {
	if f.end == len(f.encoded) || f.err != nil {
		return false
	}

	f.start = f.end
	f.tag = f.consume(protowire.ConsumeVarint(f.encoded[f.end:]))
	switch rest := f.encoded[f.end:]; f.tag & 7 {
	case varint:
		f.number = f.consume(protowire.ConsumeVarint(rest))
	case fixed64:
		f.number = f.consume(protowire.ConsumeFixed64(rest))
	case delimited:
		content, length := protowire.ConsumeBytes(rest)
		f.number = f.consume(uint64(len(content)), length)
	default:
		f.end = len(f.encoded) // the caller merges all the rest
	}
	return f.err == nil
}

func (f *fieldReader) consume(value uint64, length int) uint64 {
	if length < 0 {
		f.err = errMismatch
		return 0
	}
	f.end += length
	return value
}

func (f *fieldReader) content() []byte {
	return f.encoded[f.end-int(f.number) : f.end]
}

// text saves an allocation if the field has the expected text.
func (f *fieldReader) text(expected string) string {
	content := f.content()
	if string(content) == expected {
		return expected
	}
	if !utf8.Valid(content) {
		f.err = errMismatch
	}
	return string(content)
}

func (f *fieldReader) mergeInto(message proto.Message) {
	f.err = proto.UnmarshalOptions{Merge: true, AllowPartial: true}.Unmarshal(f.encoded[f.start:f.end], message)
}

func decodeResponse(encoded []byte, response *weirv1.ReceiveResponse) error {
	var lastTopic string
	field := fieldReader{encoded: encoded}
	for field.next() {
		if field.tag != receivedTag {
			field.mergeInto(response)
			continue
		}

		parts := &receivedParts{}
		field.err = parts.decode(field.content(), lastTopic)
		lastTopic = parts.got.Topic
		response.Messages = append(response.Messages, &parts.got)
	}
	return field.err
}

// receivedParts takes one allocation. Messages share none, because a handler may retain its own.
type receivedParts struct {
	got         ReceivedMessage
	message     Message
	timestampMs int64
}

func (p *receivedParts) decode(encoded []byte, lastTopic string) error {
	field := fieldReader{encoded: encoded}
	for field.next() {
		switch field.tag {
		case partitionTag:
			p.got.Partition = uint32(field.number)
		case offsetTag:
			p.got.Offset = field.number
		case attemptTag:
			p.got.DeliveryAttempt = uint32(field.number)
		case messageTag:
			p.got.Message = &p.message
			field.err = p.decodeMessage(field.content())
		case appendTimeTag:
			p.got.AppendTimeMs = field.number
		case topicTag:
			p.got.Topic = field.text(lastTopic)
		case topicIDTag:
			p.got.TopicId = field.number
		case subscriptionIDTag:
			p.got.SubscriptionId = field.number
		case leaseTag:
			p.got.Lease = field.number
		case ackIDTag:
			p.got.AckId = field.text("")
		default:
			field.mergeInto(&p.got)
		}
	}
	return field.err
}

func (p *receivedParts) decodeMessage(encoded []byte) error {
	field := fieldReader{encoded: encoded}
	for field.next() {
		switch field.tag {
		case keyTag:
			p.message.Key = bytes.Clone(field.content())
		case valueTag:
			p.message.Value = bytes.Clone(field.content())
		case timestampTag:
			p.timestampMs = int64(field.number)
			p.message.TimestampMs = &p.timestampMs
		default:
			field.end = len(encoded) // all headers in one call
			field.mergeInto(&p.message)
		}
	}
	return field.err
}
