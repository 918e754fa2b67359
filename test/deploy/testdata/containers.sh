# What the container tests do between the manual's commands. $WORK/key holds the key of the cluster demo.
. "$SOURCE/test/deploy/testdata/checks.sh"

image=$COMPOSE_PROJECT_NAME:local
pebble=$COMPOSE_PROJECT_NAME-pebble

# The engine's hard limit may be below the default.
export MAX_OPEN_FILES=4096

# check_out FOLDER copies a source tree over the checkout, as git pull would. The copy differs in the image's name, in the
# CA, and in resource limits: podman's default nproc, and the previous release's fixed nofile, may be above the hard limits.
check_out() {
	git -C "$1" ls-files -z --cached --others --exclude-standard | tar -C "$1" -c --null --ignore-failed-read -T - | tar -C "$WORK/checkout" -x
	mkdir -p "$WORK/checkout/bin"
	cp -a "$1/bin/stage" "$WORK/checkout/bin/"
	local compose=$WORK/checkout/deploy/compose
	sed -i "s/queengate:local/$image/; s/\(soft\|hard\): 262144/\1: $MAX_OPEN_FILES/g" "$compose/compose.yaml"
	sed -i 's/^  ulimits:$/&\n    nproc: 4096/' "$compose/compose.yaml"
	[ -e "$WORK/pebble" ] || prepare_pebble
	printf '  QUEENGATE_ACME_CA: https://pebble:14000/dir\n  QUEENGATE_ACME_CA_ROOT: %s\n' "$(jq -Rs . "$WORK/pebble/cert.pem")" |
		sed -i '/QUEENGATE_ACME_EMAIL/r /dev/stdin' "$compose/compose.https.yaml"
}

prepare_pebble() {
	mkdir "$WORK/pebble"
	cp "$QUEENGATE_TEST_CACHE/pebble" "$WORK/pebble/"
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -addext subjectAltName=DNS:pebble,IP:127.0.0.1 \
		-keyout "$WORK/pebble/key.pem" -out "$WORK/pebble/cert.pem" 2>/dev/null
	echo '{"pebble": {"listenAddress": ":14000", "managementListenAddress": ":15000", "httpPort": 80, "tlsPort": 443, "keyAlgorithm": "ecdsa",
		"certificate": "/pebble/cert.pem", "privateKey": "/pebble/key.pem", "profiles": {"default": {"validityPeriod": 7776000}}}}' >"$WORK/pebble/config.json"
	chmod -R a+rX "$WORK/pebble"
}

# start_pebble starts a CA that validates names through the published ports 80 and 443, as a public one would.
start_pebble() {
	local network=${COMPOSE_PROJECT_NAME}_edge host
	host=$(docker inspect "$COMPOSE_PROJECT_NAME-gateway-1-1" | jq -er ".[0].NetworkSettings.Networks[\"$network\"].Gateway")
	docker run -d --name "$pebble" --network "$network" --network-alias pebble --add-host={,demo.}mq.example.com:"$host" -p 127.0.0.1:15000:15000 \
		-v "$WORK/pebble:/pebble:ro" -e PEBBLE_VA_NOSLEEP=1 -e PEBBLE_WFE_NONCEREJECT=0 --entrypoint /pebble/pebble "$image" -config /pebble/config.json
	retry curl -fsS --cacert "$WORK/pebble/cert.pem" -o "$WORK/ca.pem" https://127.0.0.1:15000/roots/0
}

# await_certificates waits for both names, and then stops the CA, so that a lost certificate cannot be replaced unnoticed.
await_certificates() {
	retry request -fo /dev/null https://mq.example.com/dashboard/
	GATEWAY=https://demo.mq.example.com retry api resources/queues
	echo https://demo.mq.example.com >"$WORK/gateway-1"
	docker rm -f "$pebble"
}

# request ARGUMENTS... is curl for which the public names lead to this machine.
request() {
	local options=(-sS --max-time 60 --noproxy '*' --connect-to ::127.0.0.1:)
	[ ! -e "$WORK/ca.pem" ] || options+=(--cacert "$WORK/ca.pem")
	curl "${options[@]}" "$@"
}

