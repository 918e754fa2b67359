package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"

	"github.com/queengate/queengate/client"
)

// payloads returns what tail prints as JSON Lines of payloads.
func (c *cli) payloads(args ...string) string {
	c.t.Helper()
	var out strings.Builder
	for line := range strings.Lines(c.ok(append([]string{"tail", "--json"}, args...)...)) {
		var m tailMessage
		if err := json.Unmarshal([]byte(line), &m); err != nil {
			c.t.Fatal(err)
		}
		fmt.Fprintf(&out, "%s\n", m.Payload)
	}
	return out.String()
}

func numbered(n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "{\"n\":%d}\n", i)
	}
	return b.String()
}

func TestPushKeepsPayloadsInEveryFileEncoding(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	want := `{"z":9007199254740993,"a":1.10,"s":"<é😀>"}` + "\nnull\n[1]\n\"" + strings.Repeat("long ", 20_000) + "\"\n"
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(want)
	if err != nil {
		t.Fatal(err)
	}
	for queue, text := range map[string]string{
		"plain": want, "bom": "\ufeff" + want, "utf16": utf16, "unterminated": strings.TrimSpace(want),
		"crlf-and-blank-lines": strings.ReplaceAll(want, "\n", "\r\n \r\n"),
	} {
		c.prints("4 queued", "push", queue, "-f", c.file(text))
		if got := c.payloads(queue); got != want {
			t.Errorf("%s: got %.100q", queue, got)
		}
	}
}

func TestPushChecksAFileBeforeSendingAnything(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	for line, want := range map[string]string{
		`{"n":`: "invalid JSON", `{"n":1}{"n":2}`: "invalid JSON", "\"caf\xe9\"": "not UTF-8",
		`{"m":1}`: `the payload has no field "n"`, `{"n":null}`: `field "n" must be`, `{"n":{}}`: `field "n" must be`,
	} {
		c.fails("line 151: "+want, "push", "orders", "--id-field", "n", "-f", c.file("\ufeff"+numbered(150)+line))
	}
	for line, want := range map[string]string{`{"n":1,"text":"cut \ud83d"}`: "surrogate", `{"n":"a\nb"}`: "control characters", `{"n":".."}`: "must not be"} {
		_, stderr, _ := c.run("push", "orders", "--partition-field", "n", "-f", c.file(numbered(150)+line))
		if !strings.Contains(stderr, "line 151: ") || !strings.Contains(stderr, want) || strings.Contains(stderr, "position") {
			t.Errorf("%s: got %s", line, stderr)
		}
	}
	c.with(numbered(2)).fails("--id-field", "push", "orders", "--id", "same")
	c.with(`{"payload":1,"partiton":"a"}`).fails("partiton", "push", "orders", "--envelope")
	c.prints("[]", "queues", "list", "--json")
}

func TestLinesThatWereAppendedAfterTheCheckAreChecked(t *testing.T) {
	t.Parallel()
	format := messageFormat{defaults: client.Item{Queue: "q"}}
	var last error
	for _, err := range format.lines(strings.NewReader("1\n\n2\n3\noops\n"), 2, 2) {
		last = err
	}
	if last == nil || !strings.HasPrefix(last.Error(), "line 5: invalid JSON") {
		t.Errorf("got %v", last)
	}
}

func TestAnInvalidLineNamesItsLikelyCause(t *testing.T) {
	t.Parallel()
	c := offlineCLI(t)
	for text, want := range map[string]string{
		"{}\r{}\r": "carriage return", `{"n": NaN}`: "no NaN", `{"n": -Infinity}`: "no NaN", "```json\n{}": "Markdown", "// orders\n{}": "no comments",
		`{"n": 1, }`: "remove the comma", "[\n{}\n]": "one array", `{"n"`: "one JSON value per line",
	} {
		c.fails(want, "push", "orders", "-f", c.file(text), "--url", "http://127.0.0.1:1") // nothing is sent
	}
}

func TestPushSaysWhereToResume(t *testing.T) {
	t.Parallel()
	c := newCLI(t, "--limit", "max_payload_bytes=1KiB")
	for queue, bad := range map[string]string{"syntax": "oops", "size": `"` + strings.Repeat("x", 2000) + `"`} {
		c.with(numbered(3)+bad+"\n5\n").fails("3 messages pushed, continue with --from-line 4", "push", queue)
		c.with(numbered(5)).ok("push", queue, "--from-line", "4")
		if got := c.payloads(queue); got != numbered(5) {
			t.Errorf("%s: got %q", queue, got)
		}
	}
}

func TestPushAdaptsToThePlan(t *testing.T) {
	t.Parallel()
	c := newCLI(t, "--limit", "max_batch_items=30", "--limit", "msgs_burst=30", "--limit", "max_msgs_per_sec=200")
	file := c.file(numbered(120))
	c.prints("120 queued", "push", "orders", "-f", file, "--id-field", "n")
	c.prints("120 duplicate", "push", "orders", "-f", file, "--id-field", "n")
	if got := c.payloads("orders", "--all"); got != numbered(120) {
		t.Errorf("got %q", got)
	}
}

