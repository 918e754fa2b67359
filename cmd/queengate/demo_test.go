package main

import (
	"os"
	"path/filepath"
	"testing"
)

func TestUpNeverChangesExistingContexts(t *testing.T) {
	path := filepath.Join(t.TempDir(), "queenctl", "config.yaml")
	t.Setenv("QUEENCTL_CONFIG", path)
	first := &credentials{GatewayURL: "http://127.0.0.1:8080", APIKey: "qk_first", OperatorKey: "qa_first"}
	for _, start := range []string{"the first start", "a restart"} {
		if saveFirstContext(first) != path {
			t.Errorf("%s has no context", start)
		}
	}
	info, err := os.Stat(path)
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("want a file that only its owner can read, got %v, %v", info, err)
	}
	if saveFirstContext(&credentials{GatewayURL: first.GatewayURL, APIKey: "qk_other", OperatorKey: "qa_other"}) != "" {
		t.Error("another server takes the context for its own")
	}
	if saveFirstContext(first) != path {
		t.Error("another server has changed the context")
	}
}
