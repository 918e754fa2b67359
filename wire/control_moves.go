package wire

import (
	"time"

	"github.com/google/uuid"
)

// MoveRequest moves a cluster to another cell.
type MoveRequest struct {
	Cell           string `json:"cell" format:"slug"`
	MaxBytesPerSec int64  `json:"max_bytes_per_sec,omitzero" minimum:"1024" maximum:"1099511627776" doc:"Limits the copy, except during the pause. Default: 64 MiB."`
	MaxPauseMS     int64  `json:"max_pause_ms,omitzero" minimum:"100" maximum:"120000" doc:"The move is refused if its pause is estimated to be longer, and fails rather than pause for longer. Default: 10000."`
	Force          bool   `json:"force,omitzero" doc:"Ignore the cell's class, capacity and disk size."`
}

// MovePlan describes a move that would be accepted.
type MovePlan struct {
	Cluster    string  `json:"cluster"`
	From       string  `json:"from"`
	To         string  `json:"to"`
	Bytes      int64   `json:"bytes" doc:"Stored bytes, as the storage and KV limits count them."`
	PauseMS    int64   `json:"pause_ms" doc:"An estimate."`
	MsgsPerSec float64 `json:"msgs_per_sec" doc:"What the cluster adds to the cell's committed rate."`
}

// Move is a job that moves, exports or imports a cluster.
type Move struct {
	ID             uuid.UUID  `json:"id"`
	Kind           string     `json:"kind" enum:"move,export,import"`
	Cluster        string     `json:"cluster"`
	From           string     `json:"from,omitzero" doc:"Absent for an import."`
	To             string     `json:"to,omitzero" doc:"Absent for an export."`
	State          string     `json:"state" enum:"queued,copying,activating,cleaning,aborting,done,failed,cancelled"`
	Progress       float64    `json:"progress" doc:"Of the copy, from 0 to 1."`
	BytesCopied    int64      `json:"bytes_copied"`
	BytesTotal     int64      `json:"bytes_total" doc:"When the job was created."`
	MaxBytesPerSec int64      `json:"max_bytes_per_sec"`
	Attempts       int        `json:"attempts" doc:"The copy starts again if its gateway or the source database restarts."`
	PauseMS        *int64     `json:"pause_ms" doc:"How long the cluster was paused. Null until the pause has ended, or if the job had none."`
	Error          string     `json:"error,omitzero" doc:"Why the job failed."`
	WaitingFor     string     `json:"waiting_for,omitzero" doc:"Why the current step is being retried."`
	CreatedAt      time.Time  `json:"created_at"`
	FinishedAt     *time.Time `json:"finished_at"`
}
