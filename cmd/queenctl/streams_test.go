package main

import (
	"fmt"
	"testing"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

func TestStreamsListStateAndDelete(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.with("1\n").ok("push", "orders")
	sdk, err := c.app(nil, nil, nil).data()
	must(err)
	defer sdk.Close()
	stream, err := sdk.RegisterStream(t.Context(), wire.StreamRegistration{Name: "totals", SourceQueue: "orders", SinkQueue: "sums", ConfigHash: "v1"})
	must(err)
	messages, err := sdk.Pop(t.Context(), "orders", client.PopOptions{})
	must(err)
	cycle := stream.Cycle(messages)
	for i := range 1001 { // more than one page
		cycle.Set(fmt.Sprintf("k%04d", i), i)
	}
	_, err = cycle.Commit(t.Context())
	must(err)

	c.prints("totals orders sums 1001", "streams", "list")
	c.prints("Default k1000 1000", "streams", "state", "totals")
	c.prints("[]", "streams", "state", "totals", "other", "--json")
	c.ok("streams", "delete", "totals", "--yes")
	c.fails("not found", "streams", "state", "totals")
}
