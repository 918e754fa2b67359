package broker

import (
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/pgtest"
)

func TestABrokerWithoutCredentialsRefusesOtherSites(t *testing.T) {
	t.Parallel()
	pool := pgtest.Reused(t)
	local := serve(t, pool, func(c *Config) { c.Anonymous = false })
	open := serve(t, pool, func(c *Config) { c.Anonymous = true })
	const push = `{"items":[{"queue":"q","payload":1}]}`
	for name, c := range map[string]struct {
		host, headers     string
		onLocal, whenOpen bool // whether it is served
	}{
		"curl":                      {"127.0.0.1:6632", "", true, true},
		"localhost":                 {"LOCALHOST.:6632", "", true, true},
		"a name under localhost":    {"queues.localhost", "", true, true},
		"IPv6":                      {"[::1]:6632", "", true, true},
		"Node's fetch":              {"localhost:6632", "Sec-Fetch-Mode: cors", true, true},
		"the dashboard":             {"localhost:6632", "Origin: http://localhost:6632|Sec-Fetch-Site: same-origin", true, true},
		"the dashboard, over HTTP":  {"10.0.0.5:6632", "Origin: http://10.0.0.5:6632", true, true},
		"the dashboard, by a proxy": {"127.0.0.1:6632", "Origin: https://queues.example|Sec-Fetch-Site: same-origin", true, true},
		"the address bar":           {"localhost:6632", "Sec-Fetch-Site: none", true, true},
		"another host name":         {"other.example:6632", "", false, true},
		"a name like localhost":     {"localhost.other.example", "", false, true},
		"another site":              {"localhost:6632", "Origin: https://other.example", false, false},
		"another port":              {"localhost:6632", "Origin: http://localhost:3000|Sec-Fetch-Site: same-site", false, false},
		"a sandboxed page":          {"localhost:6632", "Origin: null", false, false},
		"an image":                  {"localhost:6632", "Sec-Fetch-Site: cross-site", false, false},
		"an image, over HTTP":       {"10.0.0.5:6632", "Referer: http://other.example/page", false, false},
	} {
		head := " HTTP/1.1\r\nHost: " + c.host + "\r\n"
		if c.headers != "" {
			head += strings.ReplaceAll(c.headers, "|", "\r\n") + "\r\n"
		}
		for w, served := range map[*world]bool{local: c.onLocal, open: c.whenOpen} {
			pushed := w.raw("POST /api/v1/push" + head + "Content-Length: 37\r\n\r\n" + push)
			popped := w.raw("GET /api/v1/pop/queue/q?autoAck=true" + head + "\r\n")
			if served && (pushed.status != 201 || popped.status != 200) || !served && (pushed.status != 403 || popped.status != 403) {
				t.Errorf("%s, anonymous %t: push %d, pop %d %s", name, w == open, pushed.status, popped.status, popped.body)
			}
			if a := w.raw("GET /livez" + head + "\r\n"); a.status != 200 {
				t.Errorf("%s: a health check got %d", name, a.status)
			}
		}
	}
}
