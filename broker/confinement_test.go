package broker

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/apitest"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

// confinedWorld has a tenant with the queues q and other. Its users read q and new.* as the group web.
type confinedWorld struct {
	*world
	mint              *mint
	tenant            uuid.UUID
	backend, ann, bob []string // headers
}

func newConfinedWorld(w *world, m *mint, unordered bool) *confinedWorld {
	c := &confinedWorld{world: w, mint: m, tenant: uuid.New()}
	c.backend, c.ann, c.bob = m.headers(c.tenant, wire.AccessAdmin), c.user("ann"), c.user("bob")
	for _, queue := range []string{"q", "other"} {
		body := fmt.Sprintf(`{"queue":%q,"options":{"leaseTime":3600,"unordered":%t}}`, queue, unordered)
		w.do("POST", "/api/v1/configure", body, c.backend...).want(w.t, 200)
	}
	return c
}

func (c *confinedWorld) user(name string, more ...wire.QueueGrant) []string {
	grants := append(more, wire.QueueGrant{Queues: []string{"q", "new.*"}, Partition: name, Group: "web"})
	token := c.mint.token(wire.CellClaims{Tenant: c.tenant, Access: wire.AccessAdmin, Subject: "app:user", Confinement: grants})
	return []string{wire.HeaderTenant, c.tenant.String(), "Authorization", token}
}

// withConfinedUsers runs a test on ordered and on unordered queues.
func withConfinedUsers(t *testing.T, test func(t *testing.T, w *confinedWorld)) {
	t.Parallel()
	for kind, unordered := range map[string]bool{"ordered": false, "unordered": true} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			m := newMint(t)
			test(t, newConfinedWorld(serveTimers(t, pgtest.Reused(t), m.tenancy), m, unordered))
		})
	}
}

const asWeb = "consumerGroup=web&subscriptionMode=all&batch=1"

// lease has the backend push a message, and the caller pop it.
func (c *confinedWorld) lease(queue, partition, query string, caller []string) message {
	c.t.Helper()
	c.push(items(item(queue, partition, uuid.NewString())), c.backend...)
	got := c.pop(queue+"/partition/"+partition+"?wait=true&"+query, caller...).Messages
	if len(got) != 1 {
		c.t.Fatalf("%s/%s delivered %v", queue, partition, got)
	}
	return got[0]
}

// foreignLeases returns live leases that ann must not touch: of another partition, group and queue.
func (c *confinedWorld) foreignLeases() []message {
	return []message{c.lease("q", "bob", asWeb, c.bob), c.lease("q", "ann", "batch=1", c.backend), c.lease("other", "ann", asWeb, c.backend)}
}

func (c *confinedWorld) ackAs(caller []string, query, group, status string, m message) answer {
	c.t.Helper()
	ack := apitest.AckItem(m, status)
	ack["consumerGroup"] = group
	body, err := json.Marshal(ack)
	if err != nil {
		c.t.Fatal(err)
	}
	return c.do("POST", "/api/v1/ack"+query, string(body), caller...)
}

func TestConfinedTokenOnEveryBrokerRoute(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	m := newMint(t)
	w := newConfinedWorld(setup(t, m.tenancy), m, false)
	open := []wire.Op{wire.OpPush, wire.OpPopPartition, wire.OpAck, wire.OpAckBatch, wire.OpExtend, wire.OpReleaseLostPops}
	fill := strings.NewReplacer(":queue", "q", ":partition", "ann", ":lease", uuid.NewString(), ":tenant", w.tenant.String())
	for _, r := range wire.Routes {
		a := w.do(r.Method, fill.Replace(r.Pattern)+"?"+asWeb, "", w.ann...)
		if allowed := r.Access == wire.AccessPublic || slices.Contains(open, r.Op); allowed == (a.status == 403) {
			t.Errorf("%s: %d %s", r.Name(), a.status, a.body)
		}
	}
}

