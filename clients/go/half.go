package weir

import (
	"context"
	"errors"
	"time"

	"weir.dev/client/weirv1"
)

// checkWaitMs is the time for which a broker waits for a question.
const checkWaitMs = 10_000

type (
	// Question asks for the outcome of a half message.
	Question = weirv1.CheckQuestion
	// Decision is the answer to a Question.
	Decision = weirv1.Decision
)

// The answers to a Question. After Unknown, the group is asked again later.
const (
	Commit   = weirv1.Decision_DECISION_COMMIT
	Rollback = weirv1.Decision_DECISION_ROLLBACK
	Unknown  = weirv1.Decision_DECISION_UNKNOWN
)

// HalfMessage has messages that no reader sees until they are committed together.
type HalfMessage struct {
	publishes
	// ID has 1 to 128 bytes, and is unique in its group.
	ID string
	// CheckAfter is the time until the first check. Default: 6 s.
	CheckAfter time.Duration
	// CheckInterval is the time until the second check, and then doubles. Default: 30 s.
	CheckInterval time.Duration
	// ChecksMax is the number of checks without a decision after which it is parked. Default: 15.
	ChecksMax uint32
}

// ProducerGroup is a member of a producer group, and can decide any half message of that group.
// Its calls are repeated as those of Publish are.
type ProducerGroup struct {
	client *Client
	name   string
}

// ProducerGroup returns a member of a producer group. It calls no broker.
func (c *Client) ProducerGroup(name string) ProducerGroup {
	return ProducerGroup{c, name}
}

// Prepare stores a half message, unless the group has one with its id that is undecided or remembered.
func (g ProducerGroup) Prepare(ctx context.Context, half *HalfMessage) error {
	if half.ID == "" { // a broker would choose another one for each attempt
		return errors.New("the id of the half message is empty; use 1 to 128 bytes")
	}
	request := &weirv1.PrepareRequest{Group: g.name, Id: half.ID, Publishes: half.traced(ctx)}
	if half.CheckAfter != 0 {
		request.CheckAfterMs = new(uint64(half.CheckAfter.Milliseconds()))
	}
	if half.CheckInterval != 0 {
		request.CheckIntervalMs = new(uint64(half.CheckInterval.Milliseconds()))
	}
	if half.ChecksMax != 0 {
		request.ChecksMax = &half.ChecksMax
	}
	_, err := call(ctx, g.client, weirv1.NewTransactionsClient, weirv1.TransactionsClient.Prepare, request)
	return err
}

// Commit publishes a half message. It fails with the reason DECIDED if that was rolled back.
func (g ProducerGroup) Commit(ctx context.Context, id string) error {
	return g.decide(ctx, id, Commit)
}

// Rollback discards a half message. It fails with the reason DECIDED if that was committed.
func (g ProducerGroup) Rollback(ctx context.Context, id string) error {
	return g.decide(ctx, id, Rollback)
}

func (g ProducerGroup) decide(ctx context.Context, id string, decision Decision) error {
	request := &weirv1.DecideRequest{Group: g.name, Id: id, Decision: decision}
	_, err := call(ctx, g.client, weirv1.NewTransactionsClient, weirv1.TransactionsClient.Decide, request)
	return err
}

// AnswerChecks calls answer in this goroutine for each half message that is due. It returns nil
// when the context ends. Transient errors are logged, and others are returned.
func (g ProducerGroup) AnswerChecks(ctx context.Context, answer func(context.Context, *Question) Decision) error {
	log := g.client.settings.log.With("group", g.name)
	request := &weirv1.CheckRequest{Group: g.name, WaitMs: checkWaitMs}
	for {
		var due *weirv1.CheckResponse
		err := g.client.repeat(ctx, checkWaitMs*time.Millisecond+respondWithin, func(ctx context.Context, session *session) (err error) {
			due, err = weirv1.NewTransactionsClient(session).Check(ctx, request)
			return err
		})
		if ctx.Err() != nil {
			return nil
		}
		if isTransient(err) {
			log.Warn("no broker hands out checks", "error", err)
		} else if err != nil {
			return err
		}
		for _, question := range due.GetQuestions() {
			err := g.decide(ctx, question.Id, answer(ctx, question))
			if ctx.Err() != nil {
				return nil
			}
			if err != nil { // it is decided already, or asked again
				log.Warn("answering a check has failed", "id", question.Id, "error", err)
			}
		}
	}
}
