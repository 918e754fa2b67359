package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/internal/datadir"
)

// config is the file of saved contexts.
type config struct {
	Current  string            `yaml:"current,omitempty"`
	Contexts map[string]target `yaml:"contexts"`

	path string
}

func (a *app) loadConfig() (*config, error) {
	path := cmp.Or(a.configFile, a.getenv("QUEENCTL_CONFIG"))
	if path == "" {
		dir, err := os.UserConfigDir()
		if err != nil {
			return nil, fmt.Errorf("cannot locate saved contexts, set QUEENCTL_CONFIG: %w", err)
		}
		path = filepath.Join(dir, "queenctl", "config.yaml")
	}
	text, err := a.readDocument(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	documents, err := decodeYAML[config](text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if len(documents) > 1 {
		return nil, fmt.Errorf("%s: want one YAML document, found %d", path, len(documents))
	}
	cfg := &config{Contexts: map[string]target{}, path: path}
	for _, saved := range documents {
		cfg.Current = saved.Current
		maps.Copy(cfg.Contexts, saved.Contexts)
	}
	return cfg, nil
}

func (c *config) save() error {
	text, err := encodeYAML(c)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(c.path), 0o700); err != nil {
		return err
	}
	return datadir.WriteFile(c.path, text, 0o600)
}

func (c *config) names() []string { return slices.Sorted(maps.Keys(c.Contexts)) }

func (c *config) require(name string) error {
	if _, ok := c.Contexts[name]; !ok {
		return fmt.Errorf("%s has no context %q; it has: %s", c.path, name, cmp.Or(strings.Join(c.names(), ", "), "none"))
	}
	return nil
}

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
	return contextSummary{name, name == c.Current, cmp.Or(t.URL, t.AdminURL), t.Key != "", t.OperatorKey != ""}
}

func (a *app) contextNames(context.Context) ([]string, error) {
	cfg, err := a.loadConfig()
	if err != nil {
		return nil, err
	}
	return cfg.names(), nil
}

func (a *app) contextCommand() *cobra.Command {
	importCmd := command(a.loadConfig, "import FILE [NAME]", "Create a context from the credentials.json of 'queengate up' and use it", a.importContext)
	importCmd.ValidArgsFunction = nil // complete file names
	cmd := group("context", "Save addresses and keys under a name",
		importCmd,
		command(a.loadConfig, "list", "List the contexts", a.listContexts),
		command(a.loadConfig, "set NAME", "Save --url, --key, --operator-key, --admin-url and --ca-file in a context", a.setContext, a.contextNames),
		command(a.loadConfig, "use NAME", "Make a context the current one", a.useContext, a.contextNames),
		command(a.loadConfig, "delete NAME", "Delete a context", a.deleteContext, a.contextNames),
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

func (a *app) importContext(_ context.Context, cfg *config, args []string) error {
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
	cfg.Current = cmp.Or(optional(args, 1), "local")
	return a.saveContext(cfg, cfg.Current, a.override(t))
}

func (a *app) setContext(_ context.Context, cfg *config, args []string) error {
	cfg.Current = cmp.Or(cfg.Current, args[0])
	return a.saveContext(cfg, args[0], a.override(cfg.Contexts[args[0]]))
}

func (a *app) useContext(_ context.Context, cfg *config, args []string) error {
	if err := cfg.require(args[0]); err != nil {
		return err
	}
	cfg.Current = args[0]
	return a.saveContext(cfg, args[0], cfg.Contexts[args[0]])
}

func (a *app) saveContext(cfg *config, name string, t target) error {
	err := t.validate()
	if err == nil && t.CAFile != "" {
		t.CAFile, err = filepath.Abs(t.CAFile)
	}
	if err != nil {
		return err
	}
	cfg.Contexts[name] = t
	if err := cfg.save(); err != nil {
		return err
	}
	return a.printf(cfg.summary(name), "Saved %s. The current context is %s.", cfg.path, cfg.Current)
}

func (a *app) deleteContext(_ context.Context, cfg *config, args []string) error {
	name := args[0]
	if err := cfg.require(name); err != nil {
		return err
	}
	delete(cfg.Contexts, name)
	if cfg.Current == name {
		cfg.Current = ""
	}
	if err := cfg.save(); err != nil {
		return err
	}
	return a.printDeleted("context", name)
}
