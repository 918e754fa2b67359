//go:build system

package main

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

var (
	codeBlock   = regexp.MustCompile("(?ms)^```(\\w+)\n(.*?)^```$")
	fileComment = regexp.MustCompile(`^(?:.*\n)?(?://|#) (\w+\.\w+)\n`)
	printsLine  = regexp.MustCompile(`(?m)^# prints: (.+)$`)
)

// guideTest is a reader of the guide "Any language", who has saved its files and run its first block.
type guideTest struct {
	*workTest
	port   string
	blocks []string // of commands
}

func newGuideTest(t *testing.T) *guideTest {
	t.Helper()
	t.Parallel()
	page, err := os.ReadFile("../../docs/guides/any-language.md")
	if err != nil {
		t.Fatal(err)
	}
	g := &guideTest{workTest: newWorkTest(t), port: strconv.Itoa(testkit.FreePort(t))}
	for _, block := range codeBlock.FindAllStringSubmatch(strings.ReplaceAll(string(page), "3000", g.port), -1) {
		if block[1] == "sh" || block[1] == "shell" {
			g.blocks = append(g.blocks, block[2])
		} else {
			g.write(fileComment.FindStringSubmatch(block[2])[1], block[2])
		}
	}
	if err := os.Symlink(queenctlPath(t), filepath.Join(g.dir, "queenctl")); err != nil {
		t.Fatal(err)
	}
	g.env["PATH"] = g.dir + ":" + os.Getenv("PATH")
	g.paste("queues configure").awaitExit(0)
	return g
}

// paste starts the first block that contains each text, in one shell, and waits for what they print.
func (g *guideTest) paste(texts ...string) *process {
	g.t.Helper()
	var script string
	for _, text := range texts {
		i := slices.IndexFunc(g.blocks, func(block string) bool { return strings.Contains(block, text) })
		if i < 0 {
			g.t.Fatalf("the guide has no block with %q", text)
		}
		script += g.blocks[i]
	}
	p := g.start("bash", "-ec", script)
	for _, want := range printsLine.FindAllStringSubmatch(script, -1) {
		p.awaitOutput(want[1])
	}
	return p
}

func (g *guideTest) awaitDeadLetters(n int64) {
	g.t.Helper()
	g.await("all jobs to finish", func() bool {
		page, err := g.sdk.Jobs(g.t.Context(), client.JobFilter{Queue: "welcomes"}, "")
		return err == nil && *page.Counts == wire.JobCounts{Dead: n}
	})
}

// checkEndpoint starts one of the guide's applications and the worker, and then posts a job without the secret.
func (g *guideTest) checkEndpoint(command, greeting string, dead int64) {
	g.t.Helper()
	g.paste("openssl rand", command, "--post").awaitOutput(greeting)
	g.awaitDeadLetters(dead)
	url := "http://127.0.0.1:" + g.port + "/jobs"
	for _, header := range []http.Header{{}, {"X-Jobs-Secret": {"wrong"}}} {
		req, err := http.NewRequestWithContext(g.t.Context(), http.MethodPost, url, strings.NewReader(`{"name": "Eve"}`))
		if err != nil {
			g.t.Fatal(err)
		}
		req.Header = header
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			g.t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusForbidden {
			g.t.Errorf("with %v: got %s", header, resp.Status)
		}
	}
}