func TestConfinedPushesStayInTheirPartition(t *testing.T) {
	withConfinedUsers(t, func(t *testing.T, w *confinedWorld) {
		for _, foreign := range []string{item("q", "bob", "x"), item("q", "Default", "x"), item("other", "ann", "x")} {
			w.do("POST", "/api/v1/push", items(item("q", "ann", "x"), foreign), w.ann...).refused(t, wire.Forbidden)
		}
		delayed := `{"operations":[{"op":"push","queue":"q","partition":"bob","txn":"delayed","delayMs":3600000,"payload":"MQ=="}]}`
		w.do("POST", "/api/v1/timers", delayed, w.backend...).want(t, 200)
		for _, members := range []string{
			`"transactionId":"x"`, `"transactionId":"y","partition":null`, `"transactionId":"z","partition":"","dedupUntil":"finished"`,
		} {
			body := items(`{"queue":"q","payload":1,` + members + `}`)
			got := []string{w.push(body, w.bob...)[0].Status, w.push(body, w.ann...)[0].Status, w.push(body, w.ann...)[0].Status}
			if !slices.Equal(got, []string{"queued", "queued", "duplicate"}) {
				t.Errorf("%s: bob, ann and ann again got %v", members, got)
			}
		}
		w.push(items(`{"queue":"q","payload":1,"transactionId":"delayed","dedupUntil":"finished"}`), w.ann...)
		var got []string
		for range 5 {
			got = append(got, txns(w.pop("q/partition/ann?autoAck=true&batch=1", w.backend...))...)
		}
		if want := []string{"x", "y", "z", "delayed"}; !slices.Equal(got, want) {
			t.Errorf("the partition ann has %v, want %v", got, want)
		}
		if got := w.pop("q/partition/Default", w.backend...); got.Messages != nil {
			t.Errorf("the default partition has %v", txns(got))
		}
	})
}

func TestConfinedTokenCreatesNoQueue(t *testing.T) {
	t.Parallel()
	m := newMint(t)
	served, cable, _ := setupWithSpool(t, m.tenancy)
	w := newConfinedWorld(served, m, true)
	wantMissing := func(queue string) {
		t.Helper()
		w.do("POST", "/api/v1/push", items(item(queue, "ann", uuid.NewString())), w.ann...).refused(t, wire.Forbidden)
		unique := fmt.Sprintf(`{"queue":%q,"payload":1,"transactionId":"x","dedupUntil":"finished"}`, queue)
		w.do("POST", "/api/v1/push", items(unique), w.ann...).refused(t, wire.Forbidden)
		w.do("GET", "/api/v1/resources/queues/"+queue, "", w.backend...).want(t, 404)
	}
	w.pop("new.a/partition/ann?"+asWeb, w.ann...)
	wantMissing("new.a")
	if n := w.number("SELECT count(*) FROM queen.group_registrations"); n != 0 {
		t.Errorf("a pop of a missing queue has left %d registrations", n)
	}

	mixed := w.user("ann", wire.QueueGrant{Queues: []string{"logs"}})
	w.push(items(item("q", "ann", "x"), item("logs", "any", "x")), mixed...) // another rule lets it create logs
	w.do("POST", "/api/v1/push", items(item("new.a", "ann", "x"), item("logs", "any", "y")), mixed...).refused(t, wire.Forbidden)

	cable.pull()
	w.push(items(item("q", "ann", "by the backend")), w.backend...)
	for _, query := range []string{"", "?" + wire.SpoolUnordered.Query()} {
		for _, queue := range []string{"q", "new.b"} {
			w.do("POST", "/api/v1/push"+query, items(item(queue, "ann", "y")), w.ann...).refused(t, wire.DatabaseUnavailable)
		}
	}
	if got := w.push(items(item("logs", "any", "z")), mixed...)[0]; got.Status != "buffered" {
		t.Errorf("a push under another rule is %s", got.Status)
	}
	cable.plugIn()
	w.drained()
	wantMissing("new.b")

	cached, err := w.b.db.Lookup(t.Context(), w.tenant, []store.Pair{{Queue: "q", Partition: "ann"}})
	if err != nil {
		t.Fatal(err)
	}
	w.do("DELETE", "/api/v1/resources/queues/q", "", w.backend...).want(t, 200)
	w.b.names.Put(w.b.names.Version(), cached) // as if another broker had deleted the queue
	wantMissing("q")
}

