package apitest

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
)

// Pushed is the result of one item of a push.
type Pushed struct {
	Index         int    `json:"index"`
	MessageID     string `json:"message_id"`
	TransactionID string `json:"transaction_id"`
	QueueName     string `json:"queueName"`
	Status        string `json:"status"`
	Offset        *int64 `json:"offset"`
	Error         string `json:"error"`
}

// Push sends a push, which must get 201.
func (c Client) Push(t testing.TB, body any) []Pushed {
	t.Helper()
	return result[[]Pushed](t, c.Do(t, "POST", "/api/v1/push", body), http.StatusCreated)
}

// Message is a delivered message.
type Message struct {
	ID              string          `json:"id"`
	TransactionID   string          `json:"transactionId"`
	Queue           string          `json:"queue"`
	Partition       string          `json:"partition"`
	PartitionID     string          `json:"partitionId"`
	Offset          int64           `json:"offset"`
	Group           string          `json:"consumerGroup"`
	LeaseID         string          `json:"leaseId"`
	Data            json.RawMessage `json:"data"`
	CreatedAt       string          `json:"createdAt"`
	DeliveryAttempt int             `json:"deliveryAttempt"`
	Failures        int             `json:"failures"`
	LastAttempt     bool            `json:"lastAttempt"`
	ProducerSub     *string         `json:"producerSub"`
	TraceID         *string         `json:"traceId"`
}

// Popped is the response to a pop.
type Popped struct {
	Success           bool      `json:"success"`
	Queue             string    `json:"queue"`
	PartitionID       string    `json:"partitionId"`
	LeaseID           string    `json:"leaseId"`
	PartitionsClaimed int       `json:"partitionsClaimed"`
	Conflation        bool      `json:"conflation"`
	Leases            bool      `json:"leases"`
	Prefetch          bool      `json:"prefetch"`
	Messages          []Message `json:"messages"`
}

// IDs returns the messages' transaction ids, separated by spaces.
func (p Popped) IDs() string {
	var ids []string
	for _, m := range p.Messages {
		ids = append(ids, m.TransactionID)
	}
	return strings.Join(ids, " ")
}

// Pop sends a pop to a path such as "orders?batch=10". It returns the zero value for a 204.
func (c Client) Pop(t testing.TB, path string) Popped {
	t.Helper()
	r := c.Do(t, "GET", "/api/v1/pop/queue/"+path, nil)
	if r.Status != http.StatusNoContent {
		return result[Popped](t, r, http.StatusOK)
	}
	if len(r.Body) > 0 || r.Header.Get("Content-Length") != "" || r.Header.Get("Content-Type") != "" {
		t.Errorf("a 204 with a body or its headers: %v %q", r.Header, r.Body)
	}
	return Popped{}
}

// Acked is the result of one item of an ack.
type Acked struct {
	Index         int     `json:"index"`
	TransactionID string  `json:"transactionId"`
	Success       bool    `json:"success"`
	Error         *string `json:"error"`
	LeaseReleased bool    `json:"leaseReleased"`
	DLQ           bool    `json:"dlq"`
	Noop          bool    `json:"noop"`
	Outcome       string  `json:"outcome"`
}

// Reason returns the error, or "" if there is none.
func (a Acked) Reason() string {
	if a.Error == nil {
		return ""
	}
	return *a.Error
}

// AckItem returns the item of an ack that gives a message a status.
func AckItem(m Message, status string) map[string]any {
	return map[string]any{"transactionId": m.TransactionID, "partitionId": m.PartitionID, "leaseId": m.LeaseID, "status": status}
}

// AckItems sends a batch ack, which must get 200. group is a name or nil.
func (c Client) AckItems(t testing.TB, group any, items ...map[string]any) []Acked {
	t.Helper()
	return result[[]Acked](t, c.Do(t, "POST", "/api/v1/ack/batch", map[string]any{"acknowledgments": items, "consumerGroup": group}), http.StatusOK)
}

// Ack is AckItems with one status for all messages.
func (c Client) Ack(t testing.TB, status, group string, messages ...Message) []Acked {
	t.Helper()
	var items []map[string]any
	for _, m := range messages {
		items = append(items, AckItem(m, status))
	}
	return c.AckItems(t, group, items...)
}

func result[T any](t testing.TB, r Response, status int) T {
	t.Helper()
	if kind := r.Header.Get("Content-Type"); r.Status != status || kind != "application/json" {
		t.Fatalf("status %d with %q, want %d with JSON: %s", r.Status, kind, status, r.Body)
	}
	return Decode[T](t, r.Body)
}
