//go:build system

package conformance

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// goApplication is the application of the Go guide. TestGuidePrograms runs that page's other programs.
var goApplication = regexp.MustCompile("(?s)```go\n// app.go\n(.*?)```")

func TestGoApplication(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/guides/go-client.md")
	if err != nil {
		t.Fatal(err)
	}
	block, dir := goApplication.FindSubmatch(page), t.TempDir()
	if block == nil {
		t.Fatal("the guide has no app.go")
	}
	if err := os.WriteFile(filepath.Join(dir, "app.go"), block[1], 0o600); err != nil {
		t.Fatal(err)
	}
	project{dir: "."}.run(t, "go", "build", "-o", dir, filepath.Join(dir, "app.go"))
	checkApplication(t, newServer(t), dir, "./app")
}

// checkApplication runs the whole application of a guide until it has sent all its mail, and checks what the server delivered.
func checkApplication(t *testing.T, server *server, dir string, command ...string) {
	s := newSession(t, nil, server)
	log, err := os.Create(filepath.Join(dir, "app.log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	app := project{dir, s.proxy.url, s.key}.command(t.Context(), command...)
	app.Stdout, app.Stderr = log, log
	if err := app.Start(); err != nil {
		t.Fatal(err)
	}
	output := func() string {
		text, _ := os.ReadFile(log.Name()) // an error shows as missing output
		return string(text)
	}
	t.Cleanup(func() { t.Log(output()) })

	// The schedule's next tick is days away, so this pushes its job at once.
	s.await("the consumer to start", func() bool { return len(s.requests("/pop")) > 0 })
	var digest struct{ NextTimes []time.Time }
	s.api("GET", "/schedules/digest", nil, &digest)
	equal(s, "the next digest", digest.NextTimes[0].UTC().Format("Mon 15:04"), "Mon 07:00")
	s.api("POST", "/schedules/digest/run", nil, nil)

	lines := []string{"welcomed ann", "reminded ann", "invoiced ann", "sent the digest to everyone"}
	s.await("all mail", func() bool {
		return !slices.ContainsFunc(lines, func(line string) bool { return !strings.Contains(output(), line) })
	})
	if err := app.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := app.Wait(); err != nil {
		t.Fatalf("the application did not stop cleanly: %v", err)
	}
	var page struct{ Counts map[string]int }
	s.api("GET", "/jobs?queue=mail", nil, &page)
	equal(s, "the jobs left", page.Counts, map[string]int{"delayed": 0, "waiting": 0, "running": 0, "retrying": 0, "dead": 0})
	checkDeliveries(s)
}

// checkDeliveries takes the time of each delivery from the end of its lease, which is by the server's clock.
func checkDeliveries(s *session) {
	const lease, tolerance = 30 * time.Second, 250 * time.Millisecond
	var names []string
	var times []time.Time
	for _, x := range s.requests("") {
		var response struct {
			Messages []struct {
				Data            struct{ Type string }
				DeliveryAttempt int
				LeaseExpiresAt  time.Time
			}
		}
		_ = json.Unmarshal([]byte(x.response), &response) // other responses have no messages
		for _, m := range response.Messages {
			names, times = append(names, fmt.Sprint(m.Data.Type, " ", m.DeliveryAttempt)), append(times, m.LeaseExpiresAt.Add(-lease))
		}
	}
	equal(s, "the deliveries", sorted(names), []string{"digest 1", "invoice 1", "invoice 2", "reminder 1", "welcome 1"})
	equal(s, "the pushes without a delay", len(s.requests("/push")), 3)
	if delay := times[slices.Index(names, "reminder 1")].Sub(s.requests("/timers")[0].began); delay < 5*time.Second {
		s.Errorf("the reminder came after %s, want 5s", delay)
	}
	slices.SortFunc(times, time.Time.Compare)
	for i := 1; i < len(times); i++ {
		if gap := times[i].Sub(times[i-1]); gap < time.Second-tolerance {
			s.Errorf("two deliveries are %s apart, want a second", gap)
		}
	}
}
