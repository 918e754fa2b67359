// Package kafkawire is what gateways and brokers share to serve Kafka clients: the routes between them, the bodies of
// those routes, and the form in which a record is stored (docs/design/kafka-producers.md).
package kafkawire

import (
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/wire"
)

// Routes that a gateway admits and then answers itself.
var (
	Login           = route("login")
	FindCoordinator = route("find-coordinator")
	InitProducerID  = route("init-producer-id")
)

// Routes whose body comes from AppendRequest. The response is the Kafka response, without its header.
var (
	Fetch          = route("fetch")
	JoinGroup      = route("join-group")
	SyncGroup      = route("sync-group")
	Heartbeat      = route("heartbeat")
	LeaveGroup     = route("leave-group")
	OffsetCommit   = route("offset-commit")
	ListOffsets    = route("list-offsets")
	EpochEnds      = route("epoch-ends") // OffsetForLeaderEpoch
	OffsetFetch    = route("offset-fetch")
	ListGroups     = route("list-groups")
	DescribeGroups = route("describe-groups")
)

// Routes with bodies of their own. All but Produce use JSON, which the audit log can show.
var (
	Produce         = route("produce")           // see Batch; responds with []Produced
	CheckSequences  = route("check-sequences")   // []BatchStart; responds with a bool for each: it is known to leave no gap
	Topics          = route("topics")            // names, or null for all; responds with []Topic
	AutoCreateTopic = route("auto-create-topic") // TopicChange; responds with Topic
	CreateTopic     = route("create-topic")      // TopicChange; responds with Topic
	AlterTopic      = route("alter-topic")       // TopicChange
	DeleteGroup     = route("delete-group")      // Deletion
	DeleteOffsets   = route("delete-offsets")    // Deletion
	DeleteRecords   = route("delete-records")    // RecordDeletion; responds with []LogStart
	GroupTopics     = route("group-topics")      // a group's name; responds with the topics in which it has offsets
)

// The values of cleanup.policy as they are stored. The default, delete, is stored as "".
const (
	Compact       = "compact"
	CompactDelete = "compact,delete"
)

func route(name string) *wire.Route { return wire.KafkaRoute("/kafka/v1/" + name) }

const (
	// MaxPartitions is the largest partition count of a topic.
	MaxPartitions = 1024
	// GroupWait is how long a broker holds a JoinGroup or SyncGroup before it responds with StillWaiting.
	GroupWait = 20 * time.Second
)

// StillWaiting is the error code with which a broker asks the gateway to repeat a JoinGroup or SyncGroup.
var StillWaiting = kerr.RequestTimedOut.Code

// Topic is a queue as Kafka clients see it.
type Topic struct {
	ID               uuid.UUID `json:"id"` // of the queue
	Name             string    `json:"name"`
	Partitions       int32     `json:"partitions"`
	RetentionSeconds int       `json:"retentionSeconds"` // 0: unlimited
	CleanupPolicy    string    `json:"cleanupPolicy,omitempty"`
	Epoch            int32     `json:"epoch"` // of its cluster; 0: unknown
	Used             bool      `json:"-"`     // a Kafka client has created it, written to it or committed on it
}

// TopicChange creates or alters a topic.
type TopicChange struct {
	Queue            string  `json:"queue"`
	Partitions       int32   `json:"partitions,omitempty"`       // 0: unchanged
	RetentionSeconds *int    `json:"retentionSeconds,omitempty"` // nil: unchanged; 0: unlimited
	CleanupPolicy    *string `json:"cleanupPolicy,omitempty"`    // nil: unchanged
	ValidateOnly     bool    `json:"validateOnly,omitempty"`
}

// Deletion names a group, or its offsets in some partitions of a topic.
type Deletion struct {
	Group      string  `json:"group"`
	Queue      string  `json:"queue,omitempty"`
	Partitions []int32 `json:"partitions,omitempty"`
}

// RecordDeletion deletes the records before an offset in some partitions of a topic.
type RecordDeletion struct {
	Queue      string  `json:"queue"`
	Partitions []int32 `json:"partitions"`
	Offsets    []int64 `json:"offsets"` // -1: the end
}

// LogStart is the result of a RecordDeletion in one partition.
type LogStart struct {
	Offset int64 `json:"offset"` // of the first record that is left; -1 after an error
	Code   int16 `json:"code,omitempty"`
}

// Client identifies the sender of a request, for DescribeGroups.
type Client struct{ ID, Host string }

// AppendRequest appends a request and its sender.
func AppendRequest(dst []byte, from Client, req kmsg.Request) []byte {
	storeTopicNames(req)
	dst = kbin.AppendInt16(dst, req.GetVersion())
	return req.AppendTo(kbin.AppendString(kbin.AppendString(dst, from.ID), from.Host))
}

// ReadRequest is the inverse of AppendRequest. req aliases body.
func ReadRequest(body []byte, req kmsg.Request) (Client, error) {
	r := kbin.Reader{Src: body}
	req.SetVersion(r.Int16())
	from := Client{ID: r.String(), Host: r.String()}
	if !r.Ok() || req.ReadFrom(r.Src) != nil {
		return from, wire.Errorf(wire.InvalidRequest, "malformed Kafka request")
	}
	loadTopicNames(req)
	return from, nil
}

// PartitionName returns the name of the queue's partition that is Kafka partition n.
func PartitionName(n int32) string {
	if n == 0 {
		return wire.DefaultPartition
	}
	return strconv.Itoa(int(n))
}

// ValidName reports whether name can be that of a queue.
func ValidName(name string) bool {
	return name != "" && name != "." && name != ".." && len(name) <= wire.MaxNameBytes && utf8.ValidString(name) &&
		!strings.ContainsFunc(name, func(r rune) bool { return r < 0x20 || r == 0x7f })
}

// ValidGroup reports whether a Kafka group may have this name.
func ValidGroup(name string) bool {
	return ValidName(name) && name != wire.QueueModeGroup && name != wire.TimerGroup
}
