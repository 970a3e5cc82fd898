package weir

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"weir.dev/client/weirv1"
)

// scheduleOf has one message for each character, which is its key. A dash is no key.
func scheduleOf(mode weirv1.SubscriptionMode, keys string) (*schedule, []*delivery) {
	var messages []*ReceivedMessage
	for offset, key := range []byte(keys) {
		message := &Message{}
		if key != '-' {
			message.Key = []byte{key}
		}
		messages = append(messages, &ReceivedMessage{Offset: uint64(offset), Message: message})
	}

	s := newSchedule()
	s.add(&arrival{terms: &weirv1.DeliveryTerms{Mode: mode}, ackDeadline: 30 * time.Second}, messages, 0)
	return &s, slices.Clone(s.held)
}

func startAll(s *schedule) (offsets []uint64) {
	for d := s.next(); d != nil; d = s.next() {
		d.phase = running
		offsets = append(offsets, d.offset)
	}
	return offsets
}

func TestMessagesStartInOrderOfArrivalAndOneForEachKey(t *testing.T) {
	s, all := scheduleOf(KeyShared, "abaab--")
	Equal(t, startAll(s), []uint64{0, 1, 5, 6})

	s.release(all[2]) // a stale copy
	s.release(all[1])
	s.release(all[0])
	Equal(t, startAll(s), []uint64{3, 4})

	for _, d := range all {
		s.release(d)
	}
	Equal(t, len(s.held)+len(s.keys), 0)
}

func TestAHeldPartitionResumesInOrder(t *testing.T) {
	s, all := scheduleOf(Exclusive, "aa-b")
	s.hold(all[0].partition)
	Equal(t, startAll(s), nil)

	s.release(all[0])
	s.endHold(all[0].partition)
	Equal(t, startAll(s), []uint64{1, 2, 3})
}

func TestARunningHandlerHasItsKeyBeyondItsStream(t *testing.T) {
	s, all := scheduleOf(KeyShared, "aa")
	startAll(s)
	s.dropUnstarted()

	s.add(all[0].arrival, []*ReceivedMessage{{Offset: 9, Message: &Message{Key: []byte("a")}}}, 0)
	Equal(t, startAll(s), nil)
	s.release(all[0])
	Equal(t, startAll(s), []uint64{9})
}

func TestAStartIsConfirmedInALaneInDoubtAndLateInItsLease(t *testing.T) {
	for mode, expected := range map[weirv1.SubscriptionMode][]bool{Failover: {true, true}, KeyShared: {true, false}, Shared: {false, false}} {
		s, all := scheduleOf(mode, "aab")
		s.doubt(all[0])
		Equal(t, []bool{s.needsConfirmation(all[1], 0), s.needsConfirmation(all[2], 0)}, expected)

		s.endDoubt(all[1])
		Equal(t, s.needsConfirmation(all[1], 20*time.Second), false)
		Equal(t, s.needsConfirmation(all[1], 21*time.Second), true)
	}
}

func TestOnlyALaterMessageEndsADoubtAndOnlyForThoseAfterIt(t *testing.T) {
	s, all := scheduleOf(Exclusive, "abcde")
	s.doubt(all[1])
	s.endDoubt(all[0])
	Equal(t, s.needsConfirmation(all[4], 0), true)

	s.endDoubt(all[3])
	Equal(t, []bool{s.needsConfirmation(all[2], 0), s.needsConfirmation(all[4], 0)}, []bool{true, false})
}

func TestResponsesAfterAPauseAreDatedFromBeforeIt(t *testing.T) {
	var stream receiveStream
	for _, step := range []struct{ now, expected time.Duration }{{1, 1}, {60, 1}, {60, 1}, {61, 61}} {
		Equal(t, stream.leasedAt(step.now*time.Second, 30*time.Second), step.expected*time.Second)
	}
}

func TestAFailureBacksOffUnlessTheSubscriptionDoes(t *testing.T) {
	_, all := scheduleOf(Shared, "-")
	d := all[0]
	long := errors.New(strings.Repeat("é", 200))
	for attempt, ms := range map[uint32]time.Duration{1: 100, 3: 400, 1000: 10_000} {
		d.attempt = attempt
		Equal(t, nackOf(long, d, false), nack{text: strings.Repeat("é", 127), hasDelay: true, delay: ms * time.Millisecond})
	}

	d.terms.HasBackoff = true
	Equal(t, nackOf(long, d, false).hasDelay, false)
	Equal(t, nackOf(RetryAfter(time.Hour, long), d, false).delay, time.Hour)
	Equal(t, nackOf(long, d, true), nack{kind: uncounted})
}

func TestEqualFailuresShareCalls(t *testing.T) {
	_, all := scheduleOf(Shared, strings.Repeat("-", idsMax+2))
	r := reports{failed: map[nack][]*delivery{}}
	for at, d := range all {
		r.addFailure(d, nack{hasDelay: at == 1})
	}

	var sizes []int
	for len(r.failures) > 0 {
		shared, deliveries := r.takeFailures()
		Equal(t, shared.hasDelay, slices.Contains(deliveries, all[1]))
		sizes = append(sizes, len(deliveries))
	}
	Equal(t, sizes, []int{idsMax, 1, 1})
	Equal(t, len(r.failed), 0)
}
