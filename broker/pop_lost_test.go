package broker

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/lease"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// The leases of these tests last an hour, so only a release can deliver a message again.

// wantReleased releases one pop. source has the other members of the body.
func (w *world) wantReleased(want int, source, popID string, headers ...string) {
	w.t.Helper()
	body := fmt.Sprintf(`{%s,"popIds":[%q]}`, source, popID)
	got := decode[wire.LostPopsReleased](w.t, w.do("POST", "/api/v1/lost-pops/release", body, headers...).want(w.t, 200))
	if got.Released != want {
		w.t.Fatalf("released %d leases with %s, want %d", got.Released, source, want)
	}
}

// withHourLeases runs a test on an ordered and on an unordered queue q.
func withHourLeases(t *testing.T, test func(t *testing.T, w *world)) {
	t.Parallel()
	for kind, option := range map[string]string{"ordered": "false", "unordered": "true"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			w := setup(t, nil)
			w.configure(`{"queue":"q","namespace":"n","options":{"leaseTime":3600,"maxDeliveries":1,"unordered":` + option + `}}`)
			test(t, w)
		})
	}
}

func TestTheLeasesOfALostPopAreReleased(t *testing.T) {
	const ofQueue = `"queue":"q"`
	ways := map[string]func(w *world, id string) (source string){
		"pop": func(w *world, id string) string {
			w.one("q", "a")
			w.pop("q?namespace=ignored", wire.HeaderPopID, id)
			return ofQueue
		},
		"partition": func(w *world, id string) string {
			w.one("q", "a")
			w.pop("q/partition/Default", wire.HeaderPopID, id)
			return ofQueue
		},
		"namespace": func(w *world, id string) string {
			w.one("q", "a")
			w.do("GET", "/api/v1/pop?namespace=n&wait=true", "", wire.HeaderPopID, id).want(w.t, 200)
			return `"namespace":"n"`
		},
		"claim in a push": func(w *world, id string) string {
			poll := w.parksWithID(id)
			w.one("q", "a")
			(<-poll).want(w.t, 200)
			return ofQueue
		},
		"claim in an ack": func(w *world, id string) string {
			w.one("q", "before")
			m := w.job("")
			w.one("q", "a")
			ack := fmt.Sprintf(`{"transactionId":"before","partitionId":%q,"leaseId":%q}`, m.PartitionID, m.LeaseID)
			w.do("POST", "/api/v1/ack?next=true&queue=q&wait=true", ack, wire.HeaderPopID, id).want(w.t, 200)
			return ofQueue
		},
	}
	t.Parallel()
	for name, lose := range ways {
		t.Run(name, func(t *testing.T) {
			withHourLeases(t, func(t *testing.T, w *world) {
				w.consumeFirst()
				w.push(items(item("q", "other", "running")))
				running := w.pop("q?wait=true", wire.HeaderPopID, uuid.NewString()).Messages[0]

				id := uuid.NewString()
				source := lose(w, id)
				w.wantReleased(1, source, id)
				m := w.job("")
				if m.TransactionID != "a" || m.DeliveryAttempt != 1 {
					t.Errorf("got %+v, want the first attempt of a", m)
				}
				w.wantReleased(0, source, id)
				for _, r := range w.ack("completed", wire.QueueModeGroup, running, m) {
					if !r.Success || !r.LeaseReleased {
						t.Errorf("ack: %+v", r)
					}
				}
			})
		})
	}
}

func TestAMessageWhoseResponseIsAlwaysLostKeepsItsFourthLease(t *testing.T) {
	withHourLeases(t, func(t *testing.T, w *world) {
		w.consumeFirst()
		lose := func(path string, released int) {
			t.Helper()
			id := uuid.NewString()
			w.pop(path+"?wait=true", wire.HeaderPopID, id)
			w.wantReleased(released, `"queue":"q"`, id)
			w.wantReleased(0, `"queue":"q"`, id)
		}
		w.one("q", "too large")
		for _, released := range []int{1, 1, 1, 0} {
			lose("q", released)
		}
		w.push(items(item("q", "other", "small")))
		lose("q/partition/other", 1)
	})
}

