package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"strconv"
	"strings"

	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/obs"
	"github.com/queengate/queengate/quota"
)

// fleetFile is the file in the data folder that holds the last known number of gateways.
const fleetFile = "fleet.size"

// rememberFleet loads and saves the number of gateways, so that a gateway that starts while Redis is unavailable knows
// its share of each plan. A file with an invalid number is ignored.
func rememberFleet(o *quota.FleetOptions, dir *datadir.Dir, log *slog.Logger) {
	text, err := os.ReadFile(dir.Path(fleetFile))
	if err == nil {
		var n int
		if n, err = strconv.Atoi(strings.TrimSpace(string(text))); err == nil && (n < 1 || n > config.MaxFleet) {
			err = fmt.Errorf("%d gateways: want 1..%d", n, config.MaxFleet)
		}
		if err == nil {
			o.Known = n
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("ignoring an invalid saved gateway count", "file", dir.Path(fleetFile), "err", err)
	}
	o.Remember = func(gateways int) error {
		return dir.WriteFile(fleetFile, []byte(strconv.Itoa(min(gateways, config.MaxFleet))+"\n"))
	}
}

// fleetHealth shows how limits are decided, and what is wrong with that. It never fails readiness: all gateways would be
// taken out of service at once.
func fleetHealth(limiter *quota.Limiter) obs.Health {
	return func(context.Context) (string, error) {
		if problem := limiter.FleetStatus().Problem; problem != "" {
			return obs.Degraded(limiter.Summary() + "; " + problem), nil
		}
		return limiter.Summary(), nil
	}
}
