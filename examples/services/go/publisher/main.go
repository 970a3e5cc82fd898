// Publishes five orders a second, until SIGTERM.
package main

import (
	"context"
	"fmt"
	"log"
	"os/signal"
	"syscall"
	"time"

	weir "weir.dev/client"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	client, err := weir.NewClient(weir.Config{})
	if err != nil {
		log.Fatal(err)
	}

	orders := client.Publisher("shop/orders")
	for number := 1; ctx.Err() == nil; number++ {
		order := &weir.Message{
			Key:   fmt.Appendf(nil, "customer-%d", number%10),
			Value: fmt.Appendf(nil, "order %d from go", number),
		}
		go logFailure(number, orders.Publish(ctx, order))
		time.Sleep(200 * time.Millisecond)
	}

	// Close waits for the buffered orders, and returns an error if any order has failed.
	if err := client.Close(); err != nil {
		log.Fatal(err)
	}
}

func logFailure(number int, future weir.Future) {
	if _, err := future.Wait(context.Background()); err != nil {
		log.Printf("order %d has failed: %v", number, err)
	}
}
