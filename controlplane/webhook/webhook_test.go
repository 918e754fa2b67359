package webhook

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

var loopback = []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}

// world is a control database with the tenants acme and rival, each with a cluster of the same name.
type world struct {
	t           *testing.T
	pool        *pgxpool.Pool
	service     *Service
	acme, rival uuid.UUID // the clusters
}

func newWorld(t *testing.T) *world {
	t.Parallel()
	w := &world{t: t, pool: pgtest.New(t, migrations.Gateway)}
	w.query("SELECT queengate.create_cell('eu', 'http://cell.invalid')")
	const create = "SELECT queengate.create_cluster(queengate.create_tenant($1), $1, 'free', 'eu')"
	w.acme, w.rival = uuid.MustParse(w.query(create, "acme")[0]), uuid.MustParse(w.query(create, "rival")[0])
	w.service = w.gateway(func(*Options) {})
	return w
}

func (w *world) gateway(change func(*Options)) *Service {
	o := Options{
		Log: slog.New(slog.DiscardHandler), Pool: w.pool, StorageKeys: [][]byte{[]byte("old")}, Networks: loopback,
	}
	change(&o)
	s, err := New(o)
	w.must(err)
	return s
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// query returns a statement's only column.
func (w *world) query(sql string, args ...any) []string {
	w.t.Helper()
	rows, _ := w.pool.Query(w.t.Context(), sql, args...)
	values, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (string, error) {
		v, err := pgx.RowTo[pgtype.Text](row) // a void function may return NULL
		return v.String, err
	})
	w.must(err)
	return values
}

type request struct {
	header http.Header
	body   []byte
}

func (r request) signedWith(secret string) bool {
	verifier, err := standardwebhooks.NewWebhook(secret)
	return err == nil && verifier.Verify(r.body, r.header) == nil
}

// hook is a webhook with its receiver.
type hook struct {
	*world
	id       uuid.UUID
	secret   string
	requests chan request
}

// hook creates a webhook of a cluster, or the operator's for nil. A status of 0 means that the receiver never responds.
func (w *world) hook(cluster any, status int, header ...string) *hook {
	h := &hook{world: w, id: uuid.New(), requests: make(chan request, 100)}
	receiver := httptest.NewServer(http.HandlerFunc(func(res http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		h.requests <- request{r.Header, body}
		if status == 0 {
			<-w.t.Context().Done()
			return
		}
		for pair := range slices.Chunk(header, 2) {
			res.Header().Set(pair[0], pair[1])
		}
		res.WriteHeader(status)
	}))
	w.t.Cleanup(receiver.Close)
	var stored []byte
	h.secret, stored = w.service.NewSecret(h.id)
	w.query("SELECT queengate.create_webhook($1, $2, $3, NULL, true, $4)", h.id, cluster, receiver.URL, stored)
	return h
}

func (h *hook) queue(n int) []string {
	return h.query("SELECT queengate.test_webhook($1) FROM generate_series(1, $2)", h.id, n)
}

// want compares some columns of the webhook's deliveries, oldest first.
func (h *hook) want(columns string, want ...string) {
	h.t.Helper()
	got := h.query("SELECT concat_ws(' ', "+columns+") FROM queengate.webhook_deliveries WHERE webhook_id = $1 ORDER BY created_at", h.id)
	if !slices.Equal(got, want) {
		h.t.Errorf("deliveries (-want +got):\n%s", cmp.Diff(want, got))
	}
}

func (w *world) claim() *delivery {
	w.t.Helper()
	d, err := w.service.claim(w.t.Context())
	w.must(err)
	return d
}

// attempt makes the pending deliveries due and sends one.
func (w *world) attempt() {
	w.t.Helper()
	w.query("UPDATE queengate.webhook_deliveries SET next_attempt_at = created_at WHERE status = 'pending'")
	d := w.claim()
	if d == nil {
		w.t.Fatal("no delivery is due")
	}
	w.must(w.service.deliver(w.t.Context(), d))
}

func TestARestoredDatabaseHoldsItsDeliveries(t *testing.T) {
	w := newWorld(t)
	h := w.hook(w.acme, 204)
	h.queue(1)
	w.query("SELECT (queengate.begin_epoch('copy', 'switch', NULL)).kind")
	if w.claim() != nil {
		t.Fatal("a delivery was claimed")
	}
	w.query("SELECT queengate.release_notifications()::text")
	w.attempt()
	h.want("status", "delivered")
}

