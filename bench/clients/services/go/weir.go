// The tasks with Weir's library.

package main

import (
	"context"

	weir "weir.dev/client"
)

func weirClient(r *run) *weir.Client {
	return must(weir.NewClient(weir.Config{Servers: r.address}))
}

func weirPublish(r *run) {
	ctx := context.Background()
	publisher := weirClient(r).Publisher(r.name)

	r.repeat(func() { publisher.Publish(ctx, &weir.Message{Value: r.value}) })
	check(publisher.Flush(ctx))
	r.finish()
}

func weirLone(r *run) {
	ctx := context.Background()
	publisher := weirClient(r).Publisher(r.name)

	r.repeat(func() { must(publisher.Publish(ctx, &weir.Message{Value: r.value}).Wait(ctx)) })
	r.finish()
}

func weirCall(r *run) {
	client := weirClient(r)

	r.repeat(func() { must(client.Publish(context.Background(), r.name, &weir.Message{Value: r.value})) })
	r.finish()
}

func weirHandle(r *run) {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()

	check(weirClient(r).Subscribe(ctx, r.name, func(context.Context, *weir.ReceivedMessage) error {
		if r.step() {
			stop()
		}
		return nil
	}))
	r.finish()
}
