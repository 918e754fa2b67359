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

// fleetFile is where a gateway keeps, in its data folder, how many gateways it has heard of.
const fleetFile = "fleet.size"

// rememberFleet makes the number of gateways outlive this process: one that starts while Redis is away counts on those
// of its last life. What the file says is bounded like the setting; a file that says something else is not believed.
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
func fleetHealth(gate *quota.Gate) obs.Health {
	return func(context.Context) (string, error) {
		if problem := gate.FleetStatus().Problem; problem != "" {
			return gate.Standing() + "; " + problem, nil
		}
		return gate.Standing(), nil
	}
}
