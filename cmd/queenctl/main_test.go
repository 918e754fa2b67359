package main

import (
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestUsageErrors(t *testing.T) {
	t.Parallel()
	c := offlineCLI(t)
	for want, args := range map[string][]string{
		`unknown command "delte"`:     {"queues", "delte", "orders"},
		"QUEUE is missing":            {"tail"},
		`unexpected argument "b"`:     {"queues", "delete", "a", "b"},
		"argument 2 is empty":         {"groups", "delete", "billing", "", "--yes"},
		"--group is empty":            {"dlq", "purge", "orders", "--group", "", "--yes"},
		"--cidr is empty":             {"keys", "create", "acme", "ci", "--cidr", ""},
		`"30" has no unit`:            {"queues", "configure", "orders", "--retention", "30"},
		`"0" is not a time`:           {"groups", "seek", "billing", "orders", "--to", "0"},
		`"01/02/2026" is not a time`:  {"audit", "--since", "01/02/2026"},
		`"0" is not above 0`:          {"dlq", "redrive", "orders", "--limit", "0"},
		`required flag(s) "file" not`: {"plans", "apply"},
	} {
		if _, stderr, status := c.run(args...); status != exitUsage || !strings.Contains(stderr, want) {
			t.Errorf("%q: status %d, %s; want %d and %q", args, status, stderr, exitUsage, want)
		}
	}
}

func TestContexts(t *testing.T) {
	t.Parallel()
	c := offlineCLI(t)
	expect := func(want target) {
		t.Helper()
		if got, err := c.app(nil, nil, nil).target(); err != nil || got != want {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
	}
	c.fails("context import", "status")
	c.fails("https://host", "context", "set", "prod", "--url", "mq.example")
	c.ok("context", "set", "prod", "--url", "https://mq.example", "--key", "secret-1")
	c.ok("context", "set", "test", "--url", "https://test.example")
	c.ok("context", "set", "prod", "--operator-key", "secret-2")
	expect(target{URL: "https://mq.example", Key: "secret-1", OperatorKey: "secret-2"})
	if out := c.ok("context", "list") + c.ok("context", "list", "--json"); strings.Contains(out, "secret") {
		t.Errorf("a key was printed:\n%s", out)
	}
	if info, err := os.Stat(c.env["QUEENCTL_CONFIG"]); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the file is not private: %v, %v", info, err)
	}

	c.env["QUEENCTL_URL"] = "https://other.example"
	expect(target{URL: "https://other.example"}) // without the keys of prod
	delete(c.env, "QUEENCTL_URL")

	c.ok("context", "use", "test")
	expect(target{URL: "https://test.example"})
	c.ok("context", "delete", "test")
	c.fails(`no context "test"; it has: prod`, "status", "--context", "test")
	c.fails("line 2: found character that cannot start any token", "context", "list", "--config", c.file("contexts:\n\ta: {}\n"))
	c.fails(`line 2: unknown field "uri"`, "context", "list", "--config", c.file("contexts:\n  a: {uri: x}\n"))
}

func TestCommandsInTheManualParse(t *testing.T) {
	t.Parallel()
	pages, err := filepath.Glob("../../docs/*/*.md")
	if err != nil {
		t.Fatal(err)
	}
	commandLine, quoted := regexp.MustCompile(`(?m)(?:^|\$\(|\| )queenctl ([^\n|&<>#)]+)`), regexp.MustCompile(`'[^'\n]*'|"[^"\n]*"`)
	checked := 0
	for _, page := range append(pages, "../../README.md") {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range commandLine.FindAllStringSubmatch(quoted.ReplaceAllString(strings.ReplaceAll(string(text), "\\\n", ""), "X"), -1) {
			root := (&app{stdout: io.Discard, stderr: io.Discard}).rootCommand()
			root.InitDefaultCompletionCmd()
			cmd, args, err := root.Find(strings.Fields(m[1]))
			if err == nil {
				err = cmd.ParseFlags(args)
			}
			if err == nil {
				err = cmd.ValidateArgs(cmd.Flags().Args())
			}
			if checked++; err != nil {
				t.Errorf("%s: queenctl %s: %v", page, m[1], err)
			}
		}
	}
	if checked < 20 {
		t.Errorf("found only %d commands", checked)
	}
}
