# What the tests check between the manual's commands. ~/key holds the key of the cluster acme.

# api PATH ARGUMENTS... calls the cluster once the gateway is ready. It does not retry, so that a refusal fails the test.
api() {
	curl -fs --retry 60 --retry-delay 1 --retry-all-errors -o /dev/null http://127.0.0.1:9090/readyz
	curl -sS --fail-with-body "https://${on_cluster:-acme}.mq.example.com/api/v1/$1" -H "Authorization: Bearer ${on_key:-$(<~/key)}" "${@:2}"
}

# on CLUSTER KEY COMMAND... runs one of these functions for another cluster.
on() { on_cluster=$1 on_key=$2 "${@:3}"; }

# push TEXT stores a message in the queue checks.
push() { api push --json '{"items": [{"queue": "checks", "payload": "'"$1"'"}]}' | grep '"queued"'; }

# messages TEXT... checks that the queue holds exactly these messages.
messages() {
	local got
	got=$(api "pop/queue/checks?consumerGroup=g$RANDOM$RANDOM&subscriptionMode=all&batch=100&wait=true&timeout=20000" | jq -r '[.messages[].data] | join(" ")')
	[ "$got" = "$*" ] || { echo "the queue holds '$got', want '$*'" && return 1; }
}

# archive waits until the archive has all WAL that was written so far.
archive() { retry test -e "/backup/wal/$(runuser -u postgres -- psql -Atc 'SELECT pg_walfile_name(pg_switch_wal())').gz"; }

# sdk_packages ORIGIN checks that a gateway serves the SDK packages and queenctl. A ZIP file has its file names in clear.
sdk_packages() {
	local index
	index=$(curl -fsS "$1/sdk/")
	curl -fsS "$1/sdk/$(jq -r .npm <<<"$index")" | tar -tz | grep -x package/dist/cjs/index.js
	curl -fsS "$1/sdk/$(jq -r .python <<<"$index")" | grep -ac queengate/__init__.py
	curl -fsS "$1/sdk/$(jq -r .go <<<"$index")" | tar -tz | grep /client/client.go
	jq -e '."queenctl-darwin-arm64" and ."queenctl-windows-amd64"' <<<"$index"
	curl -fsS "$1/sdk/$(jq -r .queenctl <<<"$index")" | sha256sum | grep "$(jq -r .queenctlSha256 <<<"$index")"
}

# settings prints a checksum of every key and setting.
settings() { find /etc/queengate /etc/systemd/system/queengate-* -type f -exec sha256sum {} + | sort; }

# must_fail COMMAND... is "! COMMAND" that set -e notices.
must_fail() { if "$@"; then echo "succeeded: $*" && return 1; fi; }

# retry COMMAND... repeats a command for up to two minutes.
retry() { for _ in $(seq 120); do "$@" && return; sleep 1; done; return 1; }
