// Carries the requests of a publisher over one stream after the other.

package weir

import (
	"context"
	"slices"
	"sync"
	"time"

	"weir.dev/client/weirv1"
)

const (
	// expiryInterval is the precision of a publisher's timeout.
	expiryInterval = 250 * time.Millisecond
	// idleMax is the time without messages after which a publisher closes its stream.
	idleMax = 30 * time.Second
)

// sender runs while its publisher has messages. Its contexts are ended under the publisher's mutex
// and checked under it, so a stream that was given up cannot touch the outbox.
type sender struct {
	*Publisher
	streams   streamSeries
	stop      context.CancelFunc
	endStream context.CancelFunc
	lastError error
	busyAt    time.Duration
}

// startSender and stopSender need the mutex.
func (p *Publisher) startSender() {
	ctx, stop := context.WithCancel(context.Background())
	sender := &sender{Publisher: p, streams: streamSeries{client: p.client}, stop: stop, busyAt: clock()}
	p.sender = sender

	p.running.Go(func() { sender.run(ctx) })
	p.running.Go(func() {
		for sleep(ctx, expiryInterval) {
			sender.whileOpen(ctx, sender.checkTimes)
		}
	})
}

func (p *Publisher) stopSender() {
	if p.sender != nil {
		p.sender.stop()
		p.sender = nil
	}
}

func (p *Publisher) wakeSender() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// whileOpen runs a step under the mutex, unless the context has ended.
func (s *sender) whileOpen(ctx context.Context, step func()) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if ctx.Err() == nil {
		step()
	}
}

func (s *sender) checkTimes() {
	now := clock()
	if len(s.outbox.batches) > 0 {
		s.busyAt = now
	}

	if s.outbox.expire(now, s.timeout, s.lastError) {
		s.endStream()
	}
	if now-s.busyAt > idleMax {
		s.stopSender()
	}
}

func (s *sender) run(ctx context.Context) {
	log := s.client.settings.log.With("topic", s.open.Topic)
	for {
		err := explainOldBroker(s.streams.serve(ctx, respondWithin, s.serve), "Publisher")
		if ctx.Err() != nil {
			return
		}
		log.Warn("the publisher's stream has ended", "error", err)

		s.whileOpen(ctx, func() {
			s.lastError = err
			if !isTransient(err) {
				s.outbox.failAll(err)
			}
			if len(s.outbox.batches) == 0 {
				s.stopSender()
			}
		})
		if !s.streams.pauses.wait(ctx) {
			return
		}
	}
}

// serve runs one stream, and returns the reason for its end.
func (s *sender) serve(ctx context.Context, session *session, watchdog *watchdog) error {
	open, end := context.WithCancel(ctx)
	var sending sync.WaitGroup
	defer sending.Wait()
	defer end()
	s.whileOpen(open, func() { s.endStream = end })

	stream, err := weirv1.NewPublisherClient(session).PublishMessages(open, withBatchCodec)
	if err != nil {
		return err
	}
	_ = stream.Send(&weirv1.PublishMessagesRequest{Open: s.open}) // Recv returns its error
	session.keepRenewed(open, stream)

	// The first response has the route, which new requests need.
	if err = s.receive(open, stream); err == nil {
		s.streams.silentStreams = 0
		sending.Go(func() { s.send(open, stream) })
	}
	for err == nil {
		watchdog.expect(respondWithin)
		err = s.receive(open, stream)
	}

	if ctx.Err() == nil && errorOfCall(err).IsTransient() {
		s.client.connections.leave(session.connection)
	}
	return err
}

func (s *sender) receive(ctx context.Context, stream weirv1.Publisher_PublishMessagesClient) error {
	response, err := stream.Recv()
	if err != nil {
		return err
	}

	s.whileOpen(ctx, func() {
		err = s.outbox.answer(response)
		if len(response.Offsets) > 0 {
			s.streams.progressed()
			s.lastError = nil
			s.busyAt = clock()
		}
		if len(s.outbox.batches) > 0 {
			s.wakeSender()
		}
	})
	return err
}

// send repeats the unanswered requests, and then sends new ones. Recv returns its errors.
func (s *sender) send(ctx context.Context, stream weirv1.Publisher_PublishMessagesClient) {
	var repeated []sentRequest
	s.whileOpen(ctx, func() { repeated = slices.Clone(s.outbox.unanswered) })
	for _, request := range repeated {
		if stream.Send(request.PublishMessagesRequest) != nil {
			return
		}
	}

	for ctx.Err() == nil {
		var request *weirv1.PublishMessagesRequest
		s.whileOpen(ctx, func() { request = s.outbox.nextRequest() })
		if request == nil {
			select {
			case <-s.wake:
			case <-ctx.Done():
			}
		} else if stream.Send(request) != nil {
			return
		}
	}
}
