package config

import (
	"strings"
	"time"

	"github.com/queengate/queengate/broker/mesh"
	"github.com/queengate/queengate/internal/settings/conf"
)

// Mesh holds the settings of notifications between the brokers of a cell.
type Mesh struct {
	Addr                      string
	Peers                     []string
	Secret                    conf.Secret
	CertFile, KeyFile, CAFile string
	Heartbeat, Dead           time.Duration
}

func (c *Mesh) declare(s *conf.Set) {
	s.Section("mesh", "Mesh. Brokers of a cell notify each other of pushes, so that polls wake at once instead of within a second. Setting peers turns it on.", "broker")
	s.Addr(&c.Addr, "addr", "Listen address of the mesh; beyond loopback it needs a secret or certificates.", address("QUEEN_MESH_PORT", "QUEEN_MESH_BIND_ADDR", "6633", "QUEEN_UDP_NOTIFY_PORT"))
	s.List(&c.Peers, "peers", "The cell's brokers as host[:port], optionally including this one. Every address of a name is a peer.",
		conf.EnvFunc(meshPeers, "QUEEN_MESH_PEERS", "QUEEN_UDP_PEERS", "QUEEN_SYNC_ENABLED"))
	s.Secret(&c.Secret, "secret", "Secret shared by the cell's brokers, at least 16 bytes. In a comma-separated list all are accepted and the first signs. To rotate: append the new one everywhere, swap them, remove the old one.",
		conf.Env("QUEEN_SYNC_SECRET"))
	s.String(&c.CertFile, "cert_file", "PEM file with this broker's certificate, for mutual TLS instead of a secret.")
	s.String(&c.KeyFile, "key_file", "PEM file with the private key of mesh.cert_file.")
	s.String(&c.CAFile, "ca_file", "PEM file with the CA that signs broker certificates, and no others.")
	s.Duration(&c.Heartbeat, "heartbeat", "Interval between heartbeats to each peer.", 10*time.Millisecond, time.Minute, milliseconds("QUEEN_SYNC_HEARTBEAT_MS", 10*time.Millisecond))
	s.Duration(&c.Dead, "dead", "Close a peer's connection after this long without a heartbeat.", 100*time.Millisecond, 10*time.Minute, milliseconds("QUEEN_SYNC_DEAD_THRESHOLD_MS", 100*time.Millisecond))
	s.Check(func() error {
		if cfg := c.Options(); cfg.Enabled() {
			return cfg.Validate()
		}
		return nil
	})
}

// Options converts the settings.
func (c *Mesh) Options() mesh.Config {
	cfg := mesh.Config{
		Addr: c.Addr, Peers: c.Peers, CertFile: c.CertFile, KeyFile: c.KeyFile, CAFile: c.CAFile,
		Heartbeat: c.Heartbeat, Dead: c.Dead,
	}
	for s := range strings.SplitSeq(c.Secret.Reveal(), ",") {
		if s = strings.TrimSpace(s); s != "" {
			cfg.Secrets = append(cfg.Secrets, s)
		}
	}
	return cfg
}
