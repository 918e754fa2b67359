//go:build system || smoke

package e2e

import (
	"net/http"
	"strings"
	"testing"
)

func TestACMEEveryGatewayAnswersTheChallengeOfOneOrder(t *testing.T) {
	t.Parallel()
	for challenge, want := range map[string][2]int64{"http-01": {3, 0}, "tls-alpn-01": {0, 3}} {
		t.Run(challenge, func(t *testing.T) {
			t.Parallel()
			f := startACME(t, migratedDSN(t), challenge)
			if _, err := f.handshake(f.secure[1], "unknown.queues.example"); err == nil || !strings.Contains(err.Error(), "unrecognized name") {
				t.Errorf("unknown name: got %v, want the alert", err)
			}
			f.await(demoHost, nil)
			f.wantOrders(1)
			if got := [2]int64{f.port80.accepted.Load(), f.port443.accepted.Load()}; got != want {
				t.Errorf("validations over HTTP and TLS: got %v, want %v", got, want)
			}
			if status := f.push(demoHost, demoHost); status != http.StatusCreated {
				t.Errorf("push: got %d", status)
			}
		})
	}
}
