package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"go.yaml.in/yaml/v3"

	"github.com/queengate/queengate/cmd/queenctl/internal/yamlfile"
)

// config is the file of saved contexts.
type config struct {
	Current  string            `yaml:"current,omitempty"`
	Contexts map[string]target `yaml:"contexts"`

	path string
	text []byte // as it was read
}

func (a *app) configPath() (string, error) {
	if path := cmp.Or(a.configFile, a.getenv("QUEENCTL_CONFIG")); path != "" {
		return path, nil
	}
	dir, err := os.UserConfigDir()
	if err != nil {
		return "", fmt.Errorf("cannot locate saved contexts, set QUEENCTL_CONFIG: %w", err)
	}
	return filepath.Join(dir, "queenctl", "config.yaml"), nil
}

func (a *app) loadConfig() (*config, error) {
	path, err := a.configPath()
	if err != nil {
		return nil, err
	}
	text, err := a.readDocument(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	documents, _, err := yamlfile.Decode[config](text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if len(documents) > 1 {
		return nil, fmt.Errorf("%s: want one YAML document, found %d", path, len(documents))
	}
	cfg := &config{Contexts: map[string]target{}, path: path, text: text}
	for _, saved := range documents {
		cfg.Current = saved.Current
		maps.Copy(cfg.Contexts, saved.Contexts)
	}
	return cfg, nil
}

// editConfig reads the file, applies change and replaces the file atomically. A lock orders concurrent edits.
func (a *app) editConfig(change func(*config) error) (*config, error) {
	path, err := a.configPath()
	if err != nil {
		return nil, err
	}
	if path, err = followLinks(path); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	// The file itself cannot hold the lock, because every edit replaces it.
	lock, err := os.OpenFile(path+".lock", os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	if err := lockFile(lock); err != nil {
		return nil, fmt.Errorf("cannot lock %s: %w", lock.Name(), err)
	}
	cfg, err := a.loadConfig()
	if err != nil {
		return nil, err
	}
	if err := change(cfg); err != nil {
		return nil, err
	}
	text, err := cfg.encode()
	if err != nil {
		return nil, err
	}
	return cfg, replacePrivate(path, text)
}

// followLinks returns the file that path leads to. Unlike filepath.EvalSymlinks, it does not need that file to exist.
func followLinks(path string) (string, error) {
	for range 40 {
		next, err := os.Readlink(path)
		if err != nil {
			return path, nil // not a link
		}
		if !filepath.IsAbs(next) {
			dir, err := filepath.EvalSymlinks(filepath.Dir(path))
			if err != nil {
				return "", err
			}
			next = filepath.Join(dir, next)
		}
		path = next
	}
	return "", fmt.Errorf("%s: %w", path, syscall.ELOOP)
}

// encode writes the contexts with the comments that the file had.
func (c *config) encode() ([]byte, error) {
	var old, contexts yaml.Node
	if err := errors.Join(yaml.Unmarshal(c.text, &old), contexts.Encode(c)); err != nil {
		return nil, err
	}
	document := &yaml.Node{Kind: yaml.DocumentNode, Content: []*yaml.Node{&contexts}}
	copyComments(document, &old)
	return yamlfile.Encode(document)
}

func copyComments(to, from *yaml.Node) {
	to.HeadComment, to.LineComment, to.FootComment = from.HeadComment, from.LineComment, from.FootComment
	if to.Kind == yaml.DocumentNode && len(from.Content) == 1 {
		copyComments(to.Content[0], from.Content[0])
	}
	if to.Kind != yaml.MappingNode || from.Kind != yaml.MappingNode {
		return
	}
	if from.LineComment != "" {
		to.Style = from.Style // a comment after {...} has no place in a block
	}
	for entry := range slices.Chunk(to.Content, 2) {
		for old := range slices.Chunk(from.Content, 2) {
			if entry[0].Value == old[0].Value {
				copyComments(entry[0], old[0])
				copyComments(entry[1], old[1])
			}
		}
	}
}

// current returns the name of the context to use, or "". Until one is chosen, it is that which `queengate up` has saved.
func (c *config) current() string {
	if _, saved := c.Contexts["up"]; saved {
		return cmp.Or(c.Current, "up")
	}
	return c.Current
}

func (c *config) names() []string { return slices.Sorted(maps.Keys(c.Contexts)) }

func (c *config) require(name string) error {
	if _, ok := c.Contexts[name]; !ok {
		return fmt.Errorf("%s has no context %q; it has: %s", c.path, name, cmp.Or(strings.Join(c.names(), ", "), "none"))
	}
	return nil
}