// parksWithID starts a poll of q, and returns when it waits.
func (w *world) parksWithID(id string) <-chan answer {
	w.t.Helper()
	got := make(chan answer, 1)
	go func() {
		a, err := w.try("GET", "/api/v1/pop/queue/q?batch=1&wait=true&timeout=90000", "", wire.HeaderPopID, id)
		if err != nil {
			w.t.Error(err)
		}
		got <- a
	}()
	testkit.Eventually(w.t, testkit.Patience, "the poll parks", func() bool { return w.b.park.Waiting() > 0 })
	return got
}

func TestAPopThatOutlivesItsReleaseKeepsNoMessage(t *testing.T) {
	withHourLeases(t, func(t *testing.T, w *world) {
		w.consumeFirst()
		id := uuid.NewString()
		poll := w.parksWithID(id)
		w.wantReleased(0, `"queue":"q"`, id)
		w.one("q", "a")
		(<-poll).want(t, 400)
		if m := w.job(""); m.DeliveryAttempt != 1 {
			t.Errorf("got %+v, want the first attempt", m)
		}
	})
}

// A proxy may repeat a pop with its id. The release goes to a broker that has served neither copy.
func TestEveryLeaseOfARepeatedPopHasItsOwnIDAndIsReleased(t *testing.T) {
	withHourLeases(t, func(t *testing.T, w *world) {
		const count = 6
		for i := range count {
			w.push(items(item("q", fmt.Sprint("p", i), fmt.Sprint("m", i))))
		}
		id := uuid.NewString()
		var leases []string
		for len(leases) < count {
			for _, m := range w.pop("q?leases=3&batch=1&wait=true", wire.HeaderPopID, id).Messages {
				if share, ok := wire.ShareOfID(m.LeaseID); slices.Contains(leases, m.LeaseID) || !ok || share != wire.QueueShare("q") {
					t.Fatalf("got the lease %s after %q", m.LeaseID, leases)
				}
				leases = append(leases, m.LeaseID)
			}
		}
		serveWith(t, w.pool, Deps{Store: w.b.db, Mesh: noPeers{}}, nil).wantReleased(count, `"queue":"q"`, id)
	})
}

// leaseSearches records how many partitions each search for lost pops names. -1 stands for the whole queue.
type leaseSearches struct {
	Store
	sizes chan int
}

func (s leaseSearches) TaggedLeases(ctx context.Context, from lease.Source, tags []lease.Tag, partitions []int64) ([]lease.Tagged, error) {
	if partitions == nil {
		s.sizes <- -1
	} else {
		s.sizes <- len(partitions)
	}
	return s.Store.TaggedLeases(ctx, from, tags, partitions)
}

func TestAReleaseReadsTheWholeQueueOnlyIfThePopMayHaveRunElsewhere(t *testing.T) {
	withHourLeases(t, func(t *testing.T, other *world) {
		other.consumeFirst()
		searches := leaseSearches{other.b.db, make(chan int, 8)}
		w := serveWith(t, other.pool, Deps{Store: searches, Mesh: noPeers{}}, nil)
		want := func(released int, ids string, sizes ...int) {
			t.Helper()
			body := `{"queue":"q","popIds":["` + ids + `"]}`
			result := decode[wire.LostPopsReleased](t, w.do("POST", "/api/v1/lost-pops/release", body).want(t, 200))
			var got []int
			for len(searches.sizes) > 0 {
				got = append(got, <-searches.sizes)
			}
			if result.Released != released || !slices.Equal(got, sizes) {
				t.Fatalf("released %d with the searches %v, want %d with %v", result.Released, got, released, sizes)
			}
		}
		waiting, delivered, repeated, foreign := uuid.NewString(), uuid.NewString(), uuid.NewString(), uuid.NewString()

		w.do("GET", "/api/v1/pop/queue/q", "", wire.HeaderPopID, repeated).want(t, 204)
		poll := w.parksWithID(waiting)
		want(0, waiting)
		w.one("q", "a")
		(<-poll).want(t, 400)

		w.pop("q?wait=true", wire.HeaderPopID, delivered)
		want(1, delivered, 1)
		other.pop("q/partition/Default?wait=true", wire.HeaderPopID, repeated)
		want(1, repeated, -1)
		other.pop("q/partition/Default?wait=true", wire.HeaderPopID, foreign)
		want(1, delivered+`","`+foreign, -1)
	})
}

