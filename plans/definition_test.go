package plans

import (
	"bytes"
	"encoding/json"
	"flag"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/queengate/queengate/wire"
)

var update = flag.Bool("update", false, "rewrite generated files")

func TestDashboardLimitsAreUpToDate(t *testing.T) {
	t.Parallel()
	const path = "../dashboard/web/src/api/limits.generated.json"
	want, err := json.MarshalIndent(definitions, "", "  ")
	if want = append(want, '\n'); err == nil && *update {
		err = os.WriteFile(path, want, 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(path); !bytes.Equal(got, want) {
		t.Errorf("%s is stale (%v): run make generate", path, err)
	}
}

func TestTheDatabaseAcceptsEveryDefinition(t *testing.T) {
	t.Parallel()
	f := setup(t, time.Hour)
	limits, modes := map[string]*float64{}, map[string]string{}
	for i, column := range limitColumns {
		limits[column] = new(float64(100 + i))
	}
	limits["max_batch_items"] = new(1.0) // within the burst
	for _, d := range definitions {
		modes[d.Name] = "shadow"
	}
	delete(modes, "")
	f.exec("SELECT queengate.set_plan('free', $1, p_modes => $2)", limits, modes)
	cache := NewCache(slog.New(slog.DiscardHandler), f.pool, time.Hour)
	if err := cache.Load(t.Context()); err != nil {
		t.Fatal(err)
	}
	got := cache.Snapshot().Plan("free").Limits
	if diff := cmp.Diff(limits, got.ByName()); diff != "" || len(got.Modes) != len(modes) {
		t.Errorf("modes %v, limits: %s", got.Modes, diff)
	}
	for _, bad := range []string{`{"name":null}`, `{"max_timers":1.5}`, `{"kv_reads_per_sec":2e9}`, `{"kv_writes_burst":0.5}`} {
		if _, err := f.pool.Exec(t.Context(), "SELECT queengate.set_plan('free', $1)", bad); err == nil {
			t.Errorf("%s was accepted", bad)
		}
	}
}

func TestGrantsFollowModes(t *testing.T) {
	t.Parallel()
	c := Cluster{
		Features: map[string]bool{"kv": true, "timers": true, "streams": false},
		Limits: Merge(Limits{MaxKVRows: new(int64(1)), MaxKVBytes: new(int64(2)), MaxTimers: new(int64(3))},
			Overrides{"kv_max_rows": new(0.0), "timer_horizon_s": new(60.0)}, map[string]Mode{"kv_bytes": Shadow, "timers": Off}),
	}
	want := wire.Grants{NoStreams: true, NoEphemeral: true, KVRows: new(int64(0)), TimerHorizonSeconds: new(int64(60))}
	want.KVBytes, want.Shadow = new(int64(2)), "kv_bytes"
	if diff := cmp.Diff(want, c.Grants()); diff != "" {
		t.Error(diff)
	}
}
