// Package movewire is the protocol between the mover and the brokers' transfer route (docs/design/moves.md).
//
// A request or response is one line of JSON. If it has a chunk, the chunk's data follows the line.
package movewire

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/google/uuid"
)

// Path is the brokers' route. The tenant is that of the token.
const Path = "/internal/v1/transfer"

// Step names a request. Each can be repeated.
type Step string

// Steps at either cell.
const (
	Describe Step = "describe" // returns Broker and Copy, and Size if Number is 1
	Clear    Step = "clear"    // deletes some rows that the cell has given up, or marks of Track; returns Done
)

// Steps at the source.
const (
	Begin   Step = "begin"   // starts the attempt and ends earlier ones
	Round   Step = "round"   // opens round Number
	Read    Step = "read"    // returns the Chunk after Cursor and the next Cursor, or no chunk at the end
	Pause   Step = "pause"   // makes brokers refuse the tenant's requests
	Quiesce Step = "quiesce" // returns when this broker has no request or spooled message of the tenant
	Resume  Step = "resume"  // undoes Pause
	Freeze  Step = "freeze"  // opens the last round, Number, and stops all writes; returns Manifest
	Release Step = "release" // ends the attempt; the source serves the tenant again; returns the pause as Activate does
	Leave   Step = "leave"   // gives up the source's copy

	FindKeys Step = "find_keys" // returns those of Keys with which the tenant's data may be encrypted
)

// Steps at the target.
const (
	Discard  Step = "discard"  // gives up what earlier attempts copied; not Done if the cell has other data of the tenant
	Receive  Step = "receive"  // starts the attempt
	Write    Step = "write"    // stores Chunk as the attempt's chunk Number, counted from 1
	Finish   Step = "finish"   // verifies that Number chunks have arrived and agree with Manifest
	Activate Step = "activate" // serves the tenant; returns the pause in milliseconds as Number

	// Reencrypt returns the Envelopes of the tenant Original as Records of this tenant, and the Number that it could not decrypt.
	Reencrypt Step = "reencrypt"
)

// Steps that copy partitions and cursors before the pause. An attempt takes them in every round or in none.
const (
	Track           Step = "track"            // after Round: prepares the partitions after Number; returns the next Number, or 0 at the end
	ReadPartitions  Step = "read_partitions"  // as Read, and after it: the round's partitions and their cursors
	WritePartitions Step = "write_partitions" // as Write, for those chunks; an import never takes it
)

// Steps that repair a cell after a restore.
const (
	ListCopies Step = "list_copies" // returns the next Copies after the tenant After, by tenant; none at the end
	Reopen     Step = "reopen"      // see queen.reopen_tenant; Number is the new arrival, or 0; returns Done
)

// Steps that forward spooled messages of a tenant that has left a cell.
const (
	ListStranded   Step = "list_stranded"   // returns Tenants, and the Number of their messages
	ReadStranded   Step = "read_stranded"   // returns the tenant's oldest Records and their IDs
	StoreStranded  Step = "store_stranded"  // pushes Records
	DeleteStranded Step = "delete_stranded" // deletes IDs
)

// Message is a request or a response. The steps say which fields they use.
type Message struct {
	Step     Step        `json:"step,omitzero"`
	Attempt  int64       `json:"attempt,omitzero"`
	Number   int64       `json:"number,omitzero"`
	Done     bool        `json:"done,omitzero"`
	Cursor   *Cursor     `json:"cursor,omitzero"`
	Chunk    *Chunk      `json:"chunk,omitzero"`
	Manifest *Manifest   `json:"manifest,omitzero"`
	Broker   *Broker     `json:"broker,omitzero"`
	Size     *Size       `json:"size,omitzero"`
	Tenants  []uuid.UUID `json:"tenants,omitzero"`
	Records  [][]byte    `json:"records,omitzero"`
	IDs      []int64     `json:"ids,omitzero"`
	Keys     []string    `json:"keys,omitzero"`
	After    uuid.UUID   `json:"after,omitzero"`
	Copy     *Copy       `json:"copy,omitzero"`
	Copies   []Copy      `json:"copies,omitzero"`
	// TimeoutMS makes the database cancel the step, which would otherwise run on and keep its locks after the caller has left.
	TimeoutMS int64 `json:"timeout_ms,omitzero"`

	Original  uuid.UUID  `json:"original,omitzero"`
	Envelopes []Envelope `json:"envelopes,omitzero"`
}

// Envelope is an encrypted payload with the values that it is bound to, besides its tenant.
type Envelope struct {
	Queue     string `json:"queue"`
	Partition int64  `json:"partition"`
	ID        []byte `json:"id"`              // usually a transaction id
	NewID     []byte `json:"new_id,omitzero"` // if it differs in the copy
	Data      []byte `json:"data"`
}

// Copy is what a cell records of a tenant's transfers. It is zero for a tenant that has taken part in none.
type Copy struct {
	Tenant  uuid.UUID `json:"tenant"`
	Attempt int64     `json:"attempt"`
	State   string    `json:"state"`
	Arrived int64     `json:"arrived"` // the attempt that brought the data; 0 if the tenant was created in the cell
	Parked  bool      `json:"parked"`  // the tenant has rows in queen.parked_rows
}

