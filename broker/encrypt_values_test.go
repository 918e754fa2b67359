package broker

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// tablesWith returns the tables of the cell in whose rows a dump would show the text.
func (w *world) tablesWith(text string) (tables string) {
	w.t.Helper()
	const query = `SELECT coalesce(string_agg(tablename, ' ' ORDER BY tablename), '') FROM pg_tables
WHERE schemaname = 'queen' AND query_to_xml(format('SELECT 1 FROM queen.%I t WHERE t::text ~ %L',
    tablename, $1::text || '|' || encode(textsend($1), 'hex')), false, false, '')::text ~ '<row>'`
	if err := w.pool.QueryRow(w.t.Context(), query, text).Scan(&tables); err != nil {
		w.t.Fatal(err)
	}
	return tables
}

func (a answer) shows(t testing.TB, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if a.status >= 300 || !strings.Contains(a.body, text) {
			t.Errorf("want %s in %d %.600s", text, a.status, a.body)
		}
	}
}

func (w *world) kvCall(ops string) answer {
	w.t.Helper()
	return w.do("POST", "/api/v1/kv", "["+ops+"]")
}

const putSecret = `{"op":"put","ns":"n","key":"k","value":"s3cret","forever":true}`

// spreadSecret quotes a text in every kind of value that is stored beside the messages of q, which must be new.
func (w *world) spreadSecret() {
	w.t.Helper()
	w.wantPushed("replayed dead manual failing", "queued@0 queued@1 queued@2 queued@3")
	w.file("q", "g", "replayed s3cret")
	w.ended(w.redrive(`{"queue":"q","filter":{"error":"replayed s3cret"},"destination":{"queue":"retry","partition":"p"}}`).ID)
	m := w.pop("q?batch=1&consumerGroup=g").Messages[0]
	ack := func(m message, status string) string {
		const members = `"transactionId":%q,"partitionId":%q,"leaseId":%q,"consumerGroup":"g","status":%q,"error":"%[1]s s3cret"`
		return fmt.Sprintf(members, m.TransactionID, m.PartitionID, m.LeaseID, status)
	}
	w.do("POST", "/api/v1/transaction", `{"operations":[{"type":"ack",`+ack(m, "dlq")+`}]}`).shows(w.t, `"success":true`)
	w.do("POST", "/api/v1/messages/"+m.PartitionID+"/manual/dlq", `{"consumerGroup":"g","error":"manual s3cret"}`).want(w.t, 200)
	m = w.pop("q?batch=1&consumerGroup=g").Messages[0]
	w.do("POST", "/api/v1/ack", "{"+ack(m, "failed")+`,"delayMs":3600000}`).shows(w.t, `"success":true`)
	const trace = `{"transactionId":"dead","partitionId":%q,"data":{"step":"s3cret"},"traceNames":["t"]}`
	w.do("POST", "/api/v1/traces", fmt.Sprintf(trace, m.PartitionID)).want(w.t, 201)
	w.kvCall(putSecret).want(w.t, 200)
}

func (w *world) wantSecretReadable() {
	w.t.Helper()
	partition := w.letters("queue=q").Messages[0].PartitionID
	for path, text := range map[string]string{
		"kv/n/k":      `"value":"s3cret"`,
		"dlq?queue=q": `"manual s3cret"`, "analytics/dlq-signatures?queue=q": `"sampleError":"dead s3cret"`,
		"dlq/redrive":                     `"error":"replayed s3cret"`,
		"messages/" + partition + "/dead": `"dead s3cret"`, "messages/" + partition + "/replayed": `"replayed s3cret"`,
		"jobs?queue=q&consumerGroup=g&state=retrying": `"failing s3cret"`, "consumer-groups": `"failing s3cret"`,
		"traces/by-name/t": `{"step":"s3cret"}`, "traces/" + partition + "/dead": `{"step":"s3cret"}`, "status": `"dead s3cret"`,
	} {
		w.do("GET", "/api/v1/"+path, "").shows(w.t, text)
	}
}

func TestAnEncryptingClusterStoresNoPlaintextValue(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for _, unordered := range []bool{false, true} {
		w := setup(t, with(testKey(t, 1)))
		if unordered {
			w.unordered()
		}
		w.encrypt("q", true)
		w.spreadSecret()
		if tables := w.tablesWith("s3cret"); tables != "" {
			t.Errorf("plaintext in %s", tables)
		}
		w.wantSecretReadable()
		serve(t, w.pool, with(testKey(t, 2), testKey(t, 1))).wantSecretReadable()
	}
}

