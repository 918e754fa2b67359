package httpkit

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/netconn"
)

// halfCloser records a lingering close, which begins by shutting down the writing side.
type halfCloser struct {
	net.Conn
	lingered bool
}

func (c *halfCloser) CloseWrite() error {
	c.lingered = true
	return nil
}

func TestARefusedRequestGetsItsErrorAndALingeringClose(t *testing.T) {
	t.Parallel()
	client, server := net.Pipe()
	conn := &halfCloser{Conn: server}
	s := &fasthttp.Server{
		MaxRequestBodySize: 10, Handler: func(*fasthttp.RequestCtx) {},
		ErrorHandler: func(ctx *fasthttp.RequestCtx, err error) { WriteError(ctx, HeadError(err), "r") },
	}
	served := make(chan error)
	go func() { served <- s.ServeConn(netconn.NewConn(conn)) }()
	fmt.Fprint(client, "POST / HTTP/1.1\r\nHost: q\r\nContent-Length: 11\r\n\r\n")
	resp, err := http.ReadResponse(bufio.NewReader(client), nil)
	if err != nil {
		t.Fatal(err)
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != 413 || !strings.Contains(string(body), `"code":"payload_too_large"`) {
		t.Errorf("got %d %s, %v, want 413 payload_too_large", resp.StatusCode, body, err)
	}
	client.Close()
	<-served
	if !conn.lingered {
		t.Error("the connection was closed without lingering")
	}
}
