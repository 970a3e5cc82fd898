package weir

import (
	"reflect"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"weir.dev/client/weirv1"
)

// Equal is exported for the tests of the public API.
func Equal[Value any](t *testing.T, got, expected Value) {
	t.Helper()
	if !reflect.DeepEqual(got, expected) {
		t.Fatalf("got %+v, expected %+v", got, expected)
	}
}

// routeOfTwo takes two messages of one byte in a request.
var routeOfTwo = &weirv1.PublishRoute{RequestBytes: 2 * (3 + requestOverhead)}

func addEach(o *outbox, values string) (futures []Future) {
	message := &Message{Value: []byte{0}}
	for _, value := range []byte(values) {
		message.Value[0] = value
		futures = append(futures, o.add(message, proto.Size(message)))
	}
	return futures
}

// dueRequests returns the values of the requests by their first numbers, as a broker decodes them.
func dueRequests(t *testing.T, o *outbox) map[uint64]string {
	due := map[uint64]string{}
	for request := o.nextRequest(); request != nil; request = o.nextRequest() {
		encoded, err := proto.Marshal(request)
		Equal(t, err, nil)
		var decoded weirv1.PublishMessagesRequest
		Equal(t, proto.Unmarshal(encoded, &decoded), nil)

		for _, message := range decoded.Messages {
			due[decoded.FirstNumber] += string(message.Value)
		}
	}
	return due
}

func TestTwoRequestsAreSentAtOnceAndFullOnesUpToEight(t *testing.T) {
	o := &outbox{route: routeOfTwo}
	addEach(o, "a")
	Equal(t, dueRequests(t, o), map[uint64]string{0: "a"})
	addEach(o, "b")
	Equal(t, dueRequests(t, o), map[uint64]string{1: "b"})
	addEach(o, "c")
	Equal(t, dueRequests(t, o), map[uint64]string{})

	addEach(o, "defghijklmnopqrs")
	Equal(t, dueRequests(t, o), map[uint64]string{2: "cd", 4: "ef", 6: "gh", 8: "ij", 10: "kl", 12: "mn"})
}

func TestABatchFromBeforeTheRouteIsDividedAndEachFutureHasItsOutcome(t *testing.T) {
	o := &outbox{}
	futures := addEach(o, "abcd")
	Equal(t, o.answer(&weirv1.PublishMessagesResponse{Route: routeOfTwo}), nil)
	Equal(t, dueRequests(t, o), map[uint64]string{0: "ab", 2: "cd"})

	refused := []*weirv1.FailedMessages{{Indexes: []uint32{0}, Error: &weirv1.Error{Reason: "TOO_LARGE"}}}
	Equal(t, o.answer(&weirv1.PublishMessagesResponse{Partitions: []uint32{1, 2}, Offsets: []uint64{7, 8}}), nil)
	Equal(t, o.answer(&weirv1.PublishMessagesResponse{Partitions: []uint32{0, 1}, Offsets: []uint64{0, 9}, Failures: refused}), nil)

	for at, expected := range []Position{{1, 7}, {2, 8}, {}, {1, 9}} {
		position, err := futures[at].Wait(t.Context())
		Equal(t, position, expected)
		Equal(t, err != nil, at == 2)
	}
	Equal(t, o.bytes, 0)
	Equal(t, hasReason(o.takeFailures("orders"), "TOO_LARGE"), true)
	Equal(t, o.takeFailures("orders"), nil)
}

func TestATimeoutWithdrawsOnlyOverdueMessagesAndSkipsTheirNumbers(t *testing.T) {
	o := &outbox{route: routeOfTwo}
	early := addEach(o, "a")[0]
	dueRequests(t, o)
	Equal(t, o.expire(0, time.Minute, nil), false)

	late := addEach(o, "b")[0]
	Equal(t, o.expire(time.Minute, time.Minute, nil), true)
	Equal(t, []bool{isDone(early.Done()), isDone(late.Done())}, []bool{true, false})
	Equal(t, len(o.unanswered), 0)
	Equal(t, dueRequests(t, o), map[uint64]string{1: "b"})
}

func TestAMessageThatCannotBeEncodedFailsAlone(t *testing.T) {
	o := &outbox{route: &weirv1.PublishRoute{RequestBytes: 1000}}
	addEach(o, "a")
	invalid := &Message{Headers: []*Header{{Name: "\xff"}}}
	_, err := o.add(invalid, proto.Size(invalid)).Wait(t.Context())
	addEach(o, "b")

	Equal(t, hasReason(err, "RECORDS"), true)
	Equal(t, dueRequests(t, o), map[uint64]string{0: "ab"})
}

func TestAllocationsAreSharedByTheMessagesOfABatch(t *testing.T) {
	o := &outbox{}
	message := &Message{Value: make([]byte, 100)}
	Equal(t, testing.AllocsPerRun(10_000, func() { o.add(message, proto.Size(message)) }), 0)
}
