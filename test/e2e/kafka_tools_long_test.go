//go:build system && long

package e2e

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

const toolPatience = 6 * time.Minute

// TestKafkaTools runs real tools with their default settings plus a login, each on a built-in plan.
func TestKafkaTools(t *testing.T) {
	// Not parallel, because its subtests are: see stack.ReserveCore.
	jars := kafkaPrograms(t) + "/*:" + testkit.Installed(t, "../../bin/kafka-tools")
	s := start(t, stack.Options{Args: []string{"--kafka", "127.0.0.1:0"}})
	for name, tool := range map[string]struct {
		plan string
		test func(kafkaTools)
	}{
		"rsyslog":     {"free", rsyslogShipsAFile},
		"Streams":     {"free", streamsRestoresItsCounts},
		"Debezium":    {"free", connectResumesDebezium},
		"MirrorMaker": {"dedicated-s", mirrorMakerCopiesRecordsAndOffsets},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			created := s.asOperator(t).want(200, "POST /bootstrap", m{"tenant_slug": strings.ToLower(name), "cell": "local", "plan": tool.plan})
			k := &kafkaCluster{T: t, ctx: t.Context(), c: &cluster{system: s, slug: strings.ToLower(name), full: created.text("api_key")}}
			k.client = k.dial(k.c.full)
			tool.test(newKafkaTools(k, jars))
		})
	}
}

// launch starts a program. stop ends it gracefully.
func (k kafkaTools) launch(command ...string) (stop func()) {
	cmd, log := k.kafkaCluster.command(command...), filepath.Join(k.TempDir(), "log")
	out, err := os.Create(log)
	k.ok(err)
	cmd.Stdout, cmd.Stderr = out, out
	k.ok(cmd.Start())
	stop = func() {
		_ = cmd.Process.Signal(syscall.SIGTERM) // it may have ended
		_ = cmd.Wait()                          // a signal ends a JVM with the status 143
	}
	k.Cleanup(func() {
		stop()
		k.ok(out.Close())
		if text, _ := os.ReadFile(log); k.Failed() {
			k.Logf("%s", text[max(0, len(text)-10_000):])
		}
	})
	return stop
}

// settings returns a file with the login, for each of the prefixes, and more lines.
func (k kafkaTools) settings(more string, prefixes ...string) string {
	login, err := os.ReadFile(k.login)
	k.ok(err)
	for _, prefix := range prefixes {
		more += "\n" + prefix + strings.ReplaceAll(string(login), "\n", "\n"+prefix)
	}
	return k.file(more)
}

// await reads a topic from its start until done accepts its records.
func (k kafkaTools) await(topic string, done func([]*kgo.Record) bool) (records []*kgo.Record) {
	k.Helper()
	client := k.dial(k.c.full, kgo.ConsumeTopics(topic), kgo.MetadataMaxAge(5*time.Second), kgo.MetadataMinAge(5*time.Second))
	defer client.Close()
	ctx, cancel := context.WithTimeout(k.ctx, toolPatience)
	defer cancel()
	for !done(records) {
		if records = append(records, client.PollFetches(ctx).Records()...); ctx.Err() != nil {
			k.Fatalf("%s is still incomplete, with %d records", topic, len(records))
		}
	}
	return records
}

func atLeast(n int) func([]*kgo.Record) bool {
	return func(records []*kgo.Record) bool { return len(records) >= n }
}

