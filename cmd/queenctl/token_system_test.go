//go:build system

package main

import (
	"testing"
	"time"
)

func TestCommandsTakeAToken(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	sign := c.trustProvider("admin")
	service := c.withKeyFile(c.file(sign(time.Hour) + "\n"))

	file := service.config(`clusters: [{slug: $, queues: [{name: q}], schedules: [{name: s, queue: q, cron: "@yearly", payload: 1}]}]`)
	file.exits(exitDiffers, "diff -f -", "+ queue", "+ schedule")
	file.converges()
	service.with(service.ok("export")).converges("--key", sign(time.Hour))
	service.part("keys: [{name: k, scopes: [read]}]").exits(exitFailure, "diff -f -", "a token cannot manage API keys")

	service.ok("push", "q", `"hello"`)
	service.ok("kv", "put", "ns", "k", "1", "--ttl", "1m")
	service.prints("q", "queues", "list")
	service.ok("metrics")
	service.fails("needs an API key", "keys", "list", c.cluster)
	service.fails("reason: expired", "queues", "list", "--key", sign(-time.Hour))
	file.fails("reason: expired", "diff", "-f", "-", "--key", sign(-time.Hour))
	c.prints("q", "queues", "list") // an API key may name its own cluster
}
