package main

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/queengate/queengate/cmd/queengate/internal/config"
)

func TestOpsPortTakesAnOptionalProxyHeader(t *testing.T) {
	t.Parallel()
	const (
		version1 = "PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n"
		local    = "\r\n\r\n\x00\r\nQUIT\n\x20\x00\x00\x00" // version 2, as a health check sends it
	)
	for _, c := range []struct {
		trusted, header string
		want            int
	}{
		{"127.0.0.1", "", 200},
		{"127.0.0.1", version1, 200},
		{"127.0.0.1", local, 200},
		{"10.0.0.0/8", "", 200},
		{"10.0.0.0/8", version1, 400},
	} {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		server.Listener = opsListener(&config.Edge{TrustedProxies: []string{c.trusted}}, server.Listener)
		server.Start()
		t.Cleanup(server.Close)
		var conns [2]net.Conn // the first stays silent and must not block the second
		for i := range conns {
			conn, err := net.Dial("tcp", server.Listener.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			conns[i] = conn
			t.Cleanup(func() { conn.Close() })
		}
		io.WriteString(conns[1], c.header+"GET /readyz HTTP/1.0\r\n\r\n")
		if resp, err := http.ReadResponse(bufio.NewReader(conns[1]), nil); err != nil || resp.StatusCode != c.want {
			t.Errorf("trusting %s, header %q: got %v, %v; want %d", c.trusted, c.header, resp, err, c.want)
		}
	}
}
