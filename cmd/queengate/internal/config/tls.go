package config

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/queengate/queengate/internal/settings/conf"
	"github.com/queengate/queengate/tls"
)

func (c *Config) declareTLS(s *conf.Set) {
	s.Section("tls", "Certificate. Its files are reloaded when they change; without them `up` creates a local CA.", "up", "gateway")
	s.String(&c.TLSCert, "cert", "PEM file with the certificate and its chain.", conf.Env("QUEEN_PROXY_TLS_CERT"))
	s.String(&c.TLSKey, "key", "PEM file with the private key of tls.cert.", conf.Env("QUEEN_PROXY_TLS_KEY"))
	s.List(&c.TLSPairs, "pairs", "Further certificates as CERT_FILE=KEY_FILE, selected by server name (SNI).")
	s.Check(func() error {
		if (c.TLSCert == "") != (c.TLSKey == "") {
			return errors.New("tls.cert and tls.key: want both or neither")
		}
		return nil
	})
}

// ReadCertificates reads the configured files: tls.cert with tls.key, then tls.pairs.
func (c *Config) ReadCertificates(log *slog.Logger) (*tls.Sources, error) {
	var files []*tls.Files
	var errs []error
	open := func(setting, cert, key string) {
		if f, err := tls.OpenFiles(log, cert, key, time.Now); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", setting, err))
		} else {
			files = append(files, f)
		}
	}
	if c.TLSCert != "" {
		open("tls.cert, tls.key", c.TLSCert, c.TLSKey)
	}
	for _, pair := range c.TLSPairs {
		if cert, key, _ := strings.Cut(pair, "="); cert == "" || key == "" {
			errs = append(errs, fmt.Errorf("tls.pairs: %q: want CERT_FILE=KEY_FILE", pair))
		} else {
			open("tls.pairs", cert, key)
		}
	}
	return &tls.Sources{Files: files}, errors.Join(errs...)
}
