//go:build system && long

package e2e

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// TestKafkaOracle sends the same requests to Queengate and to Apache Kafka, and compares the responses field by field. Round n
// sends each request in version n, or in the nearest that both servers have.
func TestKafkaOracle(t *testing.T) {
	t.Parallel()
	ctx, cancel := launch.Deadline(5 * time.Minute)
	defer cancel()
	apache, err := launch.Kafka(ctx, kafkaPrograms(t), t.TempDir(), launch.SmallJVM...)
	noError(t, err)
	t.Cleanup(apache.Kill)
	c := start(t, stack.Options{Args: []string{"--kafka", "127.0.0.1:0"}}).newCluster(t, "")
	ours := &kafkaCluster{T: t, ctx: t.Context(), c: c}
	theirs := &kafkaCluster{T: t, ctx: t.Context(), c: &cluster{system: &system{proc: apache}, full: apache.Credentials.APIKey}}

	versions, rounds := offeredVersions(ours), int16(0)
	for key, their := range offeredVersions(theirs) {
		if our, ok := versions[key]; ok {
			if our.MinVersion = max(our.MinVersion, their.MinVersion); key == kmsg.Produce {
				our.MinVersion = 3 // both list the earlier versions only for librdkafka's sake
			}
			versions[key], rounds = our, max(rounds, our.MaxVersion+1)
		}
	}
	sent, differences := map[kmsg.Key]map[int16]bool{}, map[string][]int16{}
	for round := range rounds {
		got, want := runOracleScript(ours, round, versions, sent), runOracleScript(theirs, round, versions, sent)
		for _, d := range differingFields(got, want) {
			differences[d] = append(differences[d], round)
		}
	}
	for key, v := range versions {
		if len(sent[key]) != int(v.MaxVersion-v.MinVersion+1) {
			t.Errorf("the script sends %s in the versions %v, want %d to %d", key.Name(), sent[key], v.MinVersion, v.MaxVersion)
		}
	}
	checkKafkaDifferences(t, differences)
}

// checkKafkaDifferences requires that every difference is allowed, and that every allowed one occurs and is in the manual.
func checkKafkaDifferences(t *testing.T, differences map[string][]int16) {
	guide, err := os.ReadFile("../../docs/guides/kafka.md")
	noError(t, err)
	reference, err := os.ReadFile("../../docs/reference/kafka-protocol.md")
	noError(t, err)
	unexplained := maps.Clone(differences)
	for row, patterns := range kafkaDifferences {
		if !strings.Contains(string(guide)+string(reference), row) {
			t.Errorf("the manual does not mention %q", row)
		}
		for _, pattern := range patterns {
			allowed, occurs := regexp.MustCompile("^(?:"+pattern+")$"), false
			for d := range differences {
				if allowed.MatchString(d) {
					delete(unexplained, d)
					occurs = true
				}
			}
			if !occurs {
				t.Errorf("the allowed difference %q does not occur", pattern)
			}
		}
	}
	for _, d := range slices.Sorted(maps.Keys(unexplained)) {
		t.Errorf("%s (rounds %v)", d, unexplained[d])
	}
}

type kafkaVersions map[kmsg.Key]kmsg.ApiVersionsResponseApiKey

func offeredVersions(k *kafkaCluster) kafkaVersions {
	versions := kafkaVersions{}
	for _, v := range kafkaCall[*kmsg.ApiVersionsResponse](k.connect(k.c.full), &kmsg.ApiVersionsRequest{}).ApiKeys {
		versions[kmsg.Key(v.ApiKey)] = v
	}
	return versions
}

// differingFields returns lines of the form "REQUEST CASE: FIELD is OURS, not THEIRS". A list item that only one side has is one line.
func differingFields(ours, theirs map[string]string) (lines []string) {
	all := maps.Clone(ours)
	maps.Copy(all, theirs)
	for path := range all {
		if item := path[:strings.LastIndexByte(path[:len(path)-1], ']')+1]; ours[path] != theirs[path] && ours[item] == theirs[item] {
			lines = append(lines, fmt.Sprintf("%s is %s, not %s", path, orAbsent(ours[path]), orAbsent(theirs[path])))
		}
	}
	return lines
}

func orAbsent(value string) string {
	if value == "" {
		return "absent"
	}
	return value
}

// oracleRun is one round of the script on one server.
type oracleRun struct {
	*kafkaCluster
	conn     kafkaConn
	round    int16
	versions kafkaVersions
	sent     map[kmsg.Key]map[int16]bool

	aliases map[string]string // stable names of member ids
	fields  map[string]string // of all responses, by path
}

func runOracleScript(k *kafkaCluster, round int16, versions kafkaVersions, sent map[kmsg.Key]map[int16]bool) map[string]string {
	r := &oracleRun{k, k.connect(k.c.full), round, versions, sent, map[string]string{}, map[string]string{}}
	r.script()
	return r.fields
}

// name returns a topic or group name that no other round uses.
func (r *oracleRun) name(name string) string { return fmt.Sprintf("r%d-%s", r.round, name) }

var roundPrefix = regexp.MustCompile(`\br\d+-`)

func (r *oracleRun) version(key kmsg.Key) int16 {
	return min(max(r.round, r.versions[key].MinVersion), r.versions[key].MaxVersion)
}

// call sends a request in the round's version.
func (r *oracleRun) call(c kafkaConn, req kmsg.Request) kmsg.Response {
	r.Helper()
	req.SetVersion(r.version(kmsg.Key(req.Key())))
	return kafkaCall[kmsg.Response](c, req)
}

