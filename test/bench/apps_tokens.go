package main

import (
	"context"
	"slices"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/testkit/tokentest"
	"github.com/queengate/queengate/wire"
)

// tokenLoads also run with a token function.
var tokenLoads = []string{"push", "noop"}

// addTokenCase measures a load with a token function, beside the case of that name, which has an API key.
func addTokenCase(g *group, withKey string, c appCase) {
	if !slices.Contains(tokenLoads, c.load.name) {
		return
	}
	name := withKey + "-token"
	c.load.token = true
	g.cases = append(g.cases, kase{name, "the same with a token function", c.run})
	g.ratios = append(g.ratios, ratio{name + " / key", name, withKey, 0.9, 0})
}

// addAsyncioCases measures Python's async client with a key and with a token function. It has no peer.
func (w *world) addAsyncioCases(g *group) {
	lang := appLanguage{name: "asyncio", command: []string{"scripts/python.sh", appsFolder + "/async_app.py"}, rate: 12_000}
	for _, load := range appLoads {
		if slices.Contains(tokenLoads, load.name) {
			name, c := load.name+"-"+lang.name, appCase{w, lang, load, "queengate"}
			g.cases = append(g.cases, kase{name, load.what, c.run})
			addTokenCase(g, name, c)
		}
	}
}

func (w *world) companyToken(ctx context.Context) (string, error) {
	provider, err := w.addCompanyIssuer(ctx, nil)
	if err != nil {
		return "", err
	}
	return provider.Token(time.Hour)
}

// addCompanyIssuer gives the demo tenant an issuer whose rule has these limits, and waits until the gateway accepts its tokens.
func (w *world) addCompanyIssuer(ctx context.Context, limits wire.Limits) (*tokentest.Provider, error) {
	c := w.up.Credentials
	provider, err := tokentest.New()
	if err != nil {
		return nil, err
	}
	api, err := control.New(control.Options{URL: c.GatewayURL, Key: c.OperatorKey})
	if err != nil {
		return nil, err
	}
	cluster, _, err := api.Cluster(ctx, c.Cluster)
	if err != nil {
		return nil, err
	}
	config := provider.Config("admin")
	config.Rules[0].Name = "service"
	config.Rules[0].Limits = limits
	if _, err := api.PutIssuer(ctx, cluster.Tenant, "bench", config, ""); err != nil {
		return nil, err
	}
	token, err := provider.Token(time.Hour)
	if err != nil {
		return nil, err
	}
	probe, err := client.New(client.Options{URLs: []string{c.GatewayURL}, Key: token, Cluster: c.Cluster})
	if err != nil {
		return nil, err
	}
	defer probe.Close()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		if _, err := probe.Queues(ctx); err == nil || ctx.Err() != nil || time.Now().After(deadline) {
			return provider, err
		}
	}
}
