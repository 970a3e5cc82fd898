// Bills up to eight customers at a time, and the orders of each in order. After SIGTERM it finishes
// the running orders, and leaves the others untouched.
package main

import (
	"context"
	"fmt"
	"log"
	"os/signal"
	"syscall"

	weir "weir.dev/client"
)

func bill(_ context.Context, got *weir.ReceivedMessage) error {
	fmt.Println("billed", string(got.Message.Value))
	return nil
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	client, err := weir.NewClient(weir.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	if err := client.Subscribe(ctx, "billing/invoices-go", bill, weir.Concurrency(8)); err != nil {
		log.Fatal(err)
	}
}
