package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// TestKafkaClients runs the programs of test/clients/kafka, which make test/clients installs. Each creates the topic t, writes
// 100 records, and consumes in the group g until it has read 200. The second hundred arrive after a database outage.
func TestKafkaClients(t *testing.T) {
	t.Parallel()
	dir := os.Getenv("QUEENGATE_TEST_KAFKA_CLIENTS")
	if dir == "" {
		t.Skip("make test/clients installs the clients")
	}
	for name, command := range map[string][]string{
		"java":         {"java", "-XX:TieredStopAtLevel=1", "-cp", dir + ":" + dir + "/*", "JavaClient"},
		"kafka-python": {"env", "PYTHONPATH=" + filepath.Join(dir, "python"), "python3", "../../../clients/kafka/python_client.py"},
		"kafka-go":     {filepath.Join(dir, "goclients"), "kafka-go"},
		"sarama":       {filepath.Join(dir, "goclients"), "sarama"},
		"sarama-2.8":   {filepath.Join(dir, "goclients"), "sarama-2.8"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := start(t, t.TempDir(), "--postgres", migratedDSN(t), "--kafka", "127.0.0.1:0")
			k := newKafkaCluster(t, s.newCluster(t, ""))
			cmd, ended := k.command(command...), make(chan struct{})
			var output []byte
			var err error
			go func() {
				defer close(ended)
				output, err = cmd.CombinedOutput()
			}()
			testkit.Eventually(t, 3*time.Minute, "the first commit", func() bool {
				select {
				case <-ended:
					t.Fatalf("the client ended early: %v\n%s", err, output)
				default:
				}
				return k.committed("g") == 100
			})

			elsewhere, database := &system{db: pgtest.New(t)}, s.db.Config().ConnConfig.Database
			allow := "ALTER DATABASE " + pgx.Identifier{database}.Sanitize() + " ALLOW_CONNECTIONS "
			elsewhere.exec(t, allow+"false")
			elsewhere.exec(t, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = $1", database)
			time.Sleep(4 * time.Second) // the length of the outage: longer than the clients' heartbeat interval
			elsewhere.exec(t, allow+"true")

			k.fill("t", 0, 100)
			if <-ended; err != nil {
				t.Fatalf("%v\n%s", err, output)
			}
			if got := k.committed("g"); got != 200 {
				t.Errorf("the group committed %d\n%s", got, output)
			}
		})
	}
}

// command returns a program with the cluster's address and key in its environment.
func (k *kafkaCluster) command(command ...string) *exec.Cmd {
	cmd := exec.CommandContext(k.ctx, command[0], command[1:]...)
	cmd.Dir = "testdata/kafka"
	cmd.Env = append(os.Environ(), "KAFKA="+k.c.proc.Credentials.KafkaAddr, "KEY="+k.c.full, "CA_FILE="+k.c.proc.Credentials.CAFile)
	return cmd
}

// run runs such a program, and returns its standard output.
func (k *kafkaCluster) run(input string, command ...string) string {
	k.Helper()
	var stderr strings.Builder
	cmd := k.command(command...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &stderr
	out, err := cmd.Output()
	if err != nil {
		k.Fatalf("%s: %v\n%s%s", command[0], err, out, &stderr)
	}
	return string(out)
}

func kafkaWithKcat(k *kafkaCluster) {
	kcat := func(input string, args ...string) string {
		k.Helper()
		return k.run(input, append([]string{
			"kcat", "-b", k.c.proc.Credentials.KafkaAddr, "-X", "security.protocol=SASL_SSL", "-X", "ssl.ca.location=" + k.c.proc.Credentials.CAFile,
			"-X", "sasl.mechanism=PLAIN", "-X", "sasl.username=any", "-X", "sasl.password=" + k.c.full,
		}, args...)...)
	}
	var want string
	for _, codec := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
		lines := strings.Repeat(codec+":"+strings.Repeat("value ", 20)+"\n", 20)
		kcat(lines, "-P", "-t", "t", "-K:", "-z", codec, "-X", "enable.idempotence=true")
		want += lines
	}
	if got := kcat("", "-G", "g", "-X", "auto.offset.reset=earliest", "-e", "-K:", "t"); got != want || k.committed("g") != 100 {
		k.Errorf("the group committed %d and read:\n%s", k.committed("g"), got)
	}
}

// Debian's packages are visible only to Debian's interpreter, which need not be first in PATH.
func kafkaWithPython(k *kafkaCluster) { k.run("", "/usr/bin/python3", "confluent.py") }

func kafkaWithKafkaJS(k *kafkaCluster) {
	if _, err := os.Stat("testdata/kafka/node_modules"); err != nil && os.Getenv("QUEENGATE_TEST_BIN") == "" {
		k.Skip("kafkajs is not installed; make test installs it")
	}
	k.run("", "node", "kafkajs.mjs")
}
