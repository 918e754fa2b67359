package broker

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/network/multiplex"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// exchangeOn sends a request with pairs of header names and values, and returns the status.
func exchangeOn(t *testing.T, c net.Conn, method, path, body string, headers ...string) int {
	t.Helper()
	req, _ := http.NewRequest(method, "http://broker"+path, strings.NewReader(body))
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	if err := c.SetDeadline(time.Now().Add(testkit.Patience)); err != nil {
		t.Fatal(err)
	}
	defer c.SetDeadline(time.Time{})
	if err := req.Write(c); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(bufio.NewReader(c), req)
	if err != nil {
		t.Fatal(err)
	}
	io.Copy(io.Discard, resp.Body)
	return resp.StatusCode
}

func upgrade(t *testing.T, c net.Conn) int {
	t.Helper()
	return exchangeOn(t, c, "GET", "/livez", "", "Connection", "Upgrade", "Upgrade", multiplex.Protocol)
}

func (w *world) dialSocket() net.Conn {
	c, err := net.Dial("tcp", w.addr)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { c.Close() })
	return c
}

func TestEveryRequestOnAMultiplexedConnectionIsAuthenticated(t *testing.T) {
	t.Parallel()
	m, tenant := newMint(t), uuid.New()
	w := setup(t, m.tenancy)
	c := w.dialSocket()
	if status := upgrade(t, c); status != 101 {
		t.Fatalf("upgrade: %d", status)
	}
	session, ended := multiplex.NewClient(c), make(chan error)
	go func() { ended <- session.Run() }()
	stream := session.Open(time.Now())
	const push = `{"items":[{"queue":"q","payload":1}]}`
	if status := exchangeOn(t, stream, "POST", "/api/v1/push", push, m.headers(tenant, wire.AccessReadWrite)...); status != 201 {
		t.Errorf("with a token: %d", status)
	}
	if status := exchangeOn(t, stream, "POST", "/api/v1/push", push, wire.HeaderTenant, tenant.String()); status != 401 {
		t.Errorf("without a token: %d", status)
	}
	if status := upgrade(t, session.Open(time.Now())); status != 200 {
		t.Errorf("upgrading a stream: %d", status)
	}
	w.stop() // with idle streams open
	<-ended
}

func TestAStandaloneBrokerDoesNotMultiplex(t *testing.T) {
	t.Parallel()
	if status := upgrade(t, setup(t, nil).dialSocket()); status != 200 {
		t.Errorf("upgrade: %d", status)
	}
}