func TestTailGoesBackWhenOffsetsWereReused(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.with("1\n2\n").ok("push", "q")
	var out, notes strings.Builder
	// It has read two messages in an epoch that ended before these were stored.
	tail := &tailer{app: c.app(nil, &out, &notes), all: true, next: map[string]int64{"Default": 2}, epochs: map[string]int32{"Default": 2}}
	queues, err := tail.app.data()
	if err == nil {
		err = tail.run(t.Context(), queues, []string{"q"})
	}
	if err != nil || strings.Count(out.String(), "\n") != 2 || !strings.Contains(notes.String(), "lost offsets 0 to 1") {
		t.Errorf("printed %q and %q; %v", &out, &notes, err)
	}
}

func TestTailFollowsAPushFromAnOpenPipe(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.ok("queues", "create", "live")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	pushIn, producer := io.Pipe()
	printed, tailOut := io.Pipe()
	statuses := make(chan int, 2)
	go func() {
		defer pushIn.Close()
		statuses <- c.app(pushIn, io.Discard, io.Discard).run(ctx, []string{"push", "live", "--partition-field", "p"})
	}()
	go func() {
		defer tailOut.Close()
		statuses <- c.app(nil, tailOut, io.Discard).run(ctx, []string{"tail", "live", "-f", "--json"})
	}()
	lines := json.NewDecoder(printed)
	for _, payload := range []string{`{"p":"a"}`, `{"p":"b"}`, `{"p":"a","again":true}`} {
		fmt.Fprintln(producer, payload)
		var m tailMessage
		if err := lines.Decode(&m); err != nil || string(m.Payload) != payload {
			t.Fatalf("got %s, %v; want %s", m.Payload, err, payload)
		}
	}
	producer.Close()
	push := <-statuses
	cancel()
	if tail := <-statuses; push != 0 || tail != 0 {
		t.Errorf("push exited with %d and tail with %d", push, tail)
	}
}

func TestQueues(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	const name = "eu orders?é"
	c.ok("queues", "configure", name, "--lease", "1m30s", "--dlq=false")
	c.ok("queues", "configure", name, "--retention", "1d")
	options := decode[struct{ Options map[string]any }](c, "queues", "get", name).Options
	for option, want := range map[string]any{"leaseTime": 90.0, "retentionSeconds": 86400.0, "retentionEnabled": true, "dlqAfterMaxRetries": false} {
		if options[option] != want {
			t.Errorf("%s = %v, want %v", option, options[option], want)
		}
	}
	c.ok("push", name, "1")
	c.eventually("Would delete 1 message, 1 not yet consumed", "queues", "preview-retention", name, "--retention", "1s")
	c.prints("Would delete 0 messages", "queues", "preview-retention", name, "--retention", "30 days")
	c.fails("--yes", "queues", "delete", name)
	c.prints(name, "__complete", "queues", "delete", "")
	c.ok("queues", "delete", name, "--yes")
	c.fails("not found", "queues", "delete", name, "--yes")
}

func TestGroups(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.with(numbered(5)).ok("push", "orders")
	c.consume("orders", "billing", 2, client.Completed, "")
	for _, step := range []struct {
		to  string
		lag int64
	}{{"start", 5}, {"end", 0}, {"1h", 5}} {
		c.fails(fmt.Sprintf("leaves a backlog of %d message", step.lag), "groups", "seek", "billing", "orders", "--to", step.to)
		c.ok("groups", "seek", "billing", "orders", "--to", step.to, "--yes")
		if groups := decode[[]client.Group](c, "groups", "list", "orders"); len(groups) != 1 || groups[0].Lag != step.lag {
			t.Errorf("after a seek to %s: %+v, want a lag of %d", step.to, groups, step.lag)
		}
	}
	c.fails(`group "biling" not found`, "groups", "seek", "biling", "orders", "--to", "end", "--yes")
	c.ok("groups", "delete", "billing", "--yes")
	c.prints("[]", "groups", "list", "--json")
}

func TestDeadLetters(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.with(numbered(6)).ok("push", "orders")
	c.consume("orders", "billing", 2, client.Rejected, "timeout")
	c.consume("orders", "billing", 4, client.Rejected, "bad\n\x1b[2Jcard")
	c.prints(`bad\u000a\u001b[2Jcard`, "dlq", "list")
	newest := decode[[]client.DeadLetter](c, "dlq", "list", "orders", "--limit", "1", "--since", "1h")
	if len(newest) != 1 || !contains(string(newest[0].Data), `"n": 5`) {
		t.Fatalf("got %+v", newest)
	}
	c.ok("dlq", "replay", newest[0].ID)
	c.prints("Would move 5 dead letters", "dlq", "redrive", "orders", "--dry-run")
	c.prints("done: moved 2 of 2", "dlq", "redrive", "orders", "--error", "timeout")
	c.prints("moved 2 of 2", "dlq", "cancel", decode[[]client.Redrive](c, "dlq", "redrives")[0].ID)
	c.prints("Deleted 0 dead letters", "dlq", "purge", "orders", "--group", "other", "--yes")
	c.prints("Deleted 3 dead letters", "dlq", "purge", "orders", "--yes")
	if got := c.payloads("orders", "-n", "3"); got != "{\"n\":5}\n"+numbered(2) {
		t.Errorf("the queue ends with %q", got)
	}
}

func TestUnknownQueueIsAnError(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	for _, command := range []string{
		"groups list typo", "dlq list typo", "dlq redrives typo", "dlq redrive typo", "dlq purge typo --yes", "timers list typo", "timers count typo a",
	} {
		c.fails(`queue "typo" not found`, strings.Fields(command)...)
	}
}
