package client

import (
	"testing"

	"github.com/queengate/queengate/wire"
)

func TestErrorPrintsLimitsWithoutAnExponent(t *testing.T) {
	t.Parallel()
	e := &Error{Status: 413, Message: "too large", Limit: &wire.Limit{Name: "payload", Used: 2097154, Limit: 1048576, Unit: "bytes"}}
	if got, want := e.Error(), "413: too large (limit payload: 2097154 of 1048576 bytes)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
