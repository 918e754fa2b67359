// Package kafka speaks the Kafka protocol to clients (docs/design/kafka-producers.md). It needs no state beyond a connection:
// each request becomes calls that pass the gateway's authentication, admission and metering as HTTP requests do.
//
// Metadata names a single node, the address that the client dialled, so any gateway can serve any connection.
package kafka

import (
	"net"
	"time"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/proxy/internal/capacity"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/proxy/internal/restrict"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// Session is the gateway's side of one client connection. Only the connection's goroutine uses it, except for Close and
// SetReadDeadline.
type Session interface {
	net.Conn
	Peer() edge.Client
	LingerOnClose()
	Unread() int

	// Login authenticates later calls with a secret; cluster may be empty. It returns when the credential expires, or the zero
	// time.
	Login(host, secret, cluster string) (expires time.Time, _ *fasthttp.Response)
	// BeginRequest starts a request. If its handler checks topics and the credential is restricted, it returns where to record
	// the checks. Restricted rights count only in the calls of such a request.
	BeginRequest(checksTopics bool) *Checks
	// Do runs a call. The response is valid until the next call or Finish. debt is how long the rate that the call has
	// overdrawn will refuse others.
	Do(*Call) (_ *fasthttp.Response, debt time.Duration)
	// DropRefusal says that the client will not get the last call's refusal, because the call is repeated or the client has gone.
	// Otherwise the refusal is counted with the next call or write.
	DropRefusal()
	// Finish releases the last response.
	Finish()

	// The rest is for use after Login.

	// EndRequest follows the response to a request of size bytes. If none of its calls has succeeded, it charges a refusal. It
	// returns how long to wait before reading the next request, as Kafka does for a throttled client. The wait ends by retryAt,
	// unless that is zero. closes says that the connection ends.
	EndRequest(start time.Time, size int, closes bool, retryAt time.Time) time.Duration
	// ClusterID returns the cluster of the last call, or uuid.Nil if the call was refused before that was known.
	ClusterID() uuid.UUID
	// Allows reports whether the credential of the last call may use the routes of a class.
	Allows(wire.Class) bool
	// AllowsNeed is Allows for a restricted credential and one name.
	AllowsNeed(restrict.Need) bool
	// PayloadLimit returns the largest record that the cluster of the last call may store, in bytes.
	PayloadLimit() int64
	// NewBuffer returns memory from the cluster's share of the body budget, or nil if that is used up.
	NewBuffer(size int) *capacity.Buffer
	// MayKeepBody reports whether that budget has room for a body to stay in memory while its request waits.
	MayKeepBody() bool
	// BodyDeadline returns when the next bytes of a request must arrive.
	BodyDeadline(start time.Time, size, read int64) time.Time
	// InTurn runs work when it is the cluster's turn to use the processor, and reports whether it did.
	InTurn(work func()) bool
}

// Call is one request to the gateway.
type Call struct {
	Route  *wire.Route
	Target string // the queue or group, for the choice of a broker and for the audit log
	Body   []byte // nil: the gateway only admits the call, unless the route's method is DELETE
	DryRun bool   // it changes nothing, and is not audited
	// Unacked marks records sent with acks=0, whose producer may hang up without waiting for a response.
	Unacked bool
	// Unbilled keeps an admitted call out of the usage, because it only prepares another call.
	Unbilled bool

	Cost     quota.Request // beyond one request
	MaxDelay time.Duration // how long it may wait for a rate
	Hold     time.Duration // how long a broker may hold it

	// Prepare, if set, runs once the call is authorized, and sets Body and Cost. It returns ErrTooLarge rather than exceed limit.
	Prepare func(limit int) *wire.Error
	// WithoutHold returns the body for a fetch that gets no slot to wait in.
	WithoutHold func(body []byte) []byte
}

// ErrTooLarge reports that a body exceeds the cluster's limit.
var ErrTooLarge = &wire.Error{Code: wire.PayloadTooLarge}

var errNoMemory = &wire.Error{Code: wire.GatewayOverloaded, Detail: "the gateway's memory for request bodies is used up", RetryAfter: time.Second}
