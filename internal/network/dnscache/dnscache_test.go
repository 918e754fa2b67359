package dnscache

import (
	"context"
	"errors"
	"net"
	"net/http/httptest"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/dnstest"
	"github.com/queengate/queengate/internal/testkit/steady"
)

var resolver = dnstest.ReplaceDefaultResolver()

func TestANewAddressReplacesTheLastOne(t *testing.T) {
	t.Parallel()
	name := resolver.Add("127.0.0.1")
	load := steady.Start(t, func() error { _, err := LookupHost(t.Context(), name); return err })
	for _, step := range [][2]string{
		{"127.0.0.1", "127.0.0.1"}, {"127.0.0.2", "127.0.0.2"}, {dnstest.ServerFailure, "127.0.0.2"}, {"127.0.0.3", "127.0.0.3"}, {dnstest.NoResponse, "127.0.0.3"},
	} {
		load.Between(func() { resolver.Set(name, step[0]) })
		testkit.Eventually(t, testkit.Patience, "the address after "+step[0], func() bool {
			got, err := LookupHost(t.Context(), name)
			if err != nil {
				t.Fatal(err)
			}
			return slices.Equal(got, step[1:])
		})
	}
	load.FinishWithoutFailures()
	mu.Lock()
	defer mu.Unlock()
	if names[name].err != nil {
		t.Error("the caller waited for the hanging lookup to fail")
	}
}

func TestANameThatNeverResolvedIsADialError(t *testing.T) {
	t.Parallel()
	for _, response := range []string{dnstest.ServerFailure, dnstest.NoResponse} {
		_, err := (&Dialer{Timeout: 50 * time.Millisecond}).DialContext(t.Context(), "tcp", resolver.Add(response)+":1")
		if op, ok := errors.AsType[*net.OpError](err); !ok || op.Op != "dial" || !errors.As(err, new(*net.DNSError)) {
			t.Errorf("%s: got %v", response, err)
		}
	}
}

func TestDialPassesAddressesThatHangOrRefuse(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(nil)
	defer server.Close()
	port := strings.TrimPrefix(server.URL, "http://127.0.0.1:")
	d := Dialer{ControlContext: func(ctx context.Context, _, address string, _ syscall.RawConn) error {
		switch address {
		case "127.0.0.1:" + port:
			return nil
		case "127.0.0.2:" + port:
			<-ctx.Done()
		}
		return syscall.ECONNREFUSED
	}}
	if _, err := d.dialAny(t.Context(), "tcp", []string{"127.0.0.3", "127.0.0.4"}, port); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("got %v, want a refusal", err)
	}
	conn, err := d.dialAny(t.Context(), "tcp", []string{"127.0.0.2", "127.0.0.3", "127.0.0.1"}, port)
	if err != nil {
		t.Fatal(err)
	}
	_ = conn.Close()
}

func TestADeletedNameLosesItsAddress(t *testing.T) {
	t.Parallel()
	name := resolver.Add(dnstest.NoSuchName)
	load := steady.StartFailing(t, func() error { _, err := LookupHost(t.Context(), name); return err })
	for _, step := range [][2]string{
		{"127.0.0.1", "127.0.0.1"}, {dnstest.NoSuchName, ""}, {dnstest.ServerFailure, ""}, {"127.0.0.2", "127.0.0.2"}, {"", ""}, {"127.0.0.3", "127.0.0.3"},
	} {
		load.Between(func() { resolver.Set(name, step[0]) })
		testkit.Eventually(t, testkit.Patience, "the result of "+step[0], func() bool {
			got, err := LookupHost(t.Context(), name)
			return strings.Join(got, " ") == step[1] && (err != nil) == (step[1] == "")
		})
	}
	load.Finish()
}

func TestAFailureThatLooksLikeADeletionKeepsTheAddress(t *testing.T) {
	t.Parallel()
	name := resolver.Add("127.0.0.1")
	for range 50 { // Go reports the error of whichever query ends first
		if _, err := LookupHost(t.Context(), name); err != nil {
			t.Fatal(err)
		}
		resolver.Set(name, dnstest.HiddenFailure)
	}
}
