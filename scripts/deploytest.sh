#!/usr/bin/env bash
# Prepares what test/deploy needs and runs it; arguments go to `go test`. Run it through `make test/deploy`, which builds dist/ first.
# With --containers as the first argument it runs only the container tests, which need no dist/.
# QUEENGATE_TEST_ENGINE=docker or podman chooses their engine; the default is Docker if it answers.
# It needs root on Debian 12, and micromamba. Downloads are cached in $QUEENGATE_TEST_CACHE; remove that folder to refresh them.
set -euo pipefail
cd "$(dirname "$0")/.."
cache=${QUEENGATE_TEST_CACHE:-/var/cache/queengate-test}
read -r _ previous < <(tail -n 1 scripts/releases.txt)
# The last release whose Compose stack has no storage key.
keyless=97016f5
# The last release without a Debian package, whose chart runs gateways as a Deployment.
unpackaged=528cc83

fail() { echo "$1" >&2 && exit 1; }
[ "$(id -u)" = 0 ] && grep -qx VERSION_CODENAME=bookworm /etc/os-release || fail "The deployment tests need root on Debian 12."
command -v micromamba >/dev/null || fail "The deployment tests need micromamba, to install Helm, Kubernetes, Compose and PostgreSQL from conda-forge."
scripts/need.sh podman redis kafka curl jq
mkdir -p "$cache"

# cached NAME COMMAND... runs the command with a new folder as its last argument, unless an earlier run completed it.
cached() {
	[ ! -e "$cache/$1.done" ] || return 0
	echo "preparing $cache/$1" >&2
	rm -rf --one-file-system "${cache:?}/$1"
	"${@:2}" "$cache/$1"
	touch "$cache/$1.done"
}

debian() {
	apt-get update -qq
	# shellcheck disable=SC2016 # apt expands it
	debootstrap --variant=minbase --include=systemd-sysv,dbus,ca-certificates bookworm "$1" \
		"$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' 'Codename: bookworm' | sed -n 1p)" >/dev/null
	echo 'deb [trusted=yes] file:/opt/test/mirror ./' >"$1/etc/apt/sources.list"
	echo force-unsafe-io >"$1/etc/dpkg/dpkg.cfg.d/test"
	rm "$1"/var/cache/apt/archives/*.deb
}

# The test machines have no network, so apt finds the manual's packages in a folder.
mirror() {
	mkdir -p "$1/partial"
	apt-get update -qq
	apt-get install -y -qq --download-only --no-install-recommends -o Dir::State::status="$cache/debian/var/lib/dpkg/status" \
		-o Dir::State::extended_states=/dev/null -o Dir::Cache::archives="$1" postgresql curl jq
	(cd "$1" && apt-ftparchive packages . >Packages)
}

conda() { micromamba create -y -q -c conda-forge "${@:1:$#-1}" -p "${!#}"; }

release() {
	# A clone, because the package's version comes from the commit.
	git clone -q --no-checkout . "$2"
	git -C "$2" checkout -q "$1"
	make -C "$2" dist
}

# stage FOLDER builds the static programs of a source tree, laid out like the output of the Dockerfile's build stage.
stage() {
	mkdir -p "$1"/bin/stage/out/{spool,downloads}
	CGO_ENABLED=0 go -C "$1" build -trimpath -ldflags='-s -w' -o bin/stage/out/bin/ ./cmd/...
}

static_release() {
	git clone -q --no-checkout . "$2"
	git -C "$2" checkout -q "$1"
	stage "$2"
}

cached kubernetes conda kubernetes-helm kubernetes-server kubernetes-client etcd docker-compose
cached postgresql-17 conda postgresql=17.10
cached "$previous-static" static_release "$previous"
cached $keyless-static static_release $keyless
CGO_ENABLED=0 go -C tools build -trimpath -o "$cache/" github.com/letsencrypt/pebble/v2/cmd/pebble
make --no-print-directory dashboard manual sdk-packages
stage .
scripts/queenctl-downloads.sh bin/stage/out/downloads

if [ -z "${QUEENGATE_TEST_ENGINE:-}" ]; then
	QUEENGATE_TEST_ENGINE=podman
	! docker info >/dev/null 2>&1 || QUEENGATE_TEST_ENGINE=docker
fi
echo "container engine: $QUEENGATE_TEST_ENGINE" >&2
export QUEENGATE_TEST_ENGINE QUEENGATE_TEST_CACHE=$cache
export QUEENGATE_TEST_PREVIOUS_STATIC=$cache/$previous-static QUEENGATE_TEST_KEYLESS_STATIC=$cache/$keyless-static
export PATH=$PATH:$cache/kubernetes/bin
# Podman leaves its empty parent cgroups behind.
podman_cgroups() { find /sys/fs/cgroup -depth -type d -path '*/libpod_parent*' "$@"; }
[ -n "$(podman_cgroups)" ] || trap 'podman_cgroups -delete' EXIT
run() { go test -tags deploy -count=1 -timeout 70m -parallel 2 -v ./test/deploy "$@"; }
if [ "${1:-}" = --containers ]; then
	run -run '^TestContainers' "${@:2}"
	exit
fi

scripts/need.sh nspawn
cached debian debian
cached mirror mirror
# pg_upgrade needs a new version that is no older than the old one, which Debian's security updates do not guarantee.
cached postgresql-15 conda postgresql=15.18
cached "$previous" release "$previous"
cached $unpackaged release $unpackaged

export QUEENGATE_TEST_PREVIOUS=$cache/$previous QUEENGATE_TEST_UNPACKAGED=$cache/$unpackaged
run "$@"
[ $# -gt 0 ] || go test -count=1 -tags deploy -run '^TestHelmRendersTheSame$' ./deploy