// ask sends a request whose response is compared. If the server closes the connection instead, that is compared.
func (r *oracleRun) ask(what string, req kmsg.Request) kmsg.Response {
	r.Helper()
	key := kmsg.Key(req.Key())
	req.SetVersion(r.version(key))
	resp, err := r.conn.exchange(req)
	if errors.Is(err, io.EOF) {
		r.fields[key.Name()+" "+what+": connection"], r.conn = "closed", r.connect(r.c.full)
		return req.ResponseKind()
	}
	r.ok(err)
	return r.note(what, resp)
}

// noteClose records whether the server has closed the connection after its last response, and reconnects if so.
func (r *oracleRun) noteClose(what string) {
	r.Helper()
	_, err := r.conn.exchange(&kmsg.ApiVersionsRequest{})
	if errors.Is(err, io.EOF) {
		r.fields[what+": connection"], r.conn = "closed", r.connect(r.c.full)
		return
	}
	r.ok(err)
}

func (r *oracleRun) note(what string, resp kmsg.Response) kmsg.Response {
	key := kmsg.Key(resp.Key())
	if r.sent[key] == nil {
		r.sent[key] = map[int16]bool{}
	}
	r.sent[key][resp.GetVersion()] = true
	r.flatten(key.Name()+" "+what+": ", "", reflect.ValueOf(resp).Elem())
	return resp
}

// await repeats a request until a field of the response has a value. Kafka applies changes after it has responded.
func (r *oracleRun) await(req kmsg.Request, field, value string) {
	r.Helper()
	testkit.Eventually(r, time.Minute, fmt.Sprintf("%s to be %s in %T", field, value, req), func() bool {
		probe := oracleRun{round: r.round, fields: map[string]string{}}
		probe.flatten("", "", reflect.ValueOf(r.call(r.conn, req)).Elem())
		for path, got := range probe.fields {
			if strings.HasSuffix(path, field) && got == value {
				return true
			}
		}
		return false
	})
}

// flatten stores the values within v under their paths. It replaces ids, addresses and the clock's times, and drops error messages.
func (r *oracleRun) flatten(path, field string, v reflect.Value) {
	switch {
	case field == "ErrorMessage" || field == "UnknownTags":
	case v.Kind() == reflect.Pointer && v.IsNil():
		r.fields[path] = "null"
	case v.Kind() == reflect.Pointer:
		r.flatten(path, field, v.Elem())
	case v.Kind() == reflect.Struct:
		if strings.HasSuffix(path, "]") {
			r.fields[path] = "present"
		}
		if path != "" && !strings.HasSuffix(path, " ") {
			path += "."
		}
		for i := range v.NumField() {
			r.flatten(path+v.Type().Field(i).Name, v.Type().Field(i).Name, v.Field(i))
		}
	case field == "RecordBatches":
		r.fields[path] = describeBatches(v.Bytes())
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Struct:
		r.flattenList(path, v)
	default:
		r.fields[path] = r.normalize(field, v)
	}
}

// flattenList indexes items by name, since their order has no meaning. It skips Kafka's own topics and those of other rounds.
func (r *oracleRun) flattenList(path string, list reflect.Value) {
	for i := range list.Len() {
		item, name := list.Index(i), ""
		for _, field := range []string{"Topic", "Partition", "Group", "ResourceName", "Name", "Key", "MemberID"} {
			if v := reflect.Indirect(item.FieldByName(field)); v.IsValid() && name == "" {
				name = fmt.Sprint(v)
			}
		}
		if prefix := roundPrefix.FindString(name); prefix != "" && prefix != r.name("") || strings.HasPrefix(name, "__") {
			continue
		}
		at := fmt.Sprintf("%s[%s]", path, r.stable(name))
		for r.fields[at] != "" {
			at = at[:len(at)-1] + "+]" // a repeated name
		}
		r.flatten(at, "", item)
	}
}

func (r *oracleRun) stable(text string) string {
	if alias, ok := r.aliases[text]; ok {
		return alias
	}
	return roundPrefix.ReplaceAllString(text, "")
}

func (r *oracleRun) normalize(field string, v reflect.Value) string {
	switch {
	case strings.HasSuffix(field, "ErrorCode"):
		if v.Int() == 0 {
			return "NONE"
		}
		return kerr.TypedErrorForCode(int16(v.Int())).Message
	case field == "ProducerID" && v.Int() >= 0,
		slices.Contains([]string{"Host", "Port", "ClusterID", "TopicID", "SessionID"}, field) && !v.IsZero() && fmt.Sprint(v) != "-1":
		return "set"
	case field == "TopicID":
		return "0"
	case field == "Timestamp" && v.Int() > oracleTime+time.Hour.Milliseconds():
		return "now"
	case v.Kind() == reflect.String:
		return fmt.Sprintf("%q", r.stable(v.String()))
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		return fmt.Sprintf("%q", r.stable(string(v.Bytes())))
	}
	return fmt.Sprint(v)
}

// describeBatches lists the records of a fetch, whatever their division into batches.
func describeBatches(data []byte) string {
	if data == nil {
		return "null"
	}
	var records []string
	for len(data) > 0 {
		var b kmsg.RecordBatch
		if err := b.ReadFrom(data); err != nil {
			return err.Error()
		}
		for data = data[12+b.Length:]; len(b.Records) > 0; {
			var record kmsg.Record
			length, n := binary.Varint(b.Records)
			if err := record.ReadFrom(b.Records[:n+int(length)]); err != nil {
				return err.Error()
			}
			b.Records = b.Records[n+int(length):]
			records = append(records, fmt.Sprintf("%d@%d:%s=%s%s", b.FirstOffset+int64(record.OffsetDelta),
				b.FirstTimestamp+record.TimestampDelta64-oracleTime, record.Key, record.Value, record.Headers))
		}
	}
	return fmt.Sprint(records)
}