func rsyslogShipsAFile(k kafkaTools) {
	var lines []string
	for i := range 3000 {
		lines = append(lines, fmt.Sprint("line ", i))
	}
	dir := k.TempDir()
	k.create("logs", 1)
	k.launch("/usr/sbin/rsyslogd", "-n", "-i", filepath.Join(dir, "pid"), "-f", k.file(fmt.Sprintf(`global(workDirectory=%q)
module(load="imfile")
module(load="omkafka")
input(type="imfile" file=%q tag="app")
template(name="plain" type="string" string="%%msg%%")
if $inputname == "imfile" then action(type="omkafka" broker=[%q] topic="logs" template="plain"
  confParam=["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", "sasl.username=any", "sasl.password=%s"])
`, dir, k.file(strings.Join(lines, "\n")+"\n"), k.addr, k.c.full)))
	for deadline := time.Now().Add(toolPatience); k.offsetAt("logs", -1) < 3000; time.Sleep(time.Second) {
		if time.Now().After(deadline) {
			k.Fatalf("%d lines are stored", k.offsetAt("logs", -1))
		}
	}
	k.c.asOperator(k.T).want(200, "PUT /clusters/"+k.c.slug+"/plan", m{"plan": "dedicated-s"}) // deliveries share the rate
	var got []string
	for _, r := range k.await("logs", atLeast(3000)) {
		got = append(got, string(r.Value))
	}
	slices.Sort(got) // only an idempotent producer's order is guaranteed
	if slices.Sort(lines); !slices.Equal(got, lines) {
		k.Errorf("the %d records are not the file's lines", len(got))
	}
}

// Each run has a new state folder, so the second must restore its counts from the changelogs.
func streamsRestoresItsCounts(k kafkaTools) {
	for _, topic := range []string{"words", "counts", "daily"} {
		k.create(topic, 2)
	}
	want, at := map[string]string{}, time.Now()
	for run := 1; run <= 2; run++ {
		for i, word := range []string{"ant", "bee", "bee", "cat", "cat", "cat"} {
			k.ok(k.client.ProduceSync(k.ctx, &kgo.Record{Topic: "words", Partition: int32(i % 2), Value: []byte(word), Timestamp: at}).FirstErr())
			want[word] = strconv.Itoa(run * int(1+word[0]-'a'))
		}
		stop := k.launch(javaCommand(k.dir, "StreamsCount", k.settings("application.id=count\nbootstrap.servers="+k.addr+"\nstate.dir="+k.TempDir(), ""))...)
		for _, topic := range []string{"counts", "daily"} {
			k.await(topic, func(records []*kgo.Record) bool {
				got := map[string]string{}
				for _, r := range records {
					got[string(r.Key)] = string(r.Value)
				}
				return maps.Equal(got, want)
			})
		}
		stop()
	}
}

// The second worker finds the connector and its position in Connect's own topics.
func connectResumesDebezium(k kafkaTools) {
	db, err := pgx.Connect(k.ctx, pgtest.NewServer(k, nil, "wal_level=logical").DSN())
	k.ok(err)
	defer func() { k.ok(db.Close(k.ctx)) }()
	exec := func(sql string) {
		_, err := db.Exec(k.ctx, sql)
		k.ok(err)
	}
	exec("CREATE TABLE orders (id integer PRIMARY KEY); INSERT INTO orders VALUES (1), (2)")
	api := testkit.FreeAddr(k)
	worker := javaCommand(k.dir, "org.apache.kafka.connect.cli.ConnectDistributed", k.settings(`bootstrap.servers=`+k.addr+`
group.id=connect
config.storage.topic=connect-configs
offset.storage.topic=connect-offsets
status.storage.topic=connect-status
key.converter=org.apache.kafka.connect.json.JsonConverter
value.converter=org.apache.kafka.connect.json.JsonConverter
plugin.discovery=service_load
listeners=http://`+api, "", "producer.", "consumer."))
	stop := k.launch(worker...)
	connector := fmt.Sprintf(`{"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput", "topic.prefix": "shop",
		"database.hostname": "127.0.0.1", "database.port": "%d", "database.user": %q, "database.password": %q, "database.dbname": %q}`,
		db.Config().Port, db.Config().User, db.Config().Password, db.Config().Database)
	testkit.Eventually(k, toolPatience, "Connect to accept the connector", func() bool {
		req, err := http.NewRequestWithContext(k.ctx, http.MethodPut, "http://"+api+"/connectors/shop/config", strings.NewReader(connector))
		k.ok(err)
		req.Header.Set("Content-Type", "application/json")
		resp, err := http.DefaultClient.Do(req)
		return err == nil && resp.Body.Close() == nil && resp.StatusCode < 300
	})
	const topic = "shop.public.orders"
	k.await(topic, atLeast(2))
	exec("INSERT INTO orders VALUES (3)")
	k.await(topic, atLeast(3))
	stop()
	exec("INSERT INTO orders VALUES (4)")
	k.launch(worker...)

	var got []string
	for _, r := range k.await(topic, atLeast(4)) {
		change := decode[struct {
			Payload struct {
				Op    string
				After struct{ ID int }
			}
		}](k.T, r.Value).Payload
		got = append(got, fmt.Sprint(change.Op, change.After.ID))
	}
	if want := []string{"r1", "r2", "c3", "c4"}; !slices.Equal(got, want) {
		k.Errorf("the changes are %v, want %v", got, want)
	}
}

