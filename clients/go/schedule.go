// Decides which message of a consumer starts next, and whether the broker must confirm that start.
// It does no I/O and reads no clock.

package weir

import (
	"container/heap"
	"time"
)

// With more lanes in doubt, all of them are, which needs no memory.
const doubtsMax = 10_000

type partitionID struct {
	topic  string
	number uint32
}

// partitionGate holds back the messages of a partition while some of them may be stale.
type partitionGate struct {
	partitionID
	// The unanswered failures, and the sweep. Messages start only while there is none.
	holds  int
	parked []*delivery
	// Counts the holds that there have been. A confirmation from before a hold proves nothing.
	epoch      uint64
	isSweeping bool
	// The next sweep covers all waiting messages, or only those of these lanes.
	sweepsAll   bool
	failedLanes map[lane]bool
}

func (p *partitionGate) isInNextSweep(d *delivery) bool {
	if d.partition != p || d.phase != waiting || d.terms == nil {
		return false
	}

	lane, _ := d.lane()
	return p.sweepsAll || p.failedLanes[lane]
}

type topicKey struct{ topic, key string }

// lane has the messages whose leases end with that of an earlier one.
type lane struct {
	partition *partitionGate
	key       string
}

func (d *delivery) lane() (found lane, exists bool) {
	// Without terms the mode is unknown, and reads as the strictest one.
	switch d.terms.GetMode() {
	case Shared:
		return lane{}, false
	case KeyShared:
		return lane{d.partition, d.key}, true
	default:
		return lane{partition: d.partition}, true
	}
}

// schedule has the messages from their arrival to their release. A released message stays in its
// queue, and is skipped there.
type schedule struct {
	held    []*delivery // in no order
	arrived []*delivery
	// The messages that had to wait for their key or their partition. All are older than those in arrived.
	resumed byArrival
	// For each key that a message owns, the later messages.
	keys       map[topicKey][]*delivery
	partitions map[partitionID]*partitionGate
	// For each lane in doubt, the sequence of its newest message that has failed or lost its lease.
	doubts       map[lane]uint64
	nextSequence uint64
}

func newSchedule() schedule {
	return schedule{keys: map[topicKey][]*delivery{}, partitions: map[partitionID]*partitionGate{}, doubts: map[lane]uint64{}}
}

// add takes the messages of a response, with one allocation for all.
func (s *schedule) add(arrival *arrival, messages []*ReceivedMessage, leasedAt time.Duration) {
	deliveries := make([]delivery, len(messages))
	var partition *partitionGate
	for at, got := range messages {
		if id := (partitionID{got.Topic, got.Partition}); partition == nil || partition.partitionID != id {
			partition = s.partition(id)
		}

		key := got.Message.GetKey()
		deliveries[at] = delivery{
			arrival: arrival, got: got, ackID: got.AckId, offset: got.Offset, attempt: got.DeliveryAttempt,
			key: string(key), hasKey: key != nil, partition: partition,
			sequence: s.nextSequence, heldIndex: len(s.held),
			lease: arrival.ackDeadline, renewedAt: leasedAt,
		}
		s.nextSequence++
		s.held = append(s.held, &deliveries[at])
	}
	s.arrived = append(s.arrived, s.held[len(s.held)-len(messages):]...)
}

func (s *schedule) partition(id partitionID) *partitionGate {
	if s.partitions[id] == nil {
		s.partitions[id] = &partitionGate{partitionID: id, failedLanes: map[lane]bool{}}
	}
	return s.partitions[id]
}

func (s *schedule) hasCandidates() bool {
	return len(s.resumed)+len(s.arrived) > 0
}

// next takes the oldest message that may start, or returns nil.
func (s *schedule) next() *delivery {
	for s.hasCandidates() {
		var d *delivery
		if len(s.resumed) > 0 {
			d = heap.Pop(&s.resumed).(*delivery)
		} else {
			d = popFirst(&s.arrived)
		}

		if d.phase != waiting || !s.claimKey(d) {
			continue
		}
		if d.partition.holds == 0 {
			d.phase = starting
			return d
		}
		d.partition.parked = append(d.partition.parked, d)
	}
	return nil
}