func TestConfinedPollWaitsForItsQueue(t *testing.T) {
	t.Parallel()
	m := newMint(t)
	w := newConfinedWorld(setup(t, m.tenancy), m, false)
	got := make(chan popped, 1)
	go func() { got <- w.pop("new.a/partition/ann?wait=true&timeout=25000&"+asWeb, w.ann...) }()
	testkit.Eventually(t, testkit.Patience, "the poll to park", func() bool { return w.b.park.Waiting() == 1 })
	w.push(items(item("new.a", "bob", "for bob"), item("new.a", "ann", "for ann")), w.backend...)
	if ids := txns(w.receive("the first event", got)); !slices.Equal(ids, []string{"for ann"}) {
		t.Errorf("got %v", ids)
	}
}

func TestConfinedAcksTreatOtherLeasesAsUnknown(t *testing.T) {
	withConfinedUsers(t, func(t *testing.T, w *confinedWorld) {
		foreign := w.foreignLeases()
		for i, m := range foreign {
			unknown := m
			if unknown.LeaseID = uuid.NewString(); i != 1 { // that one is in her own partition
				unknown.PartitionID = uuid.NewString()
			}
			for _, status := range []string{"completed", "failed", "retry", "dlq"} {
				for _, group := range []string{"", m.Group} {
					got, want := w.ackAs(w.ann, "", group, status, m), w.ackAs(w.ann, "", group, status, unknown)
					if got.body != want.body || !strings.Contains(got.body, `"success":false`) {
						t.Errorf("%s of %s/%s as %q: got %s, and for unknown ids %s", status, m.Queue, m.Partition, group, got.body, want.body)
					}
				}
			}
		}
		own := w.lease("q", "ann", asWeb, w.ann)
		unleased := own
		unleased.LeaseID = ""
		w.ackAs(w.ann, "", "web", "completed", unleased).shows(t, `"success":false`)
		batch := w.api(w.ann...).Ack(t, "completed", "", foreign[0], own, foreign[2])
		if batch[0].Success || !batch[1].Success || batch[2].Success {
			t.Errorf("a batch with her own ack in the middle: %+v", batch)
		}
		w.ackAs(w.ann, "", "", "completed", own).shows(t, `"code":"invalid_lease"`) // a repeat, as for any caller
		for _, m := range foreign {
			w.ackAs(w.backend, "", m.Group, "completed", m).shows(t, `"success":true`, `"leaseReleased":true`, `"noop":false`)
		}
	})
}

func TestConfinedRenewalsTreatOtherLeasesAsUnknown(t *testing.T) {
	withConfinedUsers(t, func(t *testing.T, w *confinedWorld) {
		own, foreign := w.lease("q", "ann", asWeb, w.ann), w.foreignLeases()
		const latest = `SELECT count(*) FROM (SELECT lease_expires_at FROM queen.log_consumers WHERE worker_id IS NOT NULL
			UNION ALL SELECT due FROM queen.log_spans WHERE lease IS NOT NULL) l (until) WHERE until > now() + interval '2 hours'`
		renew := func(id string, also ...string) answer {
			list, _ := json.Marshal(also)
			return w.do("POST", "/api/v1/lease/"+id+"/extend", fmt.Sprintf(`{"seconds":36000,"also":%s}`, list), w.ann...)
		}
		for _, m := range foreign {
			unknown := uuid.NewString()
			got, want := renew(m.LeaseID, m.LeaseID).want(t, 200).body, renew(unknown, unknown).body
			if got != strings.ReplaceAll(want, unknown, m.LeaseID) {
				t.Errorf("%s/%s: got %s, and for an unknown lease %s", m.Queue, m.Partition, got, want)
			}
		}
		if n := w.number(latest); n != 0 {
			t.Errorf("%d leases of others were renewed", n)
		}
		renew(own.LeaseID).shows(t, `"renewed":1`)
		if w.number("SELECT count(*) FROM queen.queues WHERE unordered") > 0 {
			renew(uuid.NewString(), foreign[0].LeaseID, own.LeaseID).shows(t, `"alsoRenewed":["`+own.LeaseID+`"]`)
		}
		if n := w.number(latest); n != 1 {
			t.Errorf("%d leases were renewed, want her own", n)
		}
	})
}

