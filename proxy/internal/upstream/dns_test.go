package upstream

import (
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/dnstest"
)

var resolver = dnstest.ReplaceDefaultResolver()

// Requests, polls, probes and the multiplexed connection all connect through dial.
func TestBrokersAreReachedDuringADNSOutage(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(nil)
	defer server.Close()
	resolver.CheckOutages(t, func(host string) error {
		conn, err := new(dialer).dial(strings.Replace(server.URL, "http://127.0.0.1", host, 1), time.Now().Add(readyzTimeout))
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

func TestABrokerWhoseNameIsDeletedIsUnreachable(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(nil)
	defer server.Close()
	name := resolver.Add("127.0.0.1")
	testkit.Eventually(t, testkit.Patience, "the name to be forgotten", func() bool {
		conn, err := new(dialer).dial(strings.Replace(server.URL, "http://127.0.0.1", name, 1), time.Now().Add(testkit.Patience))
		if err == nil {
			resolver.Set(name, dnstest.NoSuchName)
			_ = conn.Close()
		}
		return unreachable(err)
	})
}
