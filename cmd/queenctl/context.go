package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
)

// contextSummary is a context without its secrets.
type contextSummary struct {
	Name           string `json:"name"`
	Current        bool   `json:"current"`
	URL            string `json:"url"`
	HasKey         bool   `json:"has_key"`
	HasOperatorKey bool   `json:"has_operator_key"`
}

func (c *config) summary(name string) contextSummary {
	t := c.Contexts[name]
	return contextSummary{name, name == c.current(), cmp.Or(t.URL, t.AdminURL), t.hasKey(), t.OperatorKey != ""}
}

func (a *app) contextNames(context.Context) ([]string, error) {
	cfg, err := a.loadConfig()
	if err != nil {
		return nil, err
	}
	return cfg.names(), nil
}

func (a *app) contextCommand() *cobra.Command {
	self := func() (*app, error) { return a, nil }
	importCmd := command(self, "import FILE [NAME]", "Create a context from the credentials.json of 'queengate up' and use it", importContext)
	importCmd.ValidArgsFunction = nil // complete file names
	cmd := group("context", "Save addresses and keys under a name",
		importCmd,
		command(a.loadConfig, "list", "List the contexts", a.listContexts),
		command(self, "set NAME", "Save --url, --key and the other connection flags in a context", setContext, a.contextNames),
		command(self, "use NAME", "Make a context the current one", useContext, a.contextNames),
		command(self, "delete NAME", "Delete a context", deleteContext, a.contextNames),
	)
	cmd.Aliases = []string{"contexts"}
	return cmd
}

func (a *app) listContexts(_ context.Context, cfg *config, _ []string) error {
	if err := cfg.require(cfg.Current); err != nil && cfg.Current != "" {
		a.notef("The current context is invalid: %v", err)
	}
	var list []contextSummary
	for _, name := range cfg.names() {
		list = append(list, cfg.summary(name))
	}
	return printList(a, list, "NAME CURRENT URL KEY OPERATOR-KEY", func(s contextSummary) row {
		return row{s.Name, s.Current, s.URL, s.HasKey, s.HasOperatorKey}
	})
}

func importContext(_ context.Context, a *app, args []string) error {
	path := args[0]
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		path = filepath.Join(path, "credentials.json")
	}
	text, err := a.readDocument(path)
	if err != nil {
		return err
	}
	var file struct {
		HTTP        string `json:"gateway_url"`
		HTTPS       string `json:"gateway_https_url"`
		CAFile      string `json:"ca_file"`
		Key         string `json:"api_key"`
		OperatorKey string `json:"operator_key"`
		Cluster     string `json:"cluster"`
		ViewerToken string `json:"viewer_token"`
	}
	if err := json.Unmarshal(text, &file); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	t := target{URL: file.HTTP, Key: file.Key, OperatorKey: file.OperatorKey}
	if t.URL == "" {
		t.URL, t.CAFile = file.HTTPS, file.CAFile
	}
	if t.URL == "" || t.Key == "" {
		return fmt.Errorf("%s lacks gateway_url or api_key: use the credentials.json that 'queengate up' writes", path)
	}
	t, name := t.with(a.overrides), cmp.Or(optional(args, 1), "local")
	cfg, err := a.loadConfig()
	if err != nil {
		return err
	}
	if old, exists := cfg.Contexts[name]; exists && old.contradicts(t) {
		if err := a.confirm(fmt.Sprintf("replace the context %s, which holds the keys of %s", name, cfg.summary(name).URL), name); err != nil {
			return err
		}
	}
	return a.saveContext(name, func(cfg *config) error {
		cfg.Current = name
		// The viewer's context goes with the one that is replaced. Any other with its name stays.
		if old := cfg.Contexts[name+"-viewer"]; file.ViewerToken != "" && (old == target{} || old.URL == cfg.Contexts[name].URL) {
			viewer := target{URL: t.URL, CAFile: t.CAFile, Key: file.ViewerToken, Cluster: file.Cluster}
			if err := cfg.put(name+"-viewer", viewer); err != nil {
				return err
			}
		}
		return cfg.put(name, t)
	})
}

// setContext saves the flags. Variables may have been exported for another purpose, so they count only for a new context,
// or when no flag says what to change.
func setContext(_ context.Context, a *app, args []string) error {
	name, env, hasFlags := args[0], a.fromEnvironment(), a.overrides != target{}
	return a.saveContext(name, func(cfg *config) error {
		cfg.Current = cmp.Or(cfg.Current, name)
		t, exists := cfg.Contexts[name]
		t = t.with(a.overrides)
		switch contradiction := t.contradicts(env); {
		case contradiction && !hasFlags:
			return fmt.Errorf("the context %s is for another server than %s: say what to change with flags", name, env.variables())
		case !contradiction && (!exists || !hasFlags):
			t = t.with(env).with(a.overrides)
		case env != target{}:
			a.notef("Only the flags were saved, not %s.", env.variables())
		}
		return cfg.put(name, t)
	})
}

func useContext(_ context.Context, a *app, args []string) error {
	return a.saveContext(args[0], func(cfg *config) error {
		cfg.Current = args[0]
		return cfg.require(args[0])
	})
}

func (c *config) put(name string, t target) error {
	err := t.validate()
	if err == nil && t.CAFile != c.Contexts[name].CAFile && t.CAFile != "" {
		t.CAFile, err = filepath.Abs(t.CAFile)
	}
	if err == nil && t.KeyFile != "" {
		t.KeyFile, err = filepath.Abs(t.KeyFile)
	}
	c.Contexts[name] = t
	return err
}

func (a *app) saveContext(name string, change func(*config) error) error {
	cfg, err := a.editConfig(change)
	if err != nil {
		return err
	}
	if env := a.fromEnvironment(); cfg.Contexts[cfg.Current].contradicts(env) {
		a.notef("Commands without --context still use %s.", env.variables())
	} else if other := a.getenv("QUEENCTL_CONTEXT"); other != "" && other != cfg.Current {
		a.notef("Commands without --context still use %s, which QUEENCTL_CONTEXT names.", other)
	}
	return a.printf(cfg.summary(name), "Saved %s. The current context is %s.", cfg.path, cfg.Current)
}

func deleteContext(_ context.Context, a *app, args []string) error {
	name := args[0]
	_, err := a.editConfig(func(cfg *config) error {
		err := cfg.require(name)
		delete(cfg.Contexts, name)
		if cfg.Current == name {
			cfg.Current = ""
		}
		return err
	})
	if err != nil {
		return err
	}
	return a.printDeleted("context", name)
}