func TestValuesFromBeforeEncryptionStayReadable(t *testing.T) {
	t.Parallel()
	w := setup(t, with(testKey(t, 1)))
	w.spreadSecret()
	if tables := w.tablesWith("s3cret"); tables != "kv log_consumers log_dlq message_traces redrives replays" {
		t.Errorf("a cluster without encryption has plaintext in %s", tables)
	}
	w.encrypt("other", true)
	w.wantSecretReadable()
	w.file("q", "second", "n3wer") // the broker has cached that the cluster does not encrypt
	if tables := w.tablesWith("n3wer"); tables != "" {
		t.Errorf("plaintext in %s", tables)
	}
}

func TestNewQueuesOfAnEncryptingClusterAreEncrypted(t *testing.T) {
	t.Parallel()
	w := setup(t, with(testKey(t, 1)))
	w.one("older", "a")
	w.encrypt("q", true)
	w.one("q", "a")
	w.do("DELETE", "/api/v1/resources/queues/q", "").want(t, 200)
	w.one("q", "b")
	if n := w.number("SELECT count(*) FROM queen.queues WHERE name = 'q' AND encryption_enabled"); n != 1 {
		t.Error("the push has recreated the queue without encryption")
	}
	w.sealedOnly("q", 1)
	for queue, c := range map[string]struct {
		request   string
		encrypted bool
	}{
		"merged":   {`"options":{"leaseTime":5}`, true},
		"declined": {`"options":{"encryptionEnabled":false}`, false},
		"replaced": {`"options":{},"mode":"replace"`, false},
		"older":    {`"options":{"leaseTime":5}`, false},
	} {
		got := w.do("POST", "/api/v1/configure", fmt.Sprintf(`{"queue":%q,%s}`, queue, c.request))
		got.shows(t, fmt.Sprintf(`"encryptionEnabled":%t`, c.encrypted))
		w.one(queue, "b")
		if w.frames(queue)[0].Encrypted != c.encrypted || strings.Contains(got.body, "encryptionEnded") {
			t.Errorf("%s: got %s and the frames %+v", queue, got.body, w.frames(queue))
		}
	}
}

// The same operations give the same responses and usage, whether the values are encrypted or not.
func TestKVWorksAlikeWithEncryption(t *testing.T) {
	t.Parallel()
	for _, encrypted := range []bool{false, true} {
		w := setup(t, with(testKey(t, 1)))
		const incr = `{"op":"incr","ns":"n","key":"count","delta":20,"forever":true}`
		w.kvCall(incr).shows(t, `"value":20,`)
		w.encrypt("q", encrypted)
		w.kvCall(incr).shows(t, `"value":40,`)
		w.kvCall(incr).shows(t, `"value":60,`)
		w.kvCall(putSecret).want(t, 200)
		const swap = `{"op":"put","ns":"n","key":"k","value":"swapped","forever":true,"expect":%d}`
		version := w.number("SELECT version FROM queen.kv WHERE key = 'k'")
		w.kvCall(fmt.Sprintf(swap, version+100)).shows(t, `"applied":false`, `"s3cret"`)
		w.kvCall(fmt.Sprintf(swap, version)).shows(t, `"applied":true`)
		largest := `"` + strings.Repeat("x", wire.MaxKVValueBytes-2) + `"`
		w.do("PUT", "/api/v1/kv/m/big", `{"forever":true,"value":`+largest+`}`).want(t, 200)
		w.do("GET", "/api/v1/kv/m/big", "").shows(t, largest)
		w.do("POST", "/api/v1/resources/kv/list", `{"namespace":"n"}`).shows(t, `"value":60`, `"value":"swapped"`)
		w.kvCall(`{"op":"getMany","ns":"n","keys":["k"]}`).shows(t, `"value":"swapped"`)
		if got, want := w.number("SELECT sum(bytes) FROM queen.kv_usage"), int64(8+11+4+wire.MaxKVValueBytes); got != want {
			t.Errorf("the usage is %d bytes, want %d", got, want)
		}
		if n := w.number("SELECT count(*) FROM queen.kv k WHERE size = queen.kv_size(k) AND get_byte(value, 0) = 1"); (n == 3) != encrypted {
			t.Errorf("%d values are encrypted", n)
		}
		const acquire = `[{"op":"acquire","name":"l","owner":%q,"ttlSeconds":60}]`
		w.do("POST", "/api/v1/locks", fmt.Sprintf(acquire, "first")).shows(t, `"acquired":true`)
		w.do("POST", "/api/v1/locks", fmt.Sprintf(acquire, "second")).shows(t, `"acquired":false`, `"first"`)
	}
}

