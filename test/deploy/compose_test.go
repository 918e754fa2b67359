//go:build deploy

package deploy

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

const inCompose = "cd deploy/compose"

// save writes the first group of a pattern's match in a command's output to a file in $WORK.
func (e *engine) save(t *testing.T, name, pattern, output string) {
	t.Helper()
	m := regexp.MustCompile(pattern).FindStringSubmatch(output)
	if m == nil {
		t.Fatalf("no %s in the output:\n%s", name, output)
	}
	if err := os.WriteFile(e.dir+"/"+name, []byte(m[1]), 0o600); err != nil {
		t.Fatal(err)
	}
}

// saveCredentials reads the output of bootstrap and operator.
func (e *engine) saveCredentials(t *testing.T, output string) {
	t.Helper()
	e.save(t, "key", `(?s)"name": "full".*?"key": "(.+?)"`, output)
	e.save(t, "password", `"password": "(.+?)"`, output)
}

func TestContainersQuickStart(t *testing.T) {
	e := startEngine(t)
	// Only Docker and a few POSIX commands are on the path: no OpenSSL, curl or jq.
	start := `PATH=$WORK/path ` + blocksOf(t, read(t, repository+"README.md"), "With Docker", "sh")[0]
	out := e.run(t, `check_out "$SOURCE"
		mkdir $WORK/path && ln -s $(which dirname mkdir chmod cat rm od tr sed grep sleep) $WORK/path/
		printf '#!/bin/sh\nPATH=%q exec docker "$@"\n' "$PATH" > $WORK/path/docker && chmod +x $WORK/path/docker`,
		start, "# prints: http://127.0.0.1:8080/dashboard/", "# prints: Hello, Queengate")
	t.Log(out[strings.Index(out, "  dashboard"):])
	e.save(t, "key", `API key +(\S+)`, out)
	e.save(t, "password", `password +(\S+)`, out)
	e.run(t, start, `# prints: API key    unchanged
		log_in http://127.0.0.1:8080 admin@queengate.localhost
		sdk_packages http://127.0.0.1:8080
		api 'pop/queue/hello?batch=10' | jq -c '[.messages[].data]'   # prints: [{"greeting":"Hello, Queengate"}]`)
}

// TestContainersCompose follows the manual through the life of one stack. Each step builds on those before it.
func TestContainersCompose(t *testing.T) {
	e := startEngine(t)
	for _, step := range []struct {
		name string
		run  func(*testing.T, *engine)
	}{
		{"first start", firstStart},
		{"temporary files", temporaryFiles},
		{"killed brokers", killBrokers},
		{"Redis in protected mode", protectRedis},
		{"HTTPS", serveHTTPS},
		{"Kafka", useKafka},
		{"secret rotation", rotateSecrets},
		{"down and up", downAndUp},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.run(t, e) }) {
			return
		}
	}
}

func firstStart(t *testing.T, e *engine) {
	e.saveCredentials(t, e.run(t, `check_out "$SOURCE"`, blocks(t, "deploying.md", "Compose: one machine")[0]))
	e.run(t, inCompose, `
		log_in http://127.0.0.1:8080 you@example.com
		everywhere retry api resources/queues
		GATEWAY=http://127.0.0.1:8080 push one; push two
		everywhere messages one two
		docker compose exec gateway-2 queengate probe   # prints: 2 gateways
		before=$(docker compose ps -q | sort)
		docker compose run --rm --no-deps bootstrap   # prints: "keys": []
		test "$before" = "$(docker compose ps -q | sort)"`)
}

// Podman mounts a /tmp in read-only containers by itself, so a successful write would prove nothing.
func temporaryFiles(t *testing.T, e *engine) {
	e.run(t, inCompose, `for service in broker-1 gateway-1; do
			pid=$(docker inspect -f '{{.State.Pid}}' $(docker compose ps -q $service))
			grep -E ' /tmp tmpfs rw,.*size=1048576k' /proc/$pid/mounts
			test $(stat -c %a /proc/$pid/root/tmp) = 1777
			grep -E "Max open files +$MAX_OPEN_FILES" /proc/$pid/limits
		done`)
}

func killBrokers(t *testing.T, e *engine) {
	t.Log(e.run(t, inCompose, `start_traffic
		for broker in broker-{1,2,3}; do
			docker compose kill $broker 2>/dev/null
			await_traffic
			docker compose up -d --no-deps --wait $broker 2>/dev/null
		done
		stop_traffic`))
}

func protectRedis(t *testing.T, e *engine) {
	e.run(t, inCompose, `docker compose exec redis redis-cli config set protected-mode yes
		docker compose exec redis redis-cli client kill type normal
		logged() { docker compose logs gateway-1 | grep 'Redis runs in protected mode'; }
		retry logged
		docker compose exec gateway-1 queengate probe   # prints: Redis runs in protected mode
		docker compose exec redis redis-cli config set protected-mode no
		recovered() { docker compose exec gateway-1 queengate probe | grep '2 gateways'; }
		retry recovered`)
}

