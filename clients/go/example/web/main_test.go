package main

import (
	"net/http/httptest"
	"slices"
	"testing"

	"weir.dev/client/weirtest"
)

func TestAnOrderIsStored(t *testing.T) {
	client := weirtest.Start(t).Client
	if err := client.CreateTopic(t.Context(), "orders", nil); err != nil {
		t.Fatal(err)
	}

	request := httptest.NewRequest("POST", "/orders?customer=7&item=tea", nil)
	takeOrder(client.Publisher("orders"))(httptest.NewRecorder(), request)

	var items []string
	for got, err := range client.Read(t.Context(), "orders") {
		if err != nil {
			t.Fatal(err)
		}
		items = append(items, string(got.Message.Value))
	}
	if !slices.Equal(items, []string{"tea"}) {
		t.Errorf("stored %q", items)
	}
}