func TestEncryptionDoesNotShortenAKVList(t *testing.T) {
	t.Parallel()
	w := setup(t, with(testKey(t, 1)))
	w.encrypt("q", true)
	// A list takes a row while those before it are below its budget. Each of these counts as 128 bytes, a key of 3, and its value.
	const rows = 70
	value := strings.Repeat("x", (wire.MaxKVListBytes-1)/(rows-1)-128-3-len(`""`))
	for i := range rows {
		w.do("PUT", fmt.Sprintf("/api/v1/kv/n/k%02d", i), `{"forever":true,"value":"`+value+`"}`).want(t, 200)
	}
	w.kvCall(`{"op":"getPrefix","ns":"n","prefix":"k","limit":100}`).shows(t, fmt.Sprintf(`"k%02d"`, rows-1))
}

func TestFiltersByErrorFindPlaintextAndEncryptedErrors(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := setup(t, with(testKey(t, 1)))
	w.wantPushed("a b c d e", "queued@0 queued@1 queued@2 queued@3 queued@4")
	w.file("q", "g", "HTTP 503 for user 1")
	w.encrypt("q", true)
	w.file("q", "g", "HTTP 503 for user 2")
	w.file("q", "g", "HTTP 404 for user 3")
	long := strings.Repeat("é", 4090) + " needle and more"
	w.file("q", "g", long)
	w.file("q", "g", "HTTP 503 for user 4")
	// More than a page of other encrypted errors lies between the matches.
	w.sql(`INSERT INTO queen.log_dlq
		(id, tenant_id, queue, partition_id, partition_name, consumer_group, offset_, error, retry_count, failed_at)
		SELECT gen_random_uuid(), tenant_id, queue, partition_id, partition_name, 'other', offset_, error, 0, failed_at
		  FROM queen.log_dlq, generate_series(1, 1100) WHERE transaction_id = 'c'`)
	list := func(query string) (ids string) {
		for _, l := range w.letters(query).Messages {
			ids += l.TransactionID
		}
		return ids
	}
	signature := "signature=" + url.QueryEscape("HTTP 503 for user <n>")
	for query, want := range map[string]string{
		signature: "eba", "queue=q&limit=1&offset=1&" + signature: "b",
		"consumerGroup=g&signature=" + url.QueryEscape("HTTP <n> for user <n>"): "ecba",
	} {
		if got := list(query); got != want {
			t.Errorf("%s lists %q, want %q", query, got, want)
		}
	}
	if got := w.letters("consumerGroup=g").Messages[1].ErrorMessage; got != string([]rune(long)[:4096]) {
		t.Errorf("a long error has %d characters", len([]rune(got)))
	}
	w.do("GET", "/api/v1/analytics/dlq-signatures?queue=q", "").shows(t, `for user <n>","count":3,`)
	w.do("GET", "/api/v1/status", "").shows(t, `"HTTP 404 for user 3","count":1101`)
	w.do("POST", "/api/v1/dlq/redrive", `{"queue":"q","filter":{"error":"é needl"},"dryRun":true}`).shows(t, `"matched":1`)
	w.do("DELETE", "/api/v1/dlq?queue=q&limit=1&"+signature, "").shows(t, `"deleted":1,`)
	redrive := w.redrive(`{"queue":"q","filter":{"signature":"HTTP 503 for user <n>"}}`)
	if got := w.ended(redrive.ID).Progress; got.Matched != 2 || got.Moved != 2 {
		t.Errorf("the redrive has %+v, want two moved", got)
	}
	if got := list("consumerGroup=g"); got != "dc" {
		t.Errorf("%q are left", got)
	}
}