func serveHTTPS(t *testing.T, e *engine) {
	e.run(t, inCompose, "start_pebble", commands(t, "deploying.md", "HTTPS and Kafka"), `
		await_certificates
		log_in https://mq.example.com you@example.com
		request -o /dev/null -w '%{redirect_url}' http://mq.example.com/dashboard/   # prints: https://mq.example.com/dashboard/
		everywhere messages one two
		GATEWAY=http://127.0.0.1:8080 messages one two`)
}

func useKafka(t *testing.T, e *engine) {
	// kcat cannot be told an address for a name, so it gets a hosts file of its own.
	e.run(t, `echo 127.0.0.1 demo.mq.example.com > $WORK/hosts
		kcat() {
			unshare --mount sh -c 'mount --bind $WORK/hosts /etc/hosts && exec timeout 120 kcat "$@"' - -b demo.mq.example.com:9093 \
				-X security.protocol=SASL_SSL -X ssl.ca.location=$WORK/ca.pem -X ssl.endpoint.identification.algorithm=https \
				-X sasl.mechanism=PLAIN -X sasl.username=any -X sasl.password=$(<$WORK/key) "$@"
		}
		echo '"three"' | kcat -P -t checks
		kcat -G billing -X auto.offset.reset=earliest -e -q checks | xargs   # prints: one two three
		messages one two three`)
}

func rotateSecrets(t *testing.T, e *engine) {
	e.run(t, inCompose, "cp -a secrets $WORK/old-secrets && rm $WORK/old-secrets/prometheus.key") // queenctl rotates that one
	for line := range strings.Lines(commands(t, "key-rotation.md", "With Compose")) {
		t.Log(line, e.run(t, inCompose, "start_traffic", "{", line, "} 2>$WORK/log || { cat $WORK/log; false; }", `
			stop_traffic; none_refused
			everywhere messages one two three >/dev/null`))
	}
	e.run(t, inCompose, `for name in $(ls $WORK/old-secrets); do must_fail cmp -s secrets/$name $WORK/old-secrets/$name; done
		before=$(cat secrets/*); ./secrets.sh; test "$before" = "$(cat secrets/*)"
		must_fail docker compose exec postgres psql "$(<$WORK/old-secrets/postgres.dsn)" -c ''   # prints: password authentication failed
		log_in https://mq.example.com you@example.com`)
}

func downAndUp(t *testing.T, e *engine) {
	e.run(t, inCompose, `next() { api 'pop/queue/checks?consumerGroup=kept&subscriptionMode=all&autoAck=true&batch=1' | jq -c '[.messages[].data]'; }
		next   # prints: ["one"]
		docker compose stop postgres
		degraded() { local health; health=$(docker compose exec broker-1 queengate probe) && grep -q '"status":"degraded"' <<<"$health"; }
		retry degraded # a broker with a spool stays ready
		api push --json '{"items": [{"queue": "checks", "payload": "spooled"}]}'   # prints: "buffered"
		docker compose down
		test -z "$(docker compose ps -aq)"
		docker compose up -d --wait
		everywhere retry messages one two three spooled
		next   # prints: ["two"]
		log_in https://mq.example.com you@example.com`)
}

// TestContainersUpgrade sets a stack with HTTPS up from the previous release's files and manual.
func TestContainersUpgrade(t *testing.T) {
	e := startEngine(t)
	e.setUpRelease(t, previousStatic, "sh")
	out := e.run(t, `start_traffic; check_out "$SOURCE"`, commands(t, "upgrading.md", "With Compose"), `
		# Under podman, compose run --rm succeeds even if the command fails.
		# prints: gateway schema is up to date
		stop_traffic; none_refused
		for service in broker-{1,2,3} gateway-{1,2}; do
			test $(docker inspect -f '{{.Image}}' $(docker compose ps -q $service)) = $(docker inspect -f '{{.Id}}' $image)
		done
		everywhere messages one
		log_in https://mq.example.com you@example.com`)
	t.Log(regexp.MustCompile(`traffic: .*`).FindString(out))
}

// setUpRelease starts a stack with HTTPS from a release's files and manual, whose commands are in blocks of this language.
func (e *engine) setUpRelease(t *testing.T, tree, language string) {
	t.Helper()
	setup := blocksOf(t, read(t, tree+"/docs/operations/deploying.md"), "Compose: one machine", language)
	e.saveCredentials(t, e.run(t, "check_out "+tree, setup[0], setup[1], "start_pebble", setup[2]))
	e.run(t, "await_certificates; push one")
}

func TestContainersUpgradeFromAnOlderRelease(t *testing.T) {
	e := startEngine(t)
	e.setUpRelease(t, keylessStatic, "shell")
	e.run(t, inCompose, blocks(t, "upgrading.md", "From an older release")[1])
	e.run(t, `check_out "$SOURCE"`, inCompose, blocks(t, "deploying.md", "HTTPS and Kafka")[0],
		"cd ../..", commands(t, "upgrading.md", "With Compose"), `
		# prints: gateway schema is up to date
		everywhere retry messages one
		log_in https://mq.example.com you@example.com`)
	// This stack has no storage key yet, so its certificates depend on the cell key.
	e.run(t, inCompose, `must_fail grep . secrets/acme.storage_keys
		./secrets.sh rotate cell.key
		everywhere messages one`)
}
