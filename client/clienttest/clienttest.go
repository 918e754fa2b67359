// Package clienttest provides a message for the unit test of a handler, which then needs no server. For a test with
// real queues, use package enginetest.
package clienttest

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

// Recorder notes what a handler's transactions would write. Conditions such as Once and Expect are not evaluated.
// It is safe for concurrent use.
type Recorder struct {
	// Client is for the handler. It records transactions, and every other call fails.
	Client *client.Client

	message   *client.Message
	mu        sync.Mutex
	writes    []Write
	committed bool
}

// NewMessage returns the first delivery of a message with data as its JSON payload. The test may change its fields.
func NewMessage(t testing.TB, data any) (*client.Message, *Recorder) {
	t.Helper()
	payload, err := json.Marshal(data)
	if err != nil {
		t.Fatalf("clienttest: encode the payload: %v", err)
	}
	r := &Recorder{message: &client.Message{
		ID: uuid.NewString(), TransactionID: uuid.NewString(), Data: payload, CreatedAt: time.Now(), DeliveryAttempt: 1,
		Queue: "test", Partition: wire.DefaultPartition, PartitionID: uuid.NewString(), LeaseID: uuid.NewString(),
	}}
	r.Client, err = client.New(client.Options{URLs: []string{"http://test.invalid"}, HTTPClient: &http.Client{Transport: transport{r}}})
	if err != nil {
		t.Fatalf("clienttest: %v", err)
	}
	return r.message, r
}

// Committed reports whether a transaction has completed the message.
func (r *Recorder) Committed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.committed
}

// Writes returns the writes so far. Of each transaction, it has the pushes, then the KV operations, then timers and delayed pushes.
func (r *Recorder) Writes() []Write {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.writes)
}

// record returns the number of operations in a request.
func (r *Recorder) record(request *http.Request) (int, error) {
	if request.URL.Path != "/api/v1/transaction" {
		return 0, errors.New("clienttest records only transactions; test other calls with package enginetest")
	}
	writes, acks, err := decodeTransaction(request.Body)
	if err != nil {
		return 0, err
	}
	completes := slices.Contains(acks, ack{r.message.TransactionID, client.Completed})

	r.mu.Lock()
	defer r.mu.Unlock()
	if completes && r.committed {
		return 0, errors.New("the message is already acknowledged")
	}
	r.committed = r.committed || completes
	r.writes = append(r.writes, writes...)
	return len(writes) + len(acks), nil
}

type transport struct{ recorder *Recorder }

func (t transport) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.Body != nil {
		defer request.Body.Close()
	}
	response := httptest.NewRecorder()
	operations, err := t.recorder.record(request)
	body := map[string]any{"success": true, "results": make([]struct{}, operations)}
	if err != nil { // as a refusal, because the client would retry a failed connection
		response.WriteHeader(http.StatusBadRequest)
		body = map[string]any{"error": err.Error(), "code": wire.InvalidRequest}
	}
	err = json.NewEncoder(response).Encode(body)
	return response.Result(), err
}
