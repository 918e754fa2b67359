package wire

import "time"

// Cell is a pool of brokers on one database.
type Cell struct {
	Slug          string    `json:"slug"`
	BaseURL       string    `json:"base_url"`
	Class         string    `json:"class"`
	Region        string    `json:"region,omitzero"`
	Status        string    `json:"status"`
	Capacity      float64   `json:"capacity_msgs_per_sec"`
	CommittedRate float64   `json:"committed_msgs_per_sec" etag:"-" doc:"Sum of its clusters' message rates."`
	Clusters      int       `json:"clusters" etag:"-"`
	CreatedAt     time.Time `json:"created_at"`

	DatabaseID string `json:"database_id,omitzero" etag:"-" doc:"Of the database that its brokers must use. Absent before the first contact."`

	CapacityBytes            int64  `json:"capacity_bytes,omitzero" doc:"Disk space for the database. Absent if unknown."`
	CommittedBytes           int64  `json:"committed_bytes,omitzero" etag:"-" doc:"Sum of its clusters' storage limits."`
	UnlimitedStorageClusters int    `json:"unlimited_storage_clusters,omitzero" etag:"-" doc:"Clusters that committed_bytes leaves out because they have no storage limit."`
	Warning                  string `json:"warning,omitzero" etag:"-" doc:"Present while the committed rate or storage exceeds the capacity."`
}

// CellDatabase is the size of a cell's database.
type CellDatabase struct {
	Bytes  int64       `json:"bytes" doc:"On disk, without WAL."`
	Tables []CellTable `json:"tables" doc:"The largest first."`
}

// CellTable is a table of a cell's database.
type CellTable struct {
	Name                string `json:"name"`
	Bytes               int64  `json:"bytes" doc:"With its indexes."`
	PurgeOverdueSeconds *int64 `json:"purge_overdue_seconds,omitzero" doc:"Time since its oldest row expired; 0 if none has. Absent if that is not measured."`
}

// CellCreate registers a cell. BaseURL is required.
type CellCreate struct {
	Slug string `json:"slug" format:"slug"`
	CellPatch
}

// CellPatch changes the fields of a cell that are set.
type CellPatch struct {
	BaseURL  *string  `json:"base_url,omitzero" doc:"Broker addresses, [dns+]http://host:port, separated by commas. Required for a new cell."`
	Class    *string  `json:"class,omitzero" enum:"shared,dedicated"`
	Region   *string  `json:"region,omitzero" doc:"A slug; empty clears it."`
	Status   *string  `json:"status,omitzero" enum:"active,draining,dead"`
	Capacity *float64 `json:"capacity_msgs_per_sec,omitzero" minimum:"1" maximum:"1000000000" doc:"Weighs the cell in placement. Default: 10000."`

	CapacityBytes *int64 `json:"capacity_bytes,omitzero" minimum:"0" maximum:"1000000000000000" doc:"Disk space for the database, for warnings and alerts; 0 clears it."`

	DatabaseID *string `json:"database_id,omitzero" doc:"Accepts another database. Gateways stop using the brokers of the previous one."`
}

// BrokerAddress adds an address to a cell's base_url.
type BrokerAddress struct {
	URL string `json:"url"`
}

// BrokerHealth is a broker as the responding gateway sees it.
type BrokerHealth struct {
	Address      string `json:"address"`
	State        string `json:"state" enum:"ready,database_down,draining,ejected,key_rejected,wrong_database,down"`
	Version      string `json:"version,omitzero" doc:"Absent if the broker or its database did not respond."`
	Ejections    int64  `json:"ejections"`
	SpoolPending *int64 `json:"spool_pending" doc:"Messages waiting in the spool. Null if the broker did not respond."`
	SpoolFailed  *int64 `json:"spool_failed"`
	Error        string `json:"error,omitzero"`
}

// CellMaintenance holds a cell's maintenance switches. A request leaves absent ones unchanged.
type CellMaintenance struct {
	Push *bool `json:"push,omitzero" doc:"True keeps pushes away from the database."`
	Pop  *bool `json:"pop,omitzero" doc:"True stops deliveries."`

	KV             *bool `json:"kv,omitzero" doc:"True refuses KV operations."`
	TimersSchedule *bool `json:"timers_schedule,omitzero" doc:"True refuses new timers. Timers can still be cancelled."`
	TimersFire     *bool `json:"timers_fire,omitzero" doc:"True holds due timers until it is cleared."`
	Streams        *bool `json:"streams,omitzero" doc:"True pauses stream processing."`
	Ephemeral      *bool `json:"ephemeral,omitzero" doc:"True pauses ephemeral queues."`

	Problem string `json:"problem,omitzero" doc:"Why the cell's database refuses writes, such as a full disk. Ignored in requests."`
}

// GatewayStatus describes the installation as the responding gateway sees it.
type GatewayStatus struct {
	Gateway   string      `json:"gateway" doc:"Host name."`
	Version   string      `json:"version"`
	StartedAt time.Time   `json:"started_at"`
	SyncedAt  time.Time   `json:"synced_at" doc:"When plans and keys were last read from the control database."`
	Redis     RedisStatus `json:"redis"`
	Tenants   int         `json:"tenants"`
	Clusters  int         `json:"clusters"`
	Cells     int         `json:"cells"`

	Running []RunningGateway `json:"running_gateways" doc:"All gateways, including this one, oldest first."`
}

// RunningGateway is a gateway that has used the control database in the last five seconds.
type RunningGateway struct {
	ID        string    `json:"id" doc:"Chosen at its start."`
	Host      string    `json:"host,omitzero"`
	Version   string    `json:"version,omitzero" doc:"Absent for a gateway of 0.11.0 or earlier."`
	StartedAt time.Time `json:"started_at"`
}

// RedisStatus says whether gateways share their limits through Redis.
type RedisStatus struct {
	State    string   `json:"state" enum:"not_configured,connected,degraded"`
	Mode     string   `json:"mode" enum:"local,exact,leased"`
	Problem  string   `json:"problem,omitzero" doc:"Why limits are not shared as they should be."`
	Gateways int      `json:"gateways"`
	Degraded []string `json:"degraded_gateways" doc:"Gateways that cannot reach Redis."`
}