func TestABrokerWithoutTheKeyNeitherStoresNorShowsValues(t *testing.T) {
	t.Parallel()
	w := setup(t, with(testKey(t, 1)))
	w.one("plain", "a")
	w.encrypt("q", true)
	w.spreadSecret()
	keyless := serve(t, w.pool, nil)
	keyless.do("GET", "/api/v1/kv/n/k", "").refused(t, wire.EncryptionKeyMissing)
	keyless.do("POST", "/api/v1/resources/kv/list", `{"namespace":"n"}`).refused(t, wire.EncryptionKeyMissing)
	keyless.kvCall(putSecret).refused(t, wire.EncryptionKeyMissing)
	keyless.do("GET", "/api/v1/traces/by-name/t", "").refused(t, wire.EncryptionKeyMissing)
	keyless.do("GET", "/api/v1/dlq?queue=q", "").shows(t, "this error cannot be decrypted")
	keyless.file("plain", "g", "s3cret")
	if tables := w.tablesWith("s3cret"); tables != "" {
		t.Errorf("plaintext in %s", tables)
	}

	w.sql(`INSERT INTO queen.kv SELECT tenant_id, version, created_at, updated_at, NULL, NULL, size, namespace, 'moved', value FROM queen.kv`)
	w.do("GET", "/api/v1/kv/n/moved", "").refused(t, wire.MessageCorrupt)
	w.do("PUT", "/api/v1/kv/n/moved", `{"value":1,"forever":true}`).want(t, 200)
}

func TestAClientCannotPassOffAnErrorAsEncrypted(t *testing.T) {
	t.Parallel()
	w := setup(t, with(testKey(t, 1)))
	sealed, err := seal.SealError(seal.NewRing(testKey(t, 1)), DefaultTenant, "s3cret")
	if err != nil {
		t.Fatal(err)
	}
	w.one("q", "a")
	m := w.pop("q").Messages[0]
	const ack = `{"transactionId":"a","partitionId":%q,"leaseId":%q,"status":"dlq","error":"\u0003%s"}`
	w.do("POST", "/api/v1/ack", fmt.Sprintf(ack, m.PartitionID, m.LeaseID, sealed[1:])).want(t, 200)
	w.do("GET", "/api/v1/dlq?queue=q", "").shows(t, sealed[1:])
}

// Brokers of 0.11.0 call mark_broker_features every minute, and kv_lock before every read of a value.
func TestValuesAreEncryptedOnlyAfterTheLastOldBroker(t *testing.T) {
	t.Parallel()
	w := setup(t, with(testKey(t, 1)))
	const oldBrokerRuns = "SELECT queen.mark_broker_features(gen_random_uuid())"
	oldRead := func() error {
		_, err := w.pool.Exec(t.Context(), "SELECT * FROM queen.kv_lock($1, NULL, 0)", DefaultTenant)
		return err
	}
	w.sql(oldBrokerRuns)
	w.encrypt("q", true)
	w.spreadSecret()
	const countSealed = `SELECT count(*) FROM queen.tenants t, queen.stored_values(t.tenant_id) v WHERE position('s3cret' IN v.value) = 0`
	if n := w.number(countSealed); n > 0 {
		t.Errorf("%d values are unreadable for the old broker", n)
	}
	if err := oldRead(); err != nil {
		t.Errorf("the old broker cannot read plaintext: %v", err)
	}

	w.sql("UPDATE queen.system_state SET updated_at = now() - interval '4 minutes' WHERE key = 'old_broker'")
	w.kvCall(putSecret).want(t, 200)
	w.sql(oldBrokerRuns) // it comes back
	w.kvCall(putSecret).want(t, 200)
	if tables := w.tablesWith("s3cret"); strings.Contains(tables, "kv") {
		t.Errorf("plaintext in %s", tables)
	}
	if err := oldRead(); err == nil || !strings.Contains(err.Error(), "cannot read encrypted KV values") {
		t.Errorf("the old broker's read of an encrypted value: %v", err)
	}
}

func TestAMoveKnowsTheKeysOfValues(t *testing.T) {
	t.Parallel()
	ofKV, ofError, unused := testKey(t, 1), testKey(t, 2), testKey(t, 3)
	w := setup(t, with(ofKV))
	w.one("plain", "a")
	w.encrypt("q", true)
	w.do("DELETE", "/api/v1/resources/queues/q", "").want(t, 200)
	w.kvCall(putSecret).want(t, 200)
	serve(t, w.pool, with(ofError)).file("plain", "g", "boom")
	step := func(in movewire.Message) *movewire.Message {
		out, err := store.New(w.pool).Transfer(t.Context(), DefaultTenant, &in)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	used := step(movewire.Message{Step: movewire.FindKeys, Keys: []string{ofKV.String(), ofError.String(), unused.String()}}).Keys
	if got, want := strings.Join(used, " "), ofKV.String()+" "+ofError.String(); got != want {
		t.Errorf("the cluster uses the keys %s, want %s", got, want)
	}
	if step(movewire.Message{Step: movewire.Describe, Number: 1}).Size.Plain {
		t.Error("the cluster counts as unencrypted")
	}
}