// It runs the guide's recipe. The source's topic has the three settings that Queengate refuses.
func mirrorMakerCopiesRecordsAndOffsets(k kafkaTools) {
	apache, err := launch.Kafka(k.ctx, kafkaPrograms(k.T), k.TempDir(), launch.SmallJVM...)
	k.ok(err)
	k.Cleanup(apache.Kill)
	source := &kafkaCluster{T: k.T, ctx: k.ctx, c: &cluster{system: &system{proc: apache}, full: apache.Credentials.APIKey}}
	source.client = source.dial(source.c.full)
	topic := kmsg.CreateTopicsRequestTopic{Topic: "orders", NumPartitions: 2, ReplicationFactor: 1, Configs: []kmsg.CreateTopicsRequestTopicConfig{
		{Name: "retention.bytes", Value: new("1000000000")}, {Name: "retention.ms", Value: new("31536000000")}, {Name: "max.message.bytes", Value: new("10485760")},
	}}
	created := kafkaRequest[*kmsg.CreateTopicsResponse](source, source.client, &kmsg.CreateTopicsRequest{TimeoutMillis: 60_000, Topics: []kmsg.CreateTopicsRequestTopic{topic}})
	k.wantCode("create the source's topic", created.Topics[0].ErrorCode, nil)
	for i := range 200 {
		k.ok(source.client.ProduceSync(k.ctx, &kgo.Record{Topic: "orders", Partition: int32(i % 2), Key: []byte("k"), Value: []byte(strconv.Itoa(i))}).FirstErr())
	}
	testkit.Eventually(k, toolPatience, "the source's commits", func() bool {
		// This request makes Kafka create its topic of offsets.
		kafkaRequest[*kmsg.FindCoordinatorResponse](source, source.client, &kmsg.FindCoordinatorRequest{CoordinatorKey: "done", CoordinatorKeys: []string{"done"}})
		return source.commit("done", "", -1, "orders", 100) == 0 && source.commit("behind", "", -1, "orders", 60) == 0
	})

	guide, err := os.ReadFile("../../docs/guides/kafka-tools.md")
	k.ok(err)
	recipe := strings.NewReplacer("KAFKA_HOST:9092", apache.Credentials.KafkaAddr, "HOST:9093", k.addr, `"KEY"`, `"`+k.c.full+`"`, "SASL_SSL", "SASL_PLAINTEXT").
		Replace(string(regexp.MustCompile("(?s)```properties\n(# mirror.properties.*?)```").FindSubmatch(guide)[1]))
	k.launch(javaCommand(k.dir, "org.apache.kafka.connect.mirror.MirrorMaker",
		newKafkaTools(source, k.dir).settings(recipe+"offset-syncs.topic.replication.factor=1\nqueengate.plugin.discovery=service_load", "kafka."), "--clusters", "queengate")...)

	for _, r := range k.await("orders", atLeast(200)) {
		if want := strconv.Itoa(int(2*r.Offset) + int(r.Partition)); string(r.Value) != want || string(r.Key) != "k" {
			k.Fatalf("offset %d of partition %d is %s=%s, want k=%s", r.Offset, r.Partition, r.Key, r.Value, want)
		}
	}
	testkit.Eventually(k, toolPatience, "the groups' offsets", func() bool {
		time.Sleep(time.Second) // faster polls would use up the plan's request rate
		return k.committed("done") == 100 && k.committed("behind") > 0
	})
	if offset := k.committed("behind"); offset > 60 {
		k.Errorf("the group that had read 60 records continues at %d", offset)
	}
}