// claimKey returns false if it has queued the message behind the owner of its key.
func (s *schedule) claimKey(d *delivery) bool {
	if !d.hasKey || d.ownsKey {
		return true
	}

	key := topicKey{d.partition.topic, d.key}
	if later, isOwned := s.keys[key]; isOwned {
		s.keys[key] = append(later, d)
		return false
	}
	s.keys[key] = nil
	d.ownsKey = true
	return true
}

// release forgets a message, and passes its key on.
func (s *schedule) release(d *delivery) {
	if d.phase == released {
		return
	}
	d.phase = released
	d.got = nil

	last := len(s.held) - 1
	s.held[last].heldIndex = d.heldIndex
	s.held[d.heldIndex] = s.held[last]
	s.held[last] = nil
	s.held = s.held[:last]

	if d.ownsKey {
		s.passKey(topicKey{d.partition.topic, d.key})
	}
}

func (s *schedule) passKey(key topicKey) {
	for later := s.keys[key]; len(later) > 0; {
		if heir := popFirst(&later); heir.phase == waiting {
			heir.ownsKey = true
			s.keys[key] = later
			heap.Push(&s.resumed, heir)
			return
		}
	}
	delete(s.keys, key)
}

// find returns a copy, so that the caller may release its elements.
func (s *schedule) find(matches func(*delivery) bool) (found []*delivery) {
	for _, d := range s.held {
		if matches(d) {
			found = append(found, d)
		}
	}
	return found
}

// dropUnstarted forgets the messages of a stream that has ended, unless a handler has them.
func (s *schedule) dropUnstarted() {
	for _, d := range s.find(func(d *delivery) bool { return !d.isWithUser() }) {
		s.release(d)
	}
	s.arrived = nil
	s.resumed = nil
	clear(s.doubts)
}

func (s *schedule) hold(partition *partitionGate) {
	partition.holds++
	partition.epoch++
}

func (s *schedule) endHold(partition *partitionGate) {
	partition.holds--
	if partition.holds > 0 {
		return
	}

	for _, d := range partition.parked {
		heap.Push(&s.resumed, d)
	}
	partition.parked = nil
}

func (s *schedule) doubt(d *delivery) {
	if lane, exists := d.lane(); exists && len(s.doubts) <= doubtsMax {
		s.doubts[lane] = max(s.doubts[lane], d.sequence)
	}
}

// endDoubt takes a confirmed start. That proves nothing if its message is older than the failed one,
// whose failure has left its lease intact. Nor does it for the copies that arrived before it.
func (s *schedule) endDoubt(confirmed *delivery) {
	lane, _ := confirmed.lane()
	failed, isInDoubt := s.doubts[lane]
	if !isInDoubt || confirmed.sequence < failed || len(s.doubts) > doubtsMax {
		return
	}

	delete(s.doubts, lane)
	for _, d := range s.held {
		if other, _ := d.lane(); d.sequence < confirmed.sequence && other == lane {
			d.isInDoubt = true
		}
	}
}

// needsConfirmation reports whether the handler must wait for the broker to accept the start.
func (s *schedule) needsConfirmation(d *delivery, now time.Duration) bool {
	if d.terms == nil || d.terms.ConfirmStarts || d.isInDoubt || now-d.renewedAt > d.lease*2/3 {
		return true
	}
	if len(s.doubts) == 0 {
		return false
	}

	lane, exists := d.lane()
	_, isInDoubt := s.doubts[lane]
	return isInDoubt || (exists && len(s.doubts) > doubtsMax)
}

// byArrival implements heap.Interface.
type byArrival []*delivery

func (h byArrival) Len() int           { return len(h) }
func (h byArrival) Less(i, j int) bool { return h[i].sequence < h[j].sequence }
func (h byArrival) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *byArrival) Push(d any)        { *h = append(*h, d.(*delivery)) }

func (h *byArrival) Pop() any {
	last := len(*h) - 1
	d := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return d
}
