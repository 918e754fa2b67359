package main

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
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
		networks, err := (&config.Edge{TrustedProxies: []string{c.trusted}}).TrustedNetworks()
		if err != nil {
			t.Fatal(err)
		}
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		server.Listener = opsListener(server.Listener, networks)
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
		if _, err := io.WriteString(conns[1], c.header+"GET /readyz HTTP/1.0\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		if resp, err := http.ReadResponse(bufio.NewReader(conns[1]), nil); err != nil || resp.StatusCode != c.want {
			t.Errorf("trusting %s, header %q: got %v, %v; want %d", c.trusted, c.header, resp, err, c.want)
		}
	}
}

// TestASocketIsOneBrokersAtATime listens where nobody does, where somebody does, and where somebody was killed.
// It is not parallel: a process that another test forks would keep the closed socket listening until its exec.
func TestASocketIsOneBrokersAtATime(t *testing.T) {
	dir, err := os.MkdirTemp("", "q") // the folder of a test has too long a name for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	path := filepath.Join(dir, "b.sock")
	ln, err := listenSocket(t.Context(), "broker.socket", path)
	if err != nil {
		t.Fatal(err)
	}
	if st, err := os.Stat(path); err != nil || st.Mode().Perm() != 0o660 {
		t.Errorf("got %v, %v", st.Mode(), err)
	}
	if _, err := listenSocket(t.Context(), "broker.socket", path); err == nil || !strings.Contains(err.Error(), "another program listens") {
		t.Errorf("a second one: %v", err)
	}
	ln.(*net.UnixListener).SetUnlinkOnClose(false) // as a kill leaves it
	if err := ln.Close(); err != nil {
		t.Fatal(err)
	}
	if ln, err = listenSocket(t.Context(), "broker.socket", path); err != nil {
		t.Fatalf("after a kill: %v", err)
	}
	if err := ln.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := listenSocket(t.Context(), "broker.socket", path); err == nil {
		t.Error("a file was taken for a socket")
	}
	if _, err := os.Stat(path); err != nil {
		t.Errorf("a file that is no socket was removed: %v", err)
	}
	if _, err := listenSocket(t.Context(), "broker.socket", "/"+strings.Repeat("x", maxSocketPath)); err == nil || !strings.Contains(err.Error(), "107") {
		t.Errorf("a path that is too long: %v", err)
	}
}