func TestAnyLanguageGuide(t *testing.T) {
	t.Run("shell", func(t *testing.T) {
		g := newGuideTest(t)
		worker := g.paste("chmod +x")
		g.awaitDeadLetters(1)
		worker.signal(syscall.SIGINT)
		worker.awaitExit(0)
		g.paste("dlq list").awaitExit(0)
	})

	for name, app := range map[string]struct {
		command, greeting string
		dead              int64
	}{
		"php":  {"php -S", "Hello, Ann (job ann)", 1},
		"java": {"java Jobs.java", `Hello, {"name":"Ann"} (job ann)`, 0},
	} {
		t.Run(name, func(t *testing.T) {
			newGuideTest(t).checkEndpoint(app.command, app.greeting, app.dead)
		})
	}

	t.Run("push", func(t *testing.T) {
		g := newGuideTest(t)
		target, forward := g.gateway()
		g.env["URL"], g.env["KEY"] = target.URL, target.Key
		g.paste("php push.php").awaitExit(0)
		g.paste("queues delete").awaitExit(0)

		var mu sync.Mutex
		var arrivals []time.Time
		_, faulty := g.serve("127.0.0.1:0", func(rw http.ResponseWriter, r *http.Request) {
			mu.Lock()
			defer mu.Unlock()
			switch arrivals = append(arrivals, time.Now()); len(arrivals) {
			case 1:
				rw.Header().Set("Retry-After", "2")
				rw.WriteHeader(http.StatusTooManyRequests)
			case 2:
				if waited := arrivals[1].Sub(arrivals[0]); waited < 2*time.Second {
					t.Errorf("waited only %s after a 429", waited)
				}
				_, _ = rw.Write([]byte(`[{"status": "failed"}]`))
			case 3:
				forward(httptest.NewRecorder(), r)
				panic(http.ErrAbortHandler) // the response is lost
			default:
				forward(rw, r)
			}
		})
		g.env["URL"] = "http://" + faulty.Addr().String()
		g.start("php", "push.php").awaitOutput("duplicate\nduplicate\n")
		if stored := g.ok("tail", "welcomes"); strings.Count(stored, "Cem") != 1 {
			t.Errorf("stored:\n%s", stored)
		}

		g.env["KEY"] = "wrong"
		g.start("php", "-d", "display_errors=1", "push.php").awaitOutput("cannot push welcome-17: 401")
	})

	t.Run("systemd", func(t *testing.T) {
		g := newGuideTest(t)
		unit := strings.Replace(g.read("welcomes.service"), "/usr/local/bin", g.dir, 1)
		g.write("welcomes.service", unit)
		verify := g.start("systemd-analyze", "verify", "--man=no", "./welcomes.service")
		if verify.awaitExit(0); strings.Contains(g.read(verify.output), "welcomes.service:") {
			t.Error("systemd complains about the unit")
		}
		command := strings.Fields(regexp.MustCompile(`ExecStart=(.+)`).FindStringSubmatch(unit)[1])
		g.start(command[0], command[1:]...).awaitOutput("Hello, Ann")
	})
}

func TestWorkWarnsOfAMissingQueueAndWaitsForIt(t *testing.T) {
	t.Parallel()
	const warning = "the queue does not exist"
	w := newWorkTest(t)
	key := decode[struct{ Key string }](w.cli, "keys", "create", w.cluster, "worker", "--scopes", "consume").Key
	w.eventually("403", "queues", "delete", "other", "--yes", "--key", key) // the gateway knows the key
	work := func(queue string) *process {
		return w.start(queenctlPath(t), "work", queue, "--key", key, "--", "cat")
	}
	w.ok("push", "named", `"in a named partition"`, "--partition", "p")
	empty, named, missing := work("jobs"), work("named"), work("later")
	missing.awaitOutput(warning)
	w.ok("push", "later", `"first push"`)
	missing.awaitOutput("first push")
	missing.checkOutput(warning, 1)
	named.awaitOutput("in a named partition")
	named.checkOutput("WARN", 0)
	empty.checkOutput("WARN", 0)
}

func TestWorkOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--unordered")
	addr := testkit.FreeAddr(t)
	target, forward := w.gateway()
	p := w.workScript(`echo $id >> runs; until [ -e go ]; do sleep 0.02; done; echo ended`, "--url", "http://"+addr, "--key", target.Key)
	p.awaitOutput("connection refused")

	// The second outage begins during the job, and its ack then gets a 429 that other commands would not wait out.
	server, _ := w.serve(addr, forward)
	w.push("a")
	w.awaitFile("runs", "a")
	server.Close()
	w.write("go", "")
	p.awaitOutput("ended")
	refusals := make(chan bool, 1)
	w.serve(addr, func(rw http.ResponseWriter, r *http.Request) {
		select {
		case refusals <- true:
			http.Error(rw, `{"error": "paused", "code": "cluster_paused"}`, http.StatusTooManyRequests)
		default:
			forward(rw, r)
		}
	})
	w.push("b")
	w.awaitFinished(0)
	if got := w.read("runs"); got != "a\nb\n" {
		t.Errorf("ran %q", got)
	}
	p.signal(syscall.SIGTERM)
	p.awaitExit(0)
}
