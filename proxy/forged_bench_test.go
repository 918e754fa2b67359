package proxy

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/plans"
)

// BenchmarkForgedTokens measures the pushes of a tenant, each with a new token, while 1,000 connections from the same address send
// forged tokens to another tenant, whose issuer has the costliest key. Clients and broker are in the process, and count in "cores".
func BenchmarkForgedTokens(b *testing.B) {
	for _, connections := range []int{0, 1000} {
		b.Run(fmt.Sprint(connections), func(b *testing.B) {
			p := newProvider(b)
			costly, forged := costliestIssuer()
			w := setup(b, options{
				address: minimalBroker(b), external: p.external(), log: io.Discard,
				config: func(c *Config) { c.RefusalHold, c.MaxAuthFailures = time.Second, 120 }, // a gateway's defaults
				contents: func(w *world) {
					costly.Tenant = w.other.TenantID
					w.contents.Issuers = []*plans.Issuer{p.issuer(w), costly}
				},
			})
			var refused atomic.Int64
			for range connections {
				push := pushConnection(b, w, "zeta")
				go func() {
					for push(forged) != 0 {
						refused.Add(1)
					}
				}()
			}
			push := pushConnection(b, w, "acme")
			var latencies []time.Duration
			cpu, before := processTime(b), refused.Load()
			for b.Loop() {
				token, start := p.token("orders"), time.Now()
				if status := push(token); status != http.StatusCreated {
					b.Fatalf("the neighbour got %d", status)
				}
				latencies = append(latencies, time.Since(start))
				time.Sleep(10 * time.Millisecond) // the neighbour's pace
			}
			slices.Sort(latencies)
			b.ReportMetric(latencies[len(latencies)/2].Seconds()*1000, "p50-ms")
			b.ReportMetric(latencies[len(latencies)*99/100].Seconds()*1000, "p99-ms")
			b.ReportMetric((processTime(b)-cpu).Seconds()/b.Elapsed().Seconds(), "cores")
			b.ReportMetric(float64(refused.Load()-before)/b.Elapsed().Seconds(), "refused/s")
		})
	}
}

// costliestIssuer returns an issuer with the largest modulus and exponent, and a token that takes a whole verification to refuse.
func costliestIssuer() (_ *plans.Issuer, forged string) {
	encode := base64.RawURLEncoding.EncodeToString
	modulus, exponent := bytes.Repeat([]byte{0xfb}, bearer.MaxRSABits/8), []byte{0x7f, 0xff, 0xff, 0xff}
	i := &plans.Issuer{
		ID: uuid.New(), Name: "costly", URL: "https://costly.example", Audiences: []string{"q"}, Algorithms: []string{"RS256"},
		InlineKeys: fmt.Sprintf(`{"keys":[{"kty":"RSA","n":%q,"e":%q}]}`, encode(modulus), encode(exponent)),
	}
	signature := bytes.Repeat([]byte{1}, len(modulus))
	return i, strings.Join([]string{encode([]byte(`{"alg":"RS256"}`)), encode([]byte(`{"iss":"` + i.URL + `"}`)), encode(signature)}, ".")
}

// pushConnection opens a connection. The function that it returns pushes with a token, and returns the status, or 0 after an error.
func pushConnection(b *testing.B, w *world, cluster string) func(token string) int {
	conn, err := net.Dial("tcp", w.plain)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = conn.Close() })
	reader := bufio.NewReader(conn)
	return func(token string) int {
		const request = "POST /api/v1/push HTTP/1.1\r\nHost: %s.example.com\r\nAuthorization: Bearer %s\r\nContent-Length: %d\r\n\r\n%s"
		if _, err := fmt.Fprintf(conn, request, cluster, token, len(aPush), aPush); err != nil {
			return 0
		}
		response, err := http.ReadResponse(reader, nil)
		if err != nil || response.Body.Close() != nil {
			return 0
		}
		return response.StatusCode
	}
}