// Version orders a tenant's complete copies: the one that arrived last is the newest.
func (c Copy) Version() int64 {
	if c.State == "ready" {
		return c.Attempt
	}
	return c.Arrived
}

// Incomplete reports that the cell has nothing of the tenant that it could serve: the data has left or has not all arrived.
func (c Copy) Incomplete() bool {
	return c.State == "incoming" || c.State == "clearing" || c.State == "gone"
}

// Settled reports that the cell serves the tenant and that no attempt is open.
func (c Copy) Settled() bool { return c.State == "" || c.State == "active" }

// Broker describes a broker and its database.
type Broker struct {
	Schema       string    `json:"schema"` // a digest of the tables and columns that move
	Clock        time.Time `json:"clock"`  // of the database
	Keys         []string  `json:"keys"`   // ids of its encryption keys
	Encrypts     bool      `json:"encrypts"`
	ActiveKey    string    `json:"active_key"` // id of the key that it encrypts with
	Database     string    `json:"database"`   // equal for two brokers only if they use one database; a restart changes it
	MaxBodyBytes int       `json:"max_body_bytes"`
	Spooled      int       `json:"spooled"` // messages of the tenant
	Precopy      bool      `json:"precopy"` // it can copy partitions and cursors before the pause
	Rescue       bool      `json:"rescue"`  // its database is a restored backup: the setting broker.rescue
}

// Size is how much a tenant has in a cell.
type Size struct {
	Bytes    int64 `json:"bytes"`     // as the storage and KV limits count them
	LiveRows int64 `json:"live_rows"` // the rows that are copied during the pause
	IdleRows int64 `json:"idle_rows"` // those of them that can probably be copied before it
	Served   bool  `json:"served"`    // the cell has data of the tenant that no transfer is bringing or deleting
	Plain    bool  `json:"plain"`     // no queue is encrypted or has encrypted data
}

// Cursor is a position in the current round.
type Cursor struct {
	History  bool     `json:"history,omitzero"` // read the statistics instead of the round
	MaxBytes int      `json:"max_bytes"`        // of a chunk, unless its only row is larger
	Table    string   `json:"table,omitzero"`   // "": the first one
	After    [][]byte `json:"after,omitzero"`
}

// Encodings of a chunk's data. Export files hold them, so they never change: docs/reference/export-format.md.
const (
	EncodingCopy    = "copy"    // rows in PostgreSQL's binary COPY format
	EncodingColumns = "columns" // a JSON array with a PostgreSQL array literal for each column
)

// Chunk is some rows of a table.
type Chunk struct {
	Table    string            `json:"table"`
	Encoding string            `json:"encoding"`
	Columns  []Column          `json:"columns"`
	Deletes  []json.RawMessage `json:"deletes,omitzero"` // keys to delete before the rows are inserted
	Bytes    int               `json:"bytes"`            // of Data
	CRC      uint32            `json:"crc32c"`           // of Data
	Data     []byte            `json:"-"`
}

// Column is a column's name and PostgreSQL type.
type Column struct {
	Name string `json:"name"`
	Type string `json:"type"`
}

// Manifest is what a target needs besides the rows.
type Manifest struct {
	LastID        int64      `json:"last_id"`    // the low 34 bits of no queue or partition id are higher
	KVVersion     int64      `json:"kv_version"` // no KV version is higher
	RetainedBytes int64      `json:"retained_bytes"`
	Encrypted     bool       `json:"encrypted"`
	PausedAt      *time.Time `json:"paused_at,omitzero"` // nil in an import, which extends no lease
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// SetData sets Data with its length and checksum.
func (c *Chunk) SetData(data []byte) {
	c.Data, c.Bytes, c.CRC = data, len(data), crc32.Checksum(data, castagnoli)
}

// Attach sets Data, and checks it against the length and checksum.
func (c *Chunk) Attach(data []byte) error {
	if c.Data = data; len(data) != c.Bytes || crc32.Checksum(data, castagnoli) != c.CRC {
		return fmt.Errorf("a chunk of table %q does not match its checksum", c.Table)
	}
	return nil
}

// Encode returns the line of JSON and the data that follows it.
func (m *Message) Encode() (line, data []byte, err error) {
	if m.Chunk != nil {
		data = m.Chunk.Data
	}
	line, err = json.Marshal(m)
	return append(line, '\n'), data, err
}

// Decode reads a message. A chunk's data aliases body.
func Decode(body []byte) (*Message, error) {
	line, data, _ := bytes.Cut(body, []byte{'\n'})
	m := new(Message)
	switch err := json.Unmarshal(line, m); {
	case err != nil:
		return nil, err
	case m.Chunk != nil:
		return m, m.Chunk.Attach(data)
	case len(data) > 0:
		return nil, errors.New("data follows a message without a chunk")
	}
	return m, nil
}

// Fence is the state of a tenant that has taken part in a move, an export or an import.
type Fence struct {
	Attempt int64
	State   string
}

// Closed reports whether brokers must refuse the tenant's requests.
func (f Fence) Closed() bool { return f.State != "" && f.State != "active" && f.State != "copying" }
