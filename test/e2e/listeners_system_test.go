//go:build system

package e2e

import (
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func plainRequest(t *testing.T, method, url, authorization, body string) reply {
	t.Helper()
	req, _ := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	req.Header.Set("Authorization", authorization)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return reply{status: resp.StatusCode, body: text}
}

func TestListenersSurviveALackOfFilesAndLogNoKey(t *testing.T) {
	t.Parallel()
	limited := filepath.Join(t.TempDir(), "limited")
	noError(t, os.WriteFile(limited, []byte("#!/bin/sh\nulimit -n 128\nexec "+stack.Binary(t)+" \"$@\"\n"), 0o755))
	s := stack.New(t, stack.Options{Binary: limited, Gateways: 1, Env: []string{"QUEENGATE_LOG_LEVEL=debug"}})
	broker, gateway, kafka := s.Brokers[0], s.Gateways[0], testkit.FreeAddr(t)
	mesh := regexp.MustCompile(`MESH_ADDR=(\S+)`).FindStringSubmatch(strings.Join(broker.Env, " "))[1]
	gateway.Env = append(gateway.Env, "QUEENGATE_KAFKA_ADDR="+kafka)
	s.Start(t)

	dial := func(addr string) net.Conn {
		c, err := net.Dial("tcp", addr)
		noError(t, err)
		t.Cleanup(func() { c.Close() })
		return c
	}
	for server, addrs := range map[*stack.Server][]string{broker: {broker.Addr, broker.Ops, mesh}, gateway: {gateway.Addr, gateway.Ops, kafka}} {
		var held []net.Conn
		for range 150 {
			held = append(held, dial(server.Addr))
		}
		for _, addr := range addrs {
			failure := regexp.MustCompile(addr + `: accept4?: too many open files`)
			testkit.Eventually(t, testkit.Patience, addr+" to run out of files", func() bool {
				held = append(held, dial(addr))
				return failure.MatchString(server.Output())
			})
		}
		for _, c := range held {
			c.Close()
		}

		// A key from a Windows file ends in a carriage return. Every listener that works refuses this request and disconnects.
		for _, addr := range addrs {
			c := dial(addr)
			_, err := io.WriteString(c, "GET /api/v1/status HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer qk_from_windows\r\r\n\r\n")
			noError(t, errors.Join(err, c.SetDeadline(time.Now().Add(testkit.Patience))))
			if _, err := io.ReadAll(c); errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("the %s no longer serves %s", server.Command, addr)
			}
		}
		testkit.Eventually(t, testkit.Patience, "the refusal in the log", func() bool { return strings.Contains(server.Output(), "invalid header value") })
	}
	testkit.Eventually(t, testkit.Patience, "a push", func() bool {
		return plainRequest(t, "POST", "http://"+gateway.Addr+"/api/v1/push", "Bearer "+s.Cells[0].Key, `{"items":[{"queue":"q","payload":1}]}`).status == 201
	})
	if log := broker.Output() + gateway.Output(); strings.Contains(log, "qk_from_windows") {
		t.Errorf("the log shows a key:\n%s", log)
	}
}
