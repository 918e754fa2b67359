package config

import (
	"errors"
	"time"

	"github.com/queengate/queengate/controlplane/webhook"
	"github.com/queengate/queengate/internal/settings/conf"
)

// Webhooks holds the webhooks section.
type Webhooks struct {
	Networks, OperatorNetworks []string
	CheckInterval              time.Duration
}

func (w *Webhooks) declare(s *conf.Set) {
	s.Section("webhooks", "Webhooks; see docs/operations/webhooks.md.", "up", "gateway")
	s.List(&w.Networks, "networks", "Private networks (CIDR) that webhooks may reach, also over http. Any cluster admin can make the gateway call them.")
	s.List(&w.OperatorNetworks, "operator_networks", "Private networks (CIDR) that only the operator's webhooks may reach, also over http.")
	s.Duration(&w.CheckInterval, "check_interval", "Time between checks of findings, storage quotas and expiry dates. A finding is reported after three intervals.", 100*time.Millisecond, time.Hour)
	s.Check(func() error { _, err := w.Options(); return err })
}

// Options validates the settings and converts them.
func (w *Webhooks) Options() (webhook.Options, error) {
	networks, err := parseNetworks("webhooks.networks", w.Networks)
	operator, operatorErr := parseNetworks("webhooks.operator_networks", w.OperatorNetworks)
	return webhook.Options{Networks: networks, OperatorNetworks: operator}, errors.Join(err, operatorErr)
}
