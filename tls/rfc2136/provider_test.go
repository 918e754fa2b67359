//go:build system

package rfc2136_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/libdns/libdns"

	"github.com/queengate/queengate/internal/network/dnsname"
	"github.com/queengate/queengate/internal/testkit/dnstest"
)

func TestUpdatesNeedTheKeyAndChangeOneValue(t *testing.T) {
	t.Parallel()
	s := dnstest.New(t)
	s.AddTXT(t, "a.example", "first")
	s.AddTXT(t, "a.example", "second")
	first := []libdns.Record{libdns.TXT{Name: "a", Text: "first"}}
	if _, err := s.DeleteRecords(t.Context(), "example", first); err != nil {
		t.Fatal(err)
	}
	s.Secret = "d3Jvbmc="
	if _, err := s.AppendRecords(t.Context(), "example", first); err == nil || !strings.Contains(err.Error(), "TSIG key") {
		t.Errorf("wrong secret: got %v, want the key named", err)
	}
	if got, err := dnsname.Resolver([]string{s.Server}).LookupTXT(t.Context(), "a.example."); !slices.Equal(got, []string{"second"}) {
		t.Errorf("got %q, %v, want only the second value", got, err)
	}
}
