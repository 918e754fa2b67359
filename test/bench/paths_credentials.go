package main

import (
	"context"
	"errors"
	"time"

	"github.com/queengate/queengate/wire"
)

// credentialPaths are the ways to authenticate other than an API key.
func (w *world) credentialPaths() []pathRow {
	return []pathRow{{
		name: "token-push", feature: "Pushes with tokens of a rule that has limits", via: "HTTP",
		input: "%d tokens in turn", yardstick: "An API key",
		small: sizeRange{1, 10}, large: sizeRange{2000, 4000}, run: w.pushWithTokens,
	}}
}

func (w *world) pushWithTokens(ctx context.Context, count int) (pathCosts, error) {
	provider, err := w.addCompanyIssuer(ctx, wire.Limits{"max_req_per_sec": new(1e6), "req_burst": new(1e6)})
	if err != nil {
		return pathCosts{}, err
	}
	services := make([]*target, count)
	for i := range services {
		token, err := provider.Token(time.Hour)
		if err != nil {
			return pathCosts{}, err
		}
		credentials := "Authorization: Bearer " + token + "\r\n" + wire.HeaderActCluster + ": " + w.up.Credentials.Cluster + "\r\n"
		if services[i], err = newTarget(w, w.up.Credentials.GatewayURL, nil, credentials); err != nil {
			return pathCosts{}, err
		}
	}
	measured, err := w.pushInTurn(services)
	yardstick, yardstickErr := w.pushInTurn([]*target{w.gateway})
	return cpuCosts(measured, yardstick, "push"), errors.Join(err, yardstickErr)
}

// pushInTurn returns the CPU time of a single push, over one connection on which the senders take turns.
func (w *world) pushInTurn(senders []*target) (time.Duration, error) {
	c, err := w.gateway.dial()
	if err != nil {
		return 0, err
	}
	defer c.Close()
	queue, sent := fresh("turns"), 0
	return w.serverCPUPerStep(func() error {
		sent++
		return c.expect(201, "push", senders[sent%len(senders)].pushRequest(queue, 1).next(time.Now()))
	})
}