func TestConfinedTokenLearnsOnlyOfItsOwnCancels(t *testing.T) {
	t.Parallel()
	m := newMint(t)
	w := newConfinedWorld(setup(t, m.tenancy), m, true)
	own, bobs := w.lease("q", "ann", asWeb, w.ann), w.lease("q", "bob", asWeb, w.bob)
	for _, job := range []message{own, bobs} {
		body := fmt.Sprintf(`{"consumerGroup":"web","partition":%q,"offset":0}`, job.Partition)
		w.do("POST", "/api/v1/queues/q/jobs/cancel", body, w.backend...).want(t, 200)
		job.PartitionID = own.PartitionID
		renewal := w.do("POST", "/api/v1/lease/"+job.LeaseID+"/extend", "", w.ann...)
		for _, a := range []answer{renewal, w.ackAs(w.ann, "", "web", "completed", job)} {
			if strings.Contains(a.body, "cancelledOffset") != (job.Partition == "ann") {
				t.Errorf("the lease of %s: %s", job.Partition, a.body)
			}
		}
	}
}

func TestBrokerChecksThePopsOfAConfinedToken(t *testing.T) {
	withConfinedUsers(t, func(t *testing.T, w *confinedWorld) {
		own := w.lease("q", "ann", asWeb, w.ann)
		w.push(items(item("q", "bob", "for bob"), item("q", "ann", "for ann")), w.backend...)
		for _, c := range []struct{ queue, partition, query string }{
			{"q", "bob", asWeb},
			{"other", "ann", asWeb},
			{"q", "ann", "consumerGroup=backend&subscriptionMode=all"},
			{"q", "ann", "subscriptionMode=all"},
			{"q", "ann", "consumerGroup=web&subscriptionMode=new"},
			{"q", "ann", asWeb + "&conflation=true"},
		} {
			w.do("GET", "/api/v1/pop/queue/"+c.queue+"/partition/"+c.partition+"?"+c.query, "", w.ann...).refused(t, wire.Forbidden)
			w.ackAs(w.ann, "?next=true&queue="+c.queue+"&partition="+c.partition+"&"+c.query, "web", "completed", own).refused(t, wire.Forbidden)
		}
		for _, source := range []string{"queue=q", "namespace=new"} {
			w.ackAs(w.ann, "?next=true&"+source+"&"+asWeb, "web", "completed", own).refused(t, wire.Forbidden)
		}
		w.ackAs(w.ann, "?next=true&queue=q&partition=ann&"+asWeb, "web", "completed", own).shows(t, `"noop":false`, "for ann")
	})
}

func TestConfinedTokenReleasesOnlyItsOwnLostPops(t *testing.T) {
	withConfinedUsers(t, func(t *testing.T, w *confinedWorld) {
		id := uuid.NewString()
		withID := func(caller []string) []string { return slices.Concat(caller, []string{wire.HeaderPopID, id}) }
		w.lease("q", "bob", asWeb, withID(w.bob))
		w.lease("q", "eve", asWeb, withID(w.backend))
		w.wantReleased(0, `"queue":"q"`, id, w.ann...)
		w.lease("q", "joe", asWeb, withID(w.user("joe"))) // the id is not used up for others
		for _, source := range []string{`"queue":"other"`, `"queue":"q","consumerGroup":"backend"`, `"namespace":"new"`} {
			w.do("POST", "/api/v1/lost-pops/release", fmt.Sprintf(`{%s,"popIds":[%q]}`, source, id), w.ann...).refused(t, wire.Forbidden)
		}
		w.wantReleased(1, `"queue":"q"`, id, w.bob...)
		w.wantReleased(0, `"queue":"q","consumerGroup":"web"`, id, w.bob...)
		w.wantReleased(1, `"queue":"q","consumerGroup":"web"`, id, w.backend...)
	})
}
