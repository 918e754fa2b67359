//go:build deploy

package deploy

import (
	"regexp"
	"strings"
	"testing"
)

// TestContainersChartPods runs the chart's pods with podman kube play, also on a machine that has Docker.
func TestContainersChartPods(t *testing.T) {
	e := startPodman(t)
	readme := blocksOf(t, read(t, repository+"deploy/helm/queengate/README.md"), "Chart", "sh")[0]
	const pods = `. "$SOURCE/test/deploy/testdata/pods.sh"`
	e.run(t, `check_out "$SOURCE"`, pods, "start_databases",
		regexp.MustCompile(`'postgres://.*'`).ReplaceAllString(readme, "'postgres://queen:secret@postgres/queen?sslmode=disable'"), `
		kubectl create secret generic queengate-redis --from-literal=url=redis://redis:6379/0
		helm install queengate deploy/helm/queengate --set secrets.redis.name=queengate-redis
		(cd deploy/compose && ./secrets.sh && docker compose build)
		podman tag $image $(jq -r 'select(.kind == "Job") | .spec.template.spec.containers[0].image' $WORK/objects)

		play queengate-migration
		test "$(podman wait queengate-migration-migrate)" = 0
		for pod in queengate-broker-{0,1,2} queengate-gateway-{0,1}; do play $pod; done
		for pod in queengate-broker-{0,1,2} queengate-gateway-{0,1}; do probes $pod; done`)

	// The commands that the chart prints after an installation.
	notes := strings.ReplaceAll(read(t, e.dir+"/notes"), "\\\n", "")
	e.saveCredentials(t, e.run(t, append([]string{pods}, regexp.MustCompile(`kubectl -n \S+ exec .*`).FindAllString(notes, -1)...)...))
	t.Log(e.run(t, pods, `
		everywhere retry api resources/queues >/dev/null
		push one; everywhere messages one
		meshed() { curl -sS --noproxy '*' http://$(address queengate-broker-0):9090/metrics | grep -E '^queengate_mesh_peers.* 2$'; }
		retry meshed
		log_in http://127.0.0.1:8080 you@example.com >/dev/null

		podman stop postgres
		degraded() { local health; health=$(podman exec queengate-broker-0-broker queengate probe) && grep -q '"status":"degraded"' <<<"$health"; }
		retry degraded # a broker with a spool stays ready
		api push --json '{"items": [{"queue": "checks", "payload": "spooled"}]}'   # prints: "buffered"
		for pod in queengate-broker-{0,1,2}; do
			podman stop --time 60 $pod-broker
			test "$(podman inspect -f '{{.State.ExitCode}}' $pod-broker)" = 0
			podman pod rm --force $pod
		done
		podman start postgres
		for pod in queengate-broker-{0,1,2}; do play $pod; done
		everywhere retry messages one spooled`))
}
