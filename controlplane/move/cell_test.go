package move

import (
	"crypto/ed25519"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/controlplane/cellclient"
	"github.com/queengate/queengate/internal/protocol/movewire"
)

func TestEveryBrokerOfATargetLearnsOfItsFence(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var steps [3][]movewire.Step
	var addresses []string
	for i := range steps {
		broker := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			in, err := movewire.Decode(body)
			if err != nil {
				t.Error(err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			if steps[i] = append(steps[i], in.Step); i == 2 { // its failure does not stop the move
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			}
			line, _, _ := (&movewire.Message{Done: true}).Encode()
			_, _ = w.Write(line)
		}))
		defer broker.Close()
		addresses = append(addresses, broker.URL)
	}
	brokers, err := cellclient.Open(t.Context(), "b", ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), addresses)
	if err != nil {
		t.Fatal(err)
	}
	defer brokers.Close()
	if err := (&cell{Cell: brokers, tenant: uuid.New()}).receive(t.Context()); err != nil {
		t.Fatal(err)
	}
	mu.Lock()
	defer mu.Unlock()
	for i, got := range steps {
		if len(got) == 0 || got[len(got)-1] != movewire.Quiesce || i == 0 && !slices.Contains(got, movewire.Receive) {
			t.Errorf("broker %d took the steps %v, want %s last", i, got, movewire.Quiesce)
		}
	}
}

// A proxy in front of a broker may respond with 404. That says nothing about the tenant's data.
func TestAStepThatIsNotFoundFailsWithoutRetries(t *testing.T) {
	t.Parallel()
	proxy := httptest.NewServer(http.NotFoundHandler())
	defer proxy.Close()
	brokers, err := cellclient.Open(t.Context(), "b", ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), []string{proxy.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer brokers.Close()
	tries := 0
	c := &cell{Cell: brokers, tenant: uuid.New(), onRetry: func(error) { tries++ }}
	if held, err := c.record(t.Context()); !hasStatus(err, http.StatusNotFound) || tries != 1 {
		t.Errorf("got %+v and %v after %d tries, want status 404 after one", held, err, tries)
	}
}
