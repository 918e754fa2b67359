# Does the work of Kubernetes that podman kube play lacks: controllers, service names, secret volumes, and HTTP probes.

start_databases() {
	podman network create --subnet 10.99.0.0/24 chart
	echo secret >"$WORK/postgres.password"
	podman run -d --name postgres --network chart --ip 10.99.0.2 -v "$WORK/postgres.password:/password:ro" --env=POSTGRES_{USER,DB}=queen \
		-e POSTGRES_PASSWORD_FILE=/password -e POSTGRES_INITDB_ARGS=--encoding=UTF8 postgres:17-bookworm postgres -c max_connections=200
	podman run -d --name redis --network chart --ip 10.99.0.3 redis:7-bookworm
	retry podman exec postgres pg_isready --host 127.0.0.1
}

# kubectl keeps secrets in a file, and runs commands in the first gateway.
kubectl() {
	case "$*" in
	"create secret "*) command kubectl "$@" --dry-run=client -o json >>"$WORK/secrets" ;;
	"-n default exec statefulset/queengate-gateway -- "*) podman exec queengate-gateway-0-gateway "${@:6}" ;;
	*) return 1 ;;
	esac
}

# helm install ARGUMENTS... renders the objects and the notes into files.
helm() {
	command helm "$@" --dry-run=client -o json >"$WORK/release"
	jq -r .info.notes "$WORK/release" >"$WORK/notes"
	jq -r '.manifest, "---", .hooks[].manifest' "$WORK/release" | command kubectl annotate --local -f - played=yes -o json >"$WORK/objects"
}

# manifest POD prints a pod of a StatefulSet or Job. Podman 4.3 publishes every port, so only 8080 is kept, as 808N for
# gateway N. It mounts secrets without decoding them, so they become ConfigMaps. It would run the liveness probe with a curl
# in the image, so that is left out.
manifest() {
	jq -c --arg pod "$1" --slurpfile secrets "$WORK/secrets" '
		select(.spec.template and .metadata.name == ($pod | sub("-[0-9]+$"; ""))) | .spec as $set | .spec.template |
		(.spec.volumes[] | select(.secret) | .secret as $volume |
			([$secrets[] | select(.metadata.name == $volume.secretName)][0].data // error("no secret \($volume.secretName)")) as $data |
			{apiVersion: "v1", kind: "ConfigMap", metadata: {name: "\($pod)-\(.name)"},
				data: (if $volume.items then [$volume.items[] | {(.path): ($data[.key] // error("no key \(.key)"))}] | add else $data end | map_values(@base64d))}),
		({apiVersion: "v1", kind: "Pod"} + . | .metadata.name = $pod |
			.spec.volumes |= map(if .secret then {name, configMap: {name: "\($pod)-\(.name)", optional: false}} else . end) |
			.spec.volumes += [$set.volumeClaimTemplates[]?.metadata.name | {name: ., persistentVolumeClaim: {claimName: "\(.)-\($pod)"}}] |
			.spec.containers[].ports |= [.[]? | select(.containerPort == 8080) | .hostPort = 8080 + ($pod[-1:] | tonumber)] |
			del(.spec.containers[].livenessProbe))' "$WORK/objects" | sed 's/^/---\n/'
}

address() { podman inspect -f '{{.NetworkSettings.Networks.chart.IPAddress}}' "$(podman pod inspect -f '{{.InfraContainerID}}' "$1")"; }

# play POD starts a pod under the names that its headless service would give it.
play() {
	local service=${1%-*}
	manifest "$1" >"$WORK/pod.yaml"
	podman kube play --quiet --network "chart:alias=$service,alias=$1.$service.default.svc" "$WORK/pod.yaml"
}

# probes POD waits until each of the pod's probes passes.
probes() {
	local targets
	targets=$(jq -r --arg set "${1%-*}" 'select(.spec.template and .metadata.name == $set) | .spec.template.spec.containers[] | .ports as $ports |
		(.startupProbe, .livenessProbe, .readinessProbe).httpGet | . as $get | "\($ports[] | select(.name == $get.port).containerPort)\(.path)"' "$WORK/objects")
	test "$(wc -w <<<"$targets")" = 3
	for target in $targets; do retry curl -fsS --noproxy '*' "http://$(address "$1"):$target"; done
}
