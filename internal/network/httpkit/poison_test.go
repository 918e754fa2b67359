package httpkit

import (
	"bytes"
	"io"
	"net"
	"testing"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/poison"
)

// Not parallel: it reads memory that is back in fasthttp's pools.
func TestOnlyRaceBuildsOverwriteAFinishedRequest(t *testing.T) {
	var kept [][]byte
	server := &fasthttp.Server{Handler: PoisonOnRelease(func(ctx *fasthttp.RequestCtx) {
		ctx.SetBodyString("response")
		kept = [][]byte{
			ctx.RequestURI(), ctx.URI().PathOriginal(), ctx.URI().QueryString(), ctx.QueryArgs().Peek("q"),
			ctx.Request.Header.Peek("Authorization"), ctx.PostBody(), ctx.Response.Body(),
		}
	})}
	client, served := net.Pipe()
	ended := make(chan error)
	go func() { ended <- server.ServeConn(served) }()
	_, _ = io.WriteString(client, "PUT /path?q=1 HTTP/1.0\r\nAuthorization: key\r\nContent-Length: 4\r\n\r\nbody") // a failure shows below
	response, _ := io.ReadAll(client)
	if err := <-ended; err != nil || !bytes.HasSuffix(response, []byte("response")) {
		t.Fatalf("got %q, %v", response, err)
	}
	for i, b := range kept {
		if overwritten := bytes.Count(b, []byte{poison.Marker}) == len(b); overwritten != poison.Enabled {
			t.Errorf("part %d is %q after the request", i, b)
		}
	}
}
