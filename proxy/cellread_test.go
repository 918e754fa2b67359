package proxy

import (
	"context"
	"testing"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/testkit"
)

func TestTheGatewaysOwnReadHasTheAgeOfAReusedResponse(t *testing.T) {
	t.Parallel()
	w := setup(t, options{broker: func(request *fasthttp.RequestCtx) {
		if request.QueryArgs().Has("reused") {
			request.Response.Header.Set(fasthttp.HeaderAge, "7")
		}
		request.SetBodyString("{}")
	}})
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Patience)
	defer cancel()
	for query, want := range map[string]time.Duration{"": 0, "?reused": 7 * time.Second} {
		age, err := w.gateway.Cells().Read(ctx, w.cluster, "/api/v1/consumer-groups"+query, new(any))
		if err != nil || age != want {
			t.Errorf("%q: got %v and %v, want %v", query, age, err, want)
		}
	}
}
