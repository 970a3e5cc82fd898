// Sends three messages with go-amqp, and receives each on a link of its own.
package main

import (
	"context"
	"crypto/rand"
	"os"

	"github.com/Azure/go-amqp"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	ctx, queue := context.Background(), "t"+rand.Text()
	options := &amqp.ConnOptions{SASLType: amqp.SASLTypeAnonymous()}
	connection := must(amqp.Dial(ctx, "amqp://127.0.0.1:"+os.Getenv("AMQP_PORT"), options))
	session := must(connection.NewSession(ctx, nil))
	sender := must(session.NewSender(ctx, queue, nil))
	for _, body := range []string{"a", "b", "c"} {
		must(0, sender.Send(ctx, amqp.NewMessage([]byte(body)), nil))
	}
	for _, body := range []string{"a", "b", "c"} {
		receiver := must(session.NewReceiver(ctx, queue, nil))
		message := must(receiver.Receive(ctx, nil))
		if string(message.GetData()) != body {
			panic("not " + body)
		}
		must(0, receiver.AcceptMessage(ctx, message))
		must(0, receiver.Close(ctx))
	}
	must(0, connection.Close())
}