gateways() { cat "$WORK/gateway-1" 2>/dev/null || echo http://127.0.0.1:8080; echo http://127.0.0.1:8081; }

# api PATH ARGUMENTS... calls the cluster through $GATEWAY, by default the second one.
api() { request --fail-with-body "${GATEWAY:-http://127.0.0.1:8081}/api/v1/$1" -H "Authorization: Bearer $(<"$WORK/key")" "${@:2}"; }

# push TEXT waits until a message is in the queue checks. A broker on a busy machine may spool it first.
push() {
	api push --json '{"items": [{"queue": "checks", "payload": "'"$1"'"}]}' | grep -E '"(queued|buffered)"'
	stored() { api "pop/queue/checks?consumerGroup=g$RANDOM$RANDOM&subscriptionMode=all&batch=100" | grep -F "\"data\":\"$1\""; }
	retry stored "$1"
}

# everywhere COMMAND... runs a command for each gateway.
everywhere() { for gateway in $(gateways); do GATEWAY=$gateway "$@"; done; }

# log_in ORIGIN EMAIL checks the password in $WORK/password, and that the dashboard's script is served.
log_in() {
	request -f -c "$WORK/cookies" "$1/auth/login" --json "{\"email\": \"$2\", \"password\": \"$(<"$WORK/password")\"}"
	grep -q HttpOnly "$WORK/cookies"
	request -f "$1/dashboard/" | grep '<script'
}

# start_traffic pushes numbers to a new queue until stop_traffic. Like a client behind a load balancer, it repeats a failed push
# at the other gateway. Error responses are kept in $WORK/refused.
start_traffic() {
	queue=traffic-$RANDOM
	: >"$WORK/refused" >"$WORK/pushed"
	touch "$WORK/running"
	(
		trap - ERR
		for ((n = 1; ; n++)); do
			[ -e "$WORK/running" ] || exit 0
			for gateway in $(gateways | shuf); do
				status=0
				response=$(GATEWAY=$gateway api push --json '{"items": [{"queue": "'$queue'", "transactionId": "'$n'", "payload": '$n'}]}' 2>&1) || status=$?
				[ $status != 22 ] || echo "$response" >>"$WORK/refused"
				[ $status != 0 ] || { echo $n >>"$WORK/pushed" && break; }
			done
			sleep 0.2
		done
	) >/dev/null 2>&1 &
	traffic=$!
	trap 'rm -f "$WORK/running"' EXIT
	await_traffic
}

# await_traffic waits for three more successful pushes.
await_traffic() {
	local want=$(($(wc -l <"$WORK/pushed") + 3))
	retry awk -v want=$want 'END { exit NR < want }' "$WORK/pushed"
}

# stop_traffic checks that every acknowledged push is stored once.
stop_traffic() {
	await_traffic
	rm "$WORK/running"
	wait "$traffic"
	: >"$WORK/popped"
	all_popped() {
		api "pop/queue/$queue?consumerGroup=check&subscriptionMode=all&autoAck=true&batch=500" | jq '.messages[].data' >>"$WORK/popped"
		[ -z "$(comm -23 <(sort "$WORK/pushed") <(sort "$WORK/popped"))" ]
	}
	retry all_popped
	test -z "$(sort "$WORK/popped" | uniq -d)"
	echo "traffic: $(wc -l <"$WORK/pushed") pushes stored, $(grep -c '^curl' "$WORK/refused" || true) error responses"
}

none_refused() { [ ! -s "$WORK/refused" ] || { cat "$WORK/refused" && return 1; }; }

container_logs() {
	docker ps -a
	for container in $(docker ps -a --format '{{.Names}}' | grep -E "^($COMPOSE_PROJECT_NAME|queengate-(broker|gateway)-.-|queengate-migration-)" | grep -v infra || true); do
		echo "--- $container"
		docker logs "$container" 2>&1 | grep -v '"level":"INFO"' | tail -n 6 | cut -c 1-400 || true
	done
}

remove_stack() {
	docker rm -f "$pebble" || true
	(cd / && docker compose -p "$COMPOSE_PROJECT_NAME" down --volumes --timeout 0)
	docker rmi "$image" || true
}
