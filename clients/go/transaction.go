package weir

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"google.golang.org/grpc/codes"
	"weir.dev/client/weirv1"
)

// The error of a commit is one of these, by errors.Is, and wraps its cause.
var (
	// ErrAborted means that nothing of the transaction takes effect.
	ErrAborted = errors.New("the transaction is not committed")
	// ErrOutcomeUnknown means that the transaction takes effect completely or not at all.
	ErrOutcomeUnknown = errors.New("the outcome of the transaction is unknown")
	// ErrFenced means that the producer has lost its transactional id. If that happened during the
	// commit, the transaction may have been committed before.
	ErrFenced = errors.New("the producer is fenced")
)

// TransactionalProducer commits one transaction after the other. Use several transactional ids to
// commit in parallel.
type TransactionalProducer struct {
	client     *Client
	id         string
	epoch      uint64
	committing sync.Mutex
	sequence   uint64 // of the last commit, whatever its outcome
}

// Transactional starts a producer, and fences the earlier ones with this transactional id.
func (c *Client) Transactional(ctx context.Context, id string) (*TransactionalProducer, error) {
	request := &weirv1.InitTransactionsRequest{TransactionalId: id}
	var started *weirv1.InitTransactionsResponse
	// A slow broker is not left early, because its late attempt would fence this very producer.
	err := c.repeat(ctx, defaultTimeout, func(ctx context.Context, session *session) (err error) {
		started, err = weirv1.NewTransactionsClient(session).InitTransactions(ctx, request)
		return err
	})
	if err != nil {
		return nil, err
	}
	return &TransactionalProducer{client: c, id: id, epoch: started.Epoch}, nil
}

// Begin begins a transaction. It calls no broker.
func (p *TransactionalProducer) Begin() *Transaction {
	return &Transaction{producer: p}
}

// Transaction has messages and acknowledgements that take effect together. Nothing is sent before
// Commit, so one that is not committed needs no call.
type Transaction struct {
	publishes
	// WaitApplied makes Commit return only once the messages are in their partitions.
	WaitApplied bool
	producer    *TransactionalProducer
	acks        []*weirv1.TransactionAck
	hasEnded    bool
}

// Ack adds the acknowledgement of a message. Its lease must last until the commit. If the commit
// fails, the message is redelivered even if its handler returns nil.
func (t *Transaction) Ack(subscription string, got *ReceivedMessage) {
	if last := len(t.acks) - 1; last >= 0 && t.acks[last].Subscription == subscription {
		t.acks[last].AckIds = append(t.acks[last].AckIds, got.AckId)
		return
	}
	t.acks = append(t.acks, &weirv1.TransactionAck{Subscription: subscription, AckIds: []string{got.AckId}})
}

// Commit publishes and acknowledges, all or nothing. An attempt without an answer is repeated, and
// takes effect once. The call ends with the context, or after a minute if that has no deadline.
func (t *Transaction) Commit(ctx context.Context) error {
	if t.hasEnded {
		return errors.New("the transaction has ended; begin another one")
	}
	t.hasEnded = true
	p := t.producer
	deliveries := p.client.beginCommit(t.acks)

	p.committing.Lock()
	defer p.committing.Unlock()
	p.sequence++
	request := &weirv1.CommitRequest{
		TransactionalId: p.id, Epoch: p.epoch, Sequence: p.sequence,
		Publishes: t.traced(ctx), Acks: t.acks, WaitApplied: t.WaitApplied,
	}

	attempts := 0
	err := p.client.repeat(ctx, respondWithin, func(ctx context.Context, session *session) error {
		attempts++
		_, err := weirv1.NewTransactionsClient(session).Commit(ctx, request)
		return err
	})
	if err != nil {
		err = fmt.Errorf("%w: %w", outcome(err, attempts > 1), err)
	}

	for _, delivery := range deliveries {
		delivery.consumer.endCommit(delivery, err)
	}
	return err
}

// beginCommit finds the acknowledged messages among those of the client's handlers.
func (c *Client) beginCommit(acks []*weirv1.TransactionAck) (deliveries []*delivery) {
	if len(acks) == 0 {
		return nil
	}

	ids := map[string]bool{}
	for _, ack := range acks {
		for _, id := range ack.AckIds {
			ids[id] = true
		}
	}

	for _, consumer := range c.consumers.all() {
		deliveries = append(deliveries, consumer.beginCommit(ids)...)
	}
	return deliveries
}

func outcome(err error, wasRepeated bool) error {
	failure, ok := errors.AsType[*Error](err)
	if !ok {
		return ErrOutcomeUnknown
	}
	switch failure.Reason {
	case "FENCED", "TXN_ID_EXPIRED":
		return ErrFenced
	case "RESERVED", "NOT_LEASED", "ALREADY_ACKNOWLEDGED":
		return ErrAborted
	}
	// Any other refusal, such as that of a grant, says nothing about an earlier attempt.
	if wasRepeated || failure.IsTransient() || failure.Code == codes.Internal || failure.Code == codes.DataLoss {
		return ErrOutcomeUnknown
	}
	return ErrAborted
}

// publishes has the messages of a transaction or of a half message.
type publishes struct{ topics []*weirv1.TransactionPublish }

// Publish adds messages, which must not change until they are sent. It calls no broker. Those
// without a key accompany the first message of the topic. Those added after a commit are never sent.
func (p *publishes) Publish(topic string, messages ...*Message) {
	at := slices.IndexFunc(p.topics, func(of *weirv1.TransactionPublish) bool { return of.Topic == topic })
	if at >= 0 {
		p.topics[at].Messages = append(p.topics[at].Messages, messages...)
	} else if len(messages) > 0 {
		p.topics = append(p.topics, &weirv1.TransactionPublish{Topic: topic, Messages: slices.Clone(messages)})
	}
}

func (p *publishes) traced(ctx context.Context) (all []*weirv1.TransactionPublish) {
	for _, of := range p.topics {
		all = append(all, &weirv1.TransactionPublish{Topic: of.Topic, Messages: withTrace(ctx, of.Messages)})
	}
	return all
}