func TestThreeGatewaysSendEachEventOnceBesideAHangingReceiver(t *testing.T) {
	w := newWorld(t)
	w.hook(w.rival, 0).queue(10 * maxSenders)
	h := w.hook(w.acme, 204)
	ids := h.queue(40)
	var gateways sync.WaitGroup
	t.Cleanup(gateways.Wait)
	for range 3 {
		s := w.gateway(func(*Options) {})
		gateways.Go(func() { s.runSenders(t.Context()) })
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for len(ids) > 0 {
		select {
		case r := <-h.requests:
			i := slices.Index(ids, r.header.Get("webhook-id"))
			if i < 0 || !r.signedWith(h.secret) {
				t.Fatalf("repeated or wrongly signed: %v", r.header)
			}
			ids = slices.Delete(ids, i, i+1)
		case <-ctx.Done():
			t.Fatalf("%d events were not delivered", len(ids))
		}
	}
}

func TestFailedDeliveryIsRetriedThenGivenUpAndCanBeResent(t *testing.T) {
	h := newWorld(t).hook(nil, 500)
	id := h.queue(1)[0]
	for range 3 {
		for _, delay := range retryDelays {
			h.attempt()
			h.want("status, next_attempt_at - (attempts->0->>'at')::timestamptz >= '"+delay.String()+"'", "pending t")
		}
		h.attempt()
		h.want("status, failures, attempts->0->'status'", "failed 9 500")
		h.query("SELECT queengate.resend_webhook_delivery($1, $2)", h.id, id)
	}
	h.want("jsonb_array_length(attempts)", "20")
	if first, second := <-h.requests, <-h.requests; second.header.Get("webhook-id") != id || !slices.Equal(first.body, second.body) {
		t.Errorf("a retry changed the event: %s, then %v %s", first.body, second.header, second.body)
	}
}

func TestResponsesThatChangeTheSchedule(t *testing.T) {
	w := newWorld(t)
	for _, tt := range []struct {
		status              int
		header, value, want string // want: status, hours until the retry, webhook active
	}{
		{429, "Retry-After", "7200", "pending 2 t"},
		{503, "Retry-After", "Fri, 01 Jan 2100 00:00:00 GMT", "pending 8 t"},
		{307, "Location", "/elsewhere", "pending 0 t"},
		{410, "Retry-After", "1", "failed f"},
	} {
		h := w.hook(w.acme, tt.status, tt.header, tt.value)
		h.queue(1)
		h.attempt()
		h.want("status, extract(hour FROM next_attempt_at - created_at), (SELECT active FROM queengate.webhooks)", tt.want)
		if len(h.requests) != 1 {
			t.Errorf("status %d: got %d requests, want 1", tt.status, len(h.requests))
		}
		w.query("SELECT queengate.delete_webhook($1)", h.id)
	}
}

func TestAnOverloadedReceiverPausesItsWholeWebhook(t *testing.T) {
	w := newWorld(t)
	for _, tt := range []struct {
		status, failures int
		retryAfter, want string // want: seconds of pause
	}{
		{429, 0, "120", "120"},
		{429, len(retryDelays), "99999", "28800"}, // the delivery's last attempt
		{502, 3, "", "300"},
		{504, 7, "junk", "300"},
		{503, 0, "600", "600"},
		{503, 0, "", ""},
		{500, 0, "600", ""},
	} {
		h := w.hook(w.acme, tt.status, "Retry-After", tt.retryAfter)
		h.queue(12)
		w.query("UPDATE queengate.webhook_deliveries SET failures = $1", tt.failures)
		h.attempt()
		// The pause begins after the webhook is created and before its lease ends.
		got := w.query(`SELECT (paused_until - $1::int * interval '1 s' BETWEEN created_at AND leased_until)::text FROM queengate.webhooks`, "0"+tt.want)
		if paused := tt.want != ""; (w.claim() == nil) != paused || paused && got[0] != "true" {
			t.Errorf("%+v: paused until %v", tt, w.query("SELECT (paused_until - now())::text FROM queengate.webhooks"))
		}
		if tt.want != "" {
			other := w.hook(w.acme, 204)
			other.queue(1)
			other.attempt()
			other.want("status", "delivered")
			w.query("SELECT queengate.update_webhook($1, NULL, NULL, true)", h.id)
			if w.claim() == nil {
				t.Errorf("%+v: an update did not end the pause", tt)
			}
		}
		w.query("SELECT queengate.delete_webhook(id) FROM queengate.webhooks")
	}
}

func TestDeliveryOfAStalledGatewayIsTakenOver(t *testing.T) {
	h := newWorld(t).hook(nil, 200)
	h.queue(1)
	stalled := h.claim()
	if h.claim() != nil {
		t.Fatal("a leased delivery was claimed again")
	}
	h.query("UPDATE queengate.webhooks SET leased_until = now()")
	h.attempt()
	stalled.URL = "" // its late failure must not undo the success
	h.must(h.service.deliver(t.Context(), stalled))
	h.want("status, failures", "delivered 0")
}

func TestOperatorNetworksAreClosedToTenants(t *testing.T) {
	w := newWorld(t)
	w.service = w.gateway(func(o *Options) { o.Networks, o.OperatorNetworks = nil, loopback })
	operator, tenant := w.hook(nil, 200), w.hook(w.acme, 200)
	operator.queue(1)
	w.attempt()
	operator.want("status", "delivered")

	tenant.queue(1)
	url := w.query("SELECT url FROM queengate.webhooks WHERE id = $1", tenant.id)[0]
	for _, origin := range []string{"http://127.0.0.1", "https://127.0.0.1", "https://localhost", "https://[::ffff:127.0.0.1]"} {
		w.query("SELECT queengate.update_webhook($1, $2, NULL, NULL)", tenant.id, strings.Replace(url, "http://127.0.0.1", origin, 1))
		w.attempt()
		tenant.want("attempts->0->>'error'", "the address is not public")
	}
	if len(tenant.requests) > 0 {
		t.Error("a tenant reached a private address")
	}
}

func TestRotationOfSecretsAndStorageKeys(t *testing.T) {
	h := newWorld(t).hook(nil, 200)
	rotated, stored := h.service.NewSecret(h.id)
	h.query("SELECT queengate.rotate_webhook_secret($1, $2)", h.id, stored)
	h.service = h.gateway(func(o *Options) { o.StorageKeys = [][]byte{[]byte("new")} })
	h.queue(1)
	h.attempt()
	h.want("attempts->0->>'error'", errSecretUnreadable.Error())

	h.must(h.gateway(func(o *Options) { o.StorageKeys = [][]byte{[]byte("new"), []byte("old")} }).reencrypt(t.Context()))
	for _, overlap := range []bool{true, false} {
		if h.attempt(); len(h.requests) != 1 {
			t.Fatal("nothing was sent")
		}
		if r := <-h.requests; !r.signedWith(rotated) || r.signedWith(h.secret) != overlap {
			t.Errorf("overlap %t: wrong signatures: %v", overlap, r.header)
		}
		h.query("UPDATE queengate.webhooks SET previous_until = now()")
		h.queue(1)
	}
}

func TestPausedAndDisabledWebhooksResumeWhileEventsArrive(t *testing.T) {
	w := newWorld(t)
	for status, end := range map[int]string{
		429: "UPDATE queengate.webhooks SET paused_until = paused_until - interval '1 hour' WHERE id = $1",
		410: "SELECT queengate.update_webhook($1, NULL, NULL, true)",
	} {
		h := w.hook(w.acme, status, "Retry-After", "3600")
		h.queue(2)
		h.attempt()
		if status == 429 { // a disabled webhook records no events
			h.queue(2)
		}
		if w.claim() != nil {
			t.Fatalf("status %d did not stop the webhook", status)
		}
		// The receiver recovers. A change through update_webhook would end the pause.
		healthy := w.hook(w.rival, 204)
		w.query("UPDATE queengate.webhooks SET url = (SELECT url FROM queengate.webhooks WHERE id = $2) WHERE id = $1", h.id, healthy.id)
		w.query(end, h.id)
		for round := 0; len(w.query("SELECT status FROM queengate.webhook_deliveries WHERE status = 'pending'")) > 0; round++ {
			if round == 4 {
				t.Fatalf("deliveries are still pending after status %d", status)
			}
			h.queue(1)
			h.attempt()
			h.attempt()
		}
	}
}

func TestTheTenantWithTheFewestRunningAttemptsGoesFirst(t *testing.T) {
	w := newWorld(t)
	quiet, busy := w.hook(w.acme, 204), []*hook{w.hook(w.rival, 204), w.hook(w.rival, 204), w.hook(w.rival, 204)}
	quiet.queue(1)
	w.attempt() // makes it the most recently served webhook
	for _, h := range busy {
		h.queue(1)
	}
	w.claim()
	quiet.queue(1)
	if d := w.claim(); d == nil || d.Webhook != quiet.id {
		t.Error("a tenant's second attempt starts before another tenant's first")
	}
	if first := w.claim() == nil; first || w.claim() == nil {
		t.Error("a tenant without competition cannot run all its webhooks")
	}
}
