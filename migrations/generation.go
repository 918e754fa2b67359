package migrations

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// generation numbers the routines, which have no order of their own. It is the number of releases before this one, so a
// program can tell how many releases lie between itself and a database. make record-release raises it.
const generation = 11

// ErrTooOld means that the database is two or more releases ahead, and may lack routines that this program calls.
var ErrTooOld = errors.New("this program is too old for the database: install the release that migrated it")

// ErrServersRunning means that a migration would skip a release, and remove routines that a running server may call.
var ErrServersRunning = errors.New("an upgrade that skips a release needs all gateways and brokers stopped")

// stopWait is how long servers that are stopping get to close their sessions.
const stopWait = 10 * time.Second

// servers has the application_name of the sessions that call each set's routines.
var servers = map[Set][]string{
	Broker:  {"queengate-broker", "queengate-engine"},
	Gateway: {"queengate-gateway"},
}

// skipsRelease reports whether a database of this generation is older than the last release. A new one has generation 0.
func skipsRelease(stored int) bool { return stored > 0 && stored < generation-1 }

// generationText is the generation as a database stores it. Programs up to 0.10.0 accept every higher number, but refuse any other
// text and quote it in their error. The notice after the number therefore keeps them from starting.
var generationText = fmt.Sprintf("%d (%v)", generation, ErrTooOld)

// parseGeneration reads a stored generation, which is empty in a new database. It can return ErrTooOld.
func parseGeneration(text string) (int, error) {
	if text == "" {
		return 0, nil
	}
	digits, _, _ := strings.Cut(text, " ")
	stored, err := strconv.Atoi(digits)
	if err != nil {
		return 0, fmt.Errorf("routines: the generation is %q, which is no number", text)
	}
	if stored > generation+1 {
		return 0, ErrTooOld
	}
	return stored, nil
}

// listSessions returns the sessions of some applications, and their names. $2 limits it to some processes, unless it is NULL.
const listSessions = `SELECT array_agg(pid), coalesce(string_agg(DISTINCT concat_ws(' at ', application_name, host(client_addr)), ', '), '')
FROM pg_stat_activity WHERE datname = current_database() AND application_name = ANY ($1) AND coalesce(pid = ANY ($2), true)`

// checkServersStopped returns ErrServersRunning if a schema would skip a release while its servers stay connected. It checks both
// schemas, so that a refusal leaves a shared database unchanged.
func checkServersStopped(ctx context.Context, conn *pgx.Conn) error {
	var applications []string
	for set, names := range servers {
		_, stored, err := appliedRoutines(ctx, conn.PgConn(), set)
		if err != nil {
			return err
		}
		if skipsRelease(stored) {
			applications = append(applications, names...)
		}
	}

	// Only the sessions of the first look count, because a new broker that waits for the schema keeps opening short ones.
	var pids []int32
	var connected string
	deadline := time.Now().Add(stopWait)
	for time.Now().Before(deadline) {
		if err := conn.QueryRow(ctx, listSessions, applications, pids).Scan(&pids, &connected); err != nil {
			return fmt.Errorf("look for running servers: %w", err)
		}
		if len(pids) == 0 {
			return nil
		}
		time.Sleep(100 * time.Millisecond) // the next query notices the end of ctx
	}
	return fmt.Errorf("%w; still connected: %s (see docs/operations/upgrading.md#from-an-older-release)", ErrServersRunning, connected)
}
