package config

import (
	"fmt"

	"github.com/queengate/queengate/internal/settings/conf"
	"github.com/queengate/queengate/internal/settings/parse"
)

// Kafka holds the kafka section.
type Kafka struct {
	Addr           string
	AdvertisedHost string
	AdvertisedPort int
}

func (k *Kafka) declare(s *conf.Set) {
	s.Section("kafka", "Kafka clients; see docs/operations/edge.md.", "up", "gateway")
	s.Addr(&k.Addr, "addr", "Listen address for Kafka clients. Beyond loopback they must use TLS, with the certificates of https.", conf.Flag("kafka"))
	s.String(&k.AdvertisedHost, "advertised_host", "Host that metadata names to clients that send no TLS server name; without one, the address that accepted the connection.")
	conf.Int(s, &k.AdvertisedPort, "advertised_port", "Port that metadata names, if clients dial another than that of kafka.addr; 0 for the same.", 0, 65535)
	s.Check(func() error {
		if k.AdvertisedHost == "" {
			return nil
		}
		host, err := parse.Host(k.AdvertisedHost)
		if err != nil {
			return fmt.Errorf("kafka.advertised_host = %q: %w", k.AdvertisedHost, err)
		}
		k.AdvertisedHost = host
		return nil
	})
}
