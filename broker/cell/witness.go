package cell

import (
	"encoding/json"
	"os"

	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/pg"
)

// witnessSuffix extends the name of the timeline file. That file keeps a broker's witness while it is stopped, as it is for a restore.
const witnessSuffix = ".witness"

// loadWitness returns the zero value if no valid witness is saved.
func (d *Database) loadWitness() (w pg.Witness) {
	if d.at.TimelineFile == "" {
		return w
	}
	if text, err := os.ReadFile(d.at.TimelineFile + witnessSuffix); err != nil || json.Unmarshal(text, &w) != nil {
		return pg.Witness{}
	}
	return w
}

func (d *Database) saveWitness() {
	w := d.Watch.Witness()
	if d.at.TimelineFile == "" || w.At.IsZero() {
		return
	}
	text, _ := json.Marshal(w) // a plain struct
	if err := datadir.WriteFile(d.at.TimelineFile+witnessSuffix, text, 0o600); err != nil {
		d.at.Log.Warn("cannot save the position of the newest message; this broker will not notice if a restore loses it", "err", err)
	}
}
