// Publishes an order, and prints the messages of a subscription.
package main

import (
	"context"
	"fmt"
	"log"

	weir "weir.dev/client"
)

func sendMail(_ context.Context, got *weir.ReceivedMessage) error {
	fmt.Println(string(got.Message.Value))
	return nil
}

func main() {
	ctx := context.Background()
	client, err := weir.NewClient(weir.Config{}) // finds the address, the CA and the token in its environment
	if err != nil {
		log.Fatal(err)
	}
	order := &weir.Message{Key: []byte("customer-7"), Value: []byte("two coffees")}
	if _, err := client.PublishWithID(ctx, "orders", "order-4", order); err != nil {
		log.Fatal(err)
	}
	log.Fatal(client.Subscribe(ctx, "mailer", sendMail))
}