func TestALostLeaseOfSeveralPartitionsIsReleased(t *testing.T) {
	t.Parallel()
	for _, query := range []string{"partitions=2", "conflation=true"} {
		w := setup(t, nil)
		w.many("q", "a", 3)
		w.many("q", "b", 3)
		id, pop := uuid.NewString(), "q?consumerGroup=g&subscriptionMode=all&leaseSeconds=3600&wait=true&"+query
		lost := w.pop(pop, wire.HeaderPopID, id).Messages
		w.wantReleased(2, `"queue":"q","consumerGroup":"g"`, id)
		if got := w.pop(pop).Messages; len(got) != len(lost) || got[0].DeliveryAttempt != 1 {
			t.Errorf("%s: got %+v, want the first attempts of %+v", query, got, lost)
		}
	}
}

func TestAPopIDReleasesNothingOfAnotherTenantQueueOrGroup(t *testing.T) {
	t.Parallel()
	m := newMint(t)
	w := setup(t, m.tenancy)
	owner, other := m.headers(uuid.New(), wire.AccessAdmin), m.headers(uuid.New(), wire.AccessAdmin)
	id := uuid.NewString()
	for _, tenant := range [][]string{owner, other} {
		w.do("POST", "/api/v1/configure", `{"queue":"q","namespace":"n","options":{"leaseTime":3600}}`, tenant...).want(t, 200)
		w.push(items(item("q", "p", "a"), item("r", "p", "b")), tenant...)
	}
	w.wantReleased(0, `"queue":"q"`, id, other...)
	for _, source := range []string{`"queue":"r"`, `"queue":"q","consumerGroup":"g"`, `"namespace":"n"`} {
		w.wantReleased(0, source, id, owner...)
	}
	if got := w.pop("q?wait=true", append(slices.Clone(owner), wire.HeaderPopID, id)...).Messages; len(got) != 1 {
		t.Fatalf("got %+v", got)
	}

	w.wantReleased(0, `"queue":"q"`, id, other...)
	for _, source := range []string{`"queue":"r"`, `"queue":"q","consumerGroup":"g"`, `"namespace":"n"`} {
		w.wantReleased(0, source, id, owner...)
	}
	w.wantReleased(1, `"queue":"q"`, id, owner...)
}

func TestInvalidPopIDsAreRefused(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	for _, id := range []string{"1", uuid.Nil.String(), "zzzzzzzz-7b0e-4d68-9c41-e25a80d7b6f3"} {
		w.do("GET", "/api/v1/pop/queue/q", "", wire.HeaderPopID, id).want(t, 400)
		w.do("POST", "/api/v1/lost-pops/release", fmt.Sprintf(`{"queue":"q","popIds":[%q]}`, id)).want(t, 400)
	}
	id := fmt.Sprintf("%q", uuid.NewString())
	tooMany := strings.Repeat(id+",", wire.MaxLostPops) + id
	for _, body := range []string{
		`{"queue":"q"}`, `{"popIds":[` + id + `]}`, `{"queue":"q","task":"t","popIds":[` + id + `]}`,
		`{"queue":"q","group":"g","popIds":[` + id + `]}`, `{"queue":"q","popIds":[` + tooMany + `]}`,
	} {
		w.do("POST", "/api/v1/lost-pops/release", body).want(t, 400)
	}
}
