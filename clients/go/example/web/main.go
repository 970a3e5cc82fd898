// Takes orders over HTTP, and sends a mail for each.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os/signal"
	"syscall"
	"time"

	weir "weir.dev/client"
)

func takeOrder(orders *weir.Publisher) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		order := &weir.Message{Key: []byte(r.FormValue("customer")), Value: []byte(r.FormValue("item"))}
		// Concurrent requests share batches. Each responds only when its own order is stored.
		if _, err := orders.Publish(r.Context(), order).Wait(r.Context()); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		w.WriteHeader(http.StatusAccepted)
	}
}

func sendMail(_ context.Context, got *weir.ReceivedMessage) error {
	fmt.Printf("mail to %s: %s\n", got.Message.Key, got.Message.Value)
	return nil
}

func run(ctx context.Context) error {
	client, err := weir.NewClient(weir.Config{})
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", ":8080")
	if err != nil {
		return err
	}

	http.Handle("POST /orders", takeOrder(client.Publisher("orders")))
	server := &http.Server{ReadHeaderTimeout: 10 * time.Second}
	go server.Serve(listener)

	// After SIGTERM, Subscribe waits for the running handlers and returns nil.
	err = client.Subscribe(ctx, "mailer", sendMail, weir.Concurrency(16))

	// Shutdown waits for the open HTTP requests, and Close for the buffered messages.
	return errors.Join(err, server.Shutdown(context.Background()), client.Close())
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}
