package main

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
)

// This file lets a new user try `up` with queenctl alone.

const (
	demoIssuer   = "https://demo.localhost"
	demoAudience = "queengate"
)

// issueViewerToken gives the demo tenant an issuer, and returns its only token, which has the role viewer. The signing key is not kept.
func issueViewerToken(ctx context.Context, pool *pgxpool.Pool, tenant uuid.UUID) (string, error) {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return "", err
	}
	keys := fmt.Sprintf(`{"keys": [{"kty": "OKP", "crv": "Ed25519", "x": %q}]}`, base64.RawURLEncoding.EncodeToString(public))
	const rules = `[{"claim": "sub", "value": "viewer", "roles": ["viewer"], "clusters": ["` + demoCluster + `"]}]`
	const query = `SELECT queengate.put_issuer($1, 'demo', $2, to_jsonb($3::text), $4, NULL, '{EdDSA}', $5)`
	if _, err := pool.Exec(ctx, query, tenant, demoIssuer, demoAudience, rules, keys); err != nil {
		return "", fmt.Errorf("create the demo issuer: %w", err)
	}
	now := time.Now()
	claims := jwt.MapClaims{"iss": demoIssuer, "aud": demoAudience, "sub": "viewer", "iat": now.Unix(), "exp": now.AddDate(1, 0, 0).Unix()}
	return jwt.NewWithClaims(jwt.SigningMethodEdDSA, claims).SignedString(private)
}

// saveFirstContext writes queenctl's file of contexts unless there is one. It makes none current, so the first that the user saves
// takes over. It returns the file's path if it now has only these contexts, so that queenctl is certain to call this server, and else "".
func saveFirstContext(c *credentials) string {
	path := os.Getenv("QUEENCTL_CONFIG")
	if path == "" {
		folder, err := os.UserConfigDir()
		if err != nil {
			return ""
		}
		path = filepath.Join(folder, "queenctl", "config.yaml")
	}
	text := fmt.Appendf(nil, "contexts:\n  up:\n    url: %s\n    key: %s\n    operator_key: %s\n",
		c.GatewayURL, c.APIKey, c.OperatorKey)
	if c.ViewerToken != "" {
		text = fmt.Appendf(text, "  up-viewer:\n    url: %s\n    key: %s\n    cluster: %s\n", c.GatewayURL, c.ViewerToken, c.Cluster)
	}
	saved, _ := os.ReadFile(path) // a missing file is created
	if bytes.Equal(saved, text) || createPrivate(path, text) == nil {
		return path
	}
	return ""
}

func createPrivate(path string, text []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(text)
	return errors.Join(err, file.Close())
}

// queenctlPath returns the queenctl beside this program, or else its bare name.
func queenctlPath() string {
	self, _ := os.Executable() // without it, the file below is not found
	path := filepath.Join(filepath.Dir(self), "queenctl")
	if _, err := os.Stat(path); err != nil || !filepath.IsAbs(path) {
		return "queenctl"
	}
	return path
}
