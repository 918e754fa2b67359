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
	"github.com/queengate/queengate/internal/telemetry/obs"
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

// nameFile is the file in the data folder that holds the name of the last gateway that used the folder.
const nameFile = "fleet.name"

// readPredecessor returns the name of the gateway that had the data folder before, or "". The folder's lock proves that it has ended.
func readPredecessor(dir *datadir.Dir) string {
	text, _ := os.ReadFile(dir.Path(nameFile)) // without a name, that gateway's entries in Redis expire
	return strings.TrimSpace(string(text))
}

// saveName leaves a gateway's name for its successor.
func saveName(dir *datadir.Dir, name string, log *slog.Logger) {
	if err := dir.WriteFile(nameFile, []byte(name+"\n")); err != nil {
		log.Warn("cannot save the gateway's name; after a crash, its poll slots stay taken for 15 seconds", "err", err)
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
