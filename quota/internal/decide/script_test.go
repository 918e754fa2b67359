package decide

import (
	"flag"
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"
	"github.com/redis/go-redis/v9"

	"github.com/queengate/queengate/internal/testkit/redistest"
)

var printScript = flag.Bool("print", false, "print the joined script with line numbers")

// declaredFields adds the Lua names of the fields of t, and of the structs in it.
func declaredFields(names map[string]bool, t reflect.Type) {
	switch t.Kind() {
	case reflect.Slice:
		declaredFields(names, t.Elem())
	case reflect.Struct:
		for f := range t.Fields() {
			names[luaName(f)] = true
			declaredFields(names, f.Type)
		}
	}
}

// Lua reads an unknown field as nil, so a field that was renamed in one language only could pass for false.
func TestScriptAndStructsNameTheSameFields(t *testing.T) {
	if *printScript {
		for i, line := range strings.Split(Source(), "\n") {
			fmt.Printf("%4d  %s\n", i+1, line)
		}
	}
	var code string
	for _, name := range parts {
		text, err := files.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		code += regexp.MustCompile(`--.*|'.*?'|\b(redis|math|string|table|struct|cmsgpack)\.\w+`).ReplaceAllString(string(text), "")
	}
	declared := map[string]bool{}
	for _, v := range []any{Keys{}, Call{}, Reply{}, storedBucket{}, storedLease{}, storedShare{}, storedReservation{}} {
		declaredFields(declared, reflect.TypeOf(v))
	}
	matches := func(pattern, field string) bool {
		return regexp.MustCompile(fmt.Sprintf(pattern, field)).MatchString(code)
	}
	for field := range declared {
		if !matches(`\.%s\b|[{,]\s*%[1]s = `, field) {
			t.Errorf("the script does not use the field %s", field)
		}
	}
	for _, use := range regexp.MustCompile(`\.([a-z_]+)`).FindAllStringSubmatch(code, -1) {
		if field := use[1]; !declared[field] && !matches(`\.%s(, [\w.]+)* = |[{,]\s*%[1]s = `, field) {
			t.Errorf("the script reads the field %s, which no struct declares and nothing sets", field)
		}
	}
}

func newClient(t testing.TB) *redis.Client {
	client := redis.NewClient(redistest.Options(t))
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// newKeys returns the keys of a new cluster, followed by more.
func newKeys(gateway string, more ...string) []string {
	keys := append((&Keys{"p:all", "p", "p:" + gateway, "n", "q", "s", "m"}).List(), more...)
	prefix := "test:{" + uuid.NewString() + "}:"
	for i := range keys {
		keys[i] = prefix + keys[i]
	}
	return keys
}

// run runs the script for gateway 7, and returns the encoded reply.
func run(t *testing.T, client *redis.Client, keys []string, now int64, call Call) []byte {
	t.Helper()
	replies, err := client.Eval(t.Context(), Source(), keys, now, 7, 1, call.Encode()).StringSlice()
	if err != nil {
		t.Fatal(err)
	}
	return []byte(replies[0])
}

// Released gateways read these values by position.
func TestStoredValuesKeepTheirLayout(t *testing.T) {
	client, keys := newClient(t), newKeys("7", "b")
	call := func(now int64, rate Rate) {
		rate.PerSecond, rate.Burst, rate.ShareCapacity = 3_000_010, 40e6, 10e6
		run(t, client, keys, now, Call{
			Admit: true, Connected: 1, Gateways: 2, LeaseTTL: 2e6, Rates: []Rate{rate}, Month: Quota{Limit: 99, Epoch: 3, Reserved: 8},
		})
	}
	lease := Lease{Sequence: 5, Left: 4e6, Keep: 4e6}
	call(100, Rate{Mode: Enforce, Amount: 30e6, Update: Update{OpenShare: true, Backlog: 2e6}, Lease: lease})
	call(111, Rate{Mode: Enforce, Amount: 9e6, Need: 9e6, Ack: true})
	got, err := client.Eval(t.Context(), `
		return {cjson.encode(cmsgpack.unpack(redis.call('GET', KEYS[8]))), cjson.encode(cmsgpack.unpack(redis.call('HGET', KEYS[7], 'g')))}`,
		keys).StringSlice()
	want := []string{
		"[6000016,500055,111,3000010,40000000,2000000,100,2999984,111,17," + // the bucket
			"7,4000000,2000100,5," + // a lease
			"-2,0,15000100,100," + // its recall
			"0,0,76666710,[4,125011,10000000]]", // the producers' share
		"[7,3,8,60000100]",
	}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("error %v; stored values (-want +got):\n%s", err, diff)
	}
}

// The bucket holds six tokens and an open share, which has two more fields than today's.
func TestABucketOfAReleasedGatewayIsRead(t *testing.T) {
	client, keys := newClient(t), newKeys("7", "b")
	const value = "[6000000,0,111,3000000,40000000,0,0,0,0,0, 0,0,9000000,[4,0,10000000,6000000,111]]"
	const store = `return redis.call('SET', KEYS[8], cmsgpack.pack(cjson.decode(ARGV[1])))`
	if err := client.Eval(t.Context(), store, keys, value).Err(); err != nil {
		t.Fatal(err)
	}
	rate := Rate{PerSecond: 3e6, Burst: 40e6, ShareCapacity: 10e6, Mode: Enforce, Amount: 1e6, Need: 1e6}
	var r Reply
	r.Decode(run(t, client, keys, 111, Call{Admit: true, Connected: 1, Gateways: 1, Rates: []Rate{rate}}))
	if r.Refused || r.Rates[0].Level != 6e6 {
		t.Errorf("got %+v, want an admission at a level of six", r)
	}
}

// The bucket has enough tokens for the request, but they belong to the producers' share.
func TestARefusalBesideTheShareLeavesNoLastingBacklog(t *testing.T) {
	client, keys := newClient(t), newKeys("7", "b")
	call := func(now int64, rate Rate) (r Reply) {
		rate.PerSecond, rate.Burst, rate.ShareCapacity, rate.Mode = 20e6, 40e6, 10e6, Enforce
		r.Decode(run(t, client, keys, now, Call{Admit: true, Connected: 1, Gateways: 1, Rates: []Rate{rate}}))
		return r
	}
	call(0, Rate{Amount: 40e6, Update: Update{OpenShare: true}})
	call(1e6, Rate{Amount: 14.5e6})
	if r := call(1e6, Rate{Amount: 1e6, Need: 1e6}); !r.Refused || r.Rates[0].Level != 5.5e6 {
		t.Fatalf("got %+v, want a refusal at a level of 5.5", r)
	}
	if r := call(30e6, Rate{Amount: 1e6, Need: 1e6}); r.Rates[0].Backlog != 0 {
		t.Errorf("a full bucket has a backlog of %d", r.Rates[0].Backlog)
	}
}

func TestOnlyAWholeReplyIsDecoded(t *testing.T) {
	data := run(t, newClient(t), newKeys("7", "b"), 1, Call{Rates: []Rate{{PerSecond: 1e6, Burst: 2e6}}, Slots: Quota{Epoch: 1}})
	longer := append(data, 0)
	for n := range len(longer) + 1 {
		if ok := new(Reply).Decode(longer[:n]); ok != (n == len(data)) {
			t.Errorf("decoding %d of %d bytes returned %t", n, len(data), ok)
		}
	}
}
