// Messages, their headers and their delays.

package weir

import (
	"slices"
	"time"

	"weir.dev/client/weirv1"
)

type (
	// Message is a message to publish.
	Message = weirv1.Message
	// Header is a header of a message.
	Header = weirv1.Header
	// ReceivedMessage is a message from a subscription or from Read.
	ReceivedMessage = weirv1.ReceivedMessage
)

// HeaderValue returns the value of the last header with a name, and whether there is such a header.
func HeaderValue(message *Message, name string) (string, bool) {
	for _, header := range slices.Backward(message.GetHeaders()) {
		if header.GetName() == name {
			return string(header.GetValue()), true
		}
	}
	return "", false
}

// SetHeader replaces all headers with a name. Other messages that share the slice keep theirs.
func SetHeader(message *Message, name, value string) {
	others := slices.DeleteFunc(slices.Clone(message.Headers), func(header *Header) bool { return header.GetName() == name })
	message.Headers = append(others, &Header{Name: name, Value: []byte(value)})
}

// At returns the Message.DeliverAtMs that delays a message until a time.
func At(due time.Time) *uint64 {
	return new(epochMs(due))
}

// After returns the Message.DeliverAtMs that delays a message by a duration from now.
func After(delay time.Duration) *uint64 {
	return At(time.Now().Add(delay))
}

func epochMs(instant time.Time) uint64 {
	return uint64(max(instant.UnixMilli(), 0))
}
