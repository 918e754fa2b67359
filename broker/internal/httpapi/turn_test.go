package httpapi

import (
	"testing"

	"github.com/queengate/queengate/wire"
)

func TestIsNoTurnIgnoresTheErrorText(t *testing.T) {
	t.Parallel()
	e := wire.AsError(NoTurn())
	if IsNoTurn(&wire.Error{Code: e.Code, Detail: e.Detail}) {
		t.Error("another error with the same text matches")
	}
	if e.Detail = "reworded"; !IsNoTurn(e) {
		t.Error("the error no longer matches with another text")
	}
}
