package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/wire"
)

// testCluster is a line of the test server's output.
type testCluster struct {
	URL  string            `json:"url"`
	Key  string            `json:"key"`
	Keys map[string]string `json:"keys"` // the secrets of the file's keys, by name
}

// newCluster creates the nth cluster, in a tenant of its own, and applies the file.
func (s *testServer) newCluster(ctx context.Context, n int) (*testCluster, error) {
	admin, err := control.New(control.Options{URL: s.creds.GatewayURL, Key: s.creds.OperatorKey})
	if err != nil {
		return nil, err
	}
	slug := fmt.Sprint("test-", n)
	plan := wire.ClusterPatch{Plan: new("dedicated-s")}
	create := wire.ClusterCreate{Tenant: slug, NewTenant: &wire.TenantPatch{}, Slug: slug, Cell: demoCell, ClusterPatch: plan}
	if _, err := admin.CreateCluster(ctx, create); err != nil {
		return nil, fmt.Errorf("create a cluster: %w", err)
	}
	keys, err := s.apply(ctx, slug) // before the test's own key exists, which the file does not list
	if err != nil {
		return nil, err
	}
	key, err := admin.CreateKey(ctx, slug, wire.APIKeyCreate{Name: "test-server", Scopes: []string{"produce", "consume", "read", "admin"}})
	if err != nil {
		return nil, fmt.Errorf("create a key: %w", err)
	}
	return &testCluster{URL: s.creds.GatewayURL, Key: key.Key, Keys: keys}, nil
}

// apply returns the secrets of the file's keys. queenctl gets none of the user's variables and contexts, which may name production.
func (s *testServer) apply(ctx context.Context, slug string) (map[string]string, error) {
	keys := map[string]string{}
	if s.file == "" {
		return keys, nil
	}
	secretsFile := filepath.Join(s.folder, "secrets.jsonl")
	defer os.Remove(secretsFile)
	cmd := exec.CommandContext(ctx, s.queenctl, "apply", "--file", s.file, "--cluster", slug, "--skip", "members",
		"--secrets-file", secretsFile, "--yes")
	cmd.Env = []string{"HOME=" + s.folder, "QUEENCTL_URL=" + s.creds.GatewayURL, "QUEENCTL_OPERATOR_KEY=" + s.creds.OperatorKey}
	if output, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("%s apply -f %s: %w\n%s", s.queenctl, s.file, err, bytes.TrimSpace(output))
	}
	secrets, err := os.ReadFile(secretsFile)
	if err != nil {
		return nil, err
	}
	for line := range bytes.Lines(secrets) {
		var key struct{ Name, Secret string }
		if err := json.Unmarshal(line, &key); err != nil {
			return nil, fmt.Errorf("read the secrets of the file's keys: %w", err)
		}
		keys[key.Name] = key.Secret
	}
	return keys, nil
}
