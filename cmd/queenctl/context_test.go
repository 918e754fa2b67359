package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

var (
	staging    = target{URL: "https://staging.example", Key: "staging-key"}
	production = map[string]string{"QUEENCTL_URL": "https://prod.example", "QUEENCTL_KEY": "prod-key", "QUEENCTL_OPERATOR_KEY": "prod-operator"}
)

// stagingCLI has the context "staging" and the given variables.
func stagingCLI(t *testing.T, env map[string]string) *cli {
	t.Helper()
	c := offlineCLI(t)
	c.ok("context", "set", "staging", "--url", staging.URL, "--key", staging.Key)
	for name, value := range env {
		c.env[name] = value
	}
	return c
}

func (c *cli) saved(name string) target {
	c.t.Helper()
	cfg, err := c.app(nil, nil, nil).loadConfig()
	if err != nil {
		c.t.Fatal(err)
	}
	return cfg.Contexts[name]
}

func TestTheCommandLineWinsOverVariablesOfAnotherServer(t *testing.T) {
	t.Parallel()
	type env = map[string]string
	for name, tc := range map[string]struct {
		env          env
		context, url string
		want         target
		message      string
	}{
		"another server":    {production, "staging", "", staging, "QUEENCTL_URL"},
		"another admin API": {env{"QUEENCTL_ADMIN_URL": "https://admin.prod.example"}, "staging", "", staging, "QUEENCTL_ADMIN_URL"},
		"only a key":        {env{"QUEENCTL_KEY": "k"}, "staging", "", target{URL: staging.URL, Key: "k"}, ""},
		"the same server":   {env{"QUEENCTL_URL": "https://Staging.example/", "QUEENCTL_KEY": "k"}, "staging", "", target{URL: "https://Staging.example/", Key: "k"}, ""},
		"--url":             {env{"QUEENCTL_ADMIN_URL": "https://admin.prod.example"}, "", staging.URL, target{URL: staging.URL}, "admin.prod.example"},
		"two variables":     {env{"QUEENCTL_CONTEXT": "staging", "QUEENCTL_URL": "https://prod.example"}, "", "", target{}, "QUEENCTL_URL"},
	} {
		var messages strings.Builder
		a := stagingCLI(t, tc.env).app(nil, nil, &messages)
		a.contextName, a.overrides.URL = tc.context, tc.url
		got, err := a.target()
		if err != nil {
			messages.WriteString(err.Error())
		}
		if got != tc.want || !strings.Contains(messages.String(), tc.message) || tc.message == "" && messages.Len() > 0 {
			t.Errorf("%s: got %+v and %q; want %+v and %q", name, got, messages.String(), tc.want, tc.message)
		}
	}
}

func TestContextCommandsChangeOnlyWhatTheyAreAsked(t *testing.T) {
	t.Parallel()
	c := stagingCLI(t, production)
	expect := func(name string, want target) {
		t.Helper()
		if got := c.saved(name); got != want {
			t.Errorf("%s: got %+v, want %+v", name, got, want)
		}
	}
	c.fails("QUEENCTL_URL", "context", "set", "staging")
	c.ok("context", "set", "staging", "--ca-file", "/ca.pem")
	expect("staging", target{URL: staging.URL, Key: staging.Key, CAFile: "/ca.pem"})
	c.ok("context", "set", "test", "--url", "https://test.example")
	expect("test", target{URL: "https://test.example"})
	c.ok("context", "set", "prod")
	expect("prod", target{URL: "https://prod.example", Key: "prod-key", OperatorKey: "prod-operator"})

	credentials := c.file(`{"gateway_url": "http://localhost:8080", "api_key": "local-key"}`)
	c.ok("context", "import", credentials)
	expect("local", target{URL: "http://localhost:8080", Key: "local-key"})
	c.fails("--yes", "context", "import", credentials, "staging")

	delete(c.env, "QUEENCTL_URL")
	delete(c.env, "QUEENCTL_OPERATOR_KEY")
	c.env["QUEENCTL_KEY"] = "rotated"
	c.ok("context", "set", "test")
	expect("test", target{URL: "https://test.example", Key: "rotated"})
}

func TestSavingContextsKeepsALinkAndComments(t *testing.T) {
	t.Parallel()
	c := offlineCLI(t)
	file := c.file("# mine\ncontexts:\n  a:\n    url: https://a.example # office\n  c: {url: https://c.example} # home\n")
	link := filepath.Join(filepath.Dir(file), "link")
	if err := os.Symlink(filepath.Base(file), link); err != nil {
		t.Fatal(err)
	}
	c.ok("context", "set", "b", "--url", "https://b.example", "--config", link)
	text, err := os.ReadFile(file)
	for _, want := range []string{"# mine", "https://a.example # office", "# home", "https://b.example"} {
		if !strings.Contains(string(text), want) {
			t.Errorf("want %q in the link's target, got %v:\n%s", want, err, text)
		}
	}
	if _, err := os.Readlink(link); err != nil {
		t.Errorf("the link was replaced: %v", err)
	}
}

func TestConcurrentContextsAreAllSaved(t *testing.T) {
	t.Parallel()
	c := offlineCLI(t)
	var wg sync.WaitGroup
	for i := range 16 {
		wg.Go(func() { c.run("context", "set", fmt.Sprint("c", i), "--url", staging.URL) })
	}
	wg.Wait()
	if saved := decode[[]contextSummary](c, "context", "list"); len(saved) != 16 {
		t.Errorf("%d of 16 contexts were saved", len(saved))
	}
}

func TestTheUsersFirstContextTakesOverFromThatOfUp(t *testing.T) {
	t.Parallel()
	c := offlineCLI(t)
	c.env["QUEENCTL_CONFIG"] = c.file("contexts: {up: {url: 'http://127.0.0.1:8080'}}")
	wantURL := func(want string) {
		t.Helper()
		if got, err := c.app(nil, nil, nil).target(); err != nil || got.URL != want {
			t.Errorf("got %s, %v, want %s", got.URL, err, want)
		}
	}
	wantURL("http://127.0.0.1:8080")
	c.ok("context", "set", "prod", "--url", "https://queues.example.com")
	wantURL("https://queues.example.com")
}
