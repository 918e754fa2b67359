#!/usr/bin/env bash
# Sees to it that programs are there: need.sh postgres redis cc curl. As root on Debian or Ubuntu it installs what is missing;
# elsewhere it says what to install. It starts and enables no service, because the tests run their own servers.
set -euo pipefail

# The argument is 1000 * major + minor.
node_from() {
	command -v npm >/dev/null &&
		node -e 'const [major, minor] = process.versions.node.split(".").map(Number); process.exit(major * 1000 + minor < process.argv[1] ? 1 : 0)' "$1" 2>/dev/null
}

has() {
	case $1 in
	postgres)
		for p in /usr/lib/postgresql/*/bin/initdb /usr/pgsql-*/bin/initdb /usr/libexec/postgresql*/initdb "$(command -v initdb || true)"; do
			[ -x "$p" ] || continue
			version=$("$p" --version | sed 's/.*PostgreSQL) \([0-9]*\).*/\1/')
			[ "$version" -ge 15 ] && return 0
		done
		return 1
		;;
	redis) command -v redis-server >/dev/null ;;
	rabbitmq) [ -x /usr/lib/rabbitmq/bin/rabbitmq-server ] ;;
	curl | jq | openssl | zsh) command -v "$1" >/dev/null ;; # the lines to paste, which the tests paste too
	nginx | haproxy) PATH=$PATH:/usr/sbin command -v "$1" >/dev/null ;; # what the bench measures the gateway beside
	postfix) [ -x /usr/sbin/postfix ] ;;
	knot) PATH=$PATH:/usr/sbin command -v knotd >/dev/null ;; # the name server of the ACME tests
	node) node_from 18018 ;;
	node20) node_from 20000 ;; # the TypeScript SDK
	python) PYTHON_MODULES="flit_core pip" "$(dirname "$0")/python.sh" -c '' 2>/dev/null ;; # the Python SDK and its wheel
	pytest) PYTHON_MODULES=pytest "$(dirname "$0")/python.sh" -c '' 2>/dev/null ;;
	python-lint) PYTHON_MODULES="flake8 mypy" "$(dirname "$0")/python.sh" -c '' 2>/dev/null ;;
	uwsgi) command -v uwsgi_python3 >/dev/null ;; # forks without running Python's hooks
	chromium) command -v "${CHROMIUM_BIN:-chromium-headless-shell}" chromium chromium-browser google-chrome >/dev/null ;;
	pgbouncer) PATH=$PATH:/usr/sbin command -v pgbouncer >/dev/null ;;
	patroni) command -v patroni >/dev/null && command -v etcd >/dev/null && /usr/bin/python3 -c 'import etcd' 2>/dev/null ;;
	kafka) command -v kcat >/dev/null && /usr/bin/python3 -c 'import confluent_kafka' 2>/dev/null ;; # librdkafka's clients
	java) command -v javac >/dev/null && command -v mvn >/dev/null ;; # Kafka's official client
	php) php -r 'exit(defined("CURLINFO_RETRY_AFTER") ? 0 : 1);' 2>/dev/null ;; # the guide "Any language"; 8.2 or newer, with curl
	rsyslog) compgen -G "/usr/lib/*/rsyslog/omkafka.so" >/dev/null ;;
	systemd) command -v systemd-analyze >/dev/null ;; # checks the units
	promtool) command -v promtool >/dev/null ;; # evaluates the alert rules
	nspawn) for p in systemd-nspawn debootstrap apt-ftparchive ip; do command -v $p >/dev/null || return 1; done ;; # make test/deploy
	podman) for p in podman runc catatonit busybox iptables /usr/lib/podman/{netavark,aardvark-dns}; do command -v "$p" >/dev/null || return 1; done ;;
	faketime) compgen -G "/usr/lib/*/faketime/libfaketime.so.1" >/dev/null || compgen -G "/usr/lib*/faketime/libfaketime.so.1" >/dev/null ;; # clock jumps
	cc) command -v "${CC:-gcc}" >/dev/null ;; # the race detector needs cgo
	esac
}

packages() {
	case $1 in
	postgres) echo "postgresql" ;;
	redis) echo "redis-server" ;;
	rabbitmq) echo "rabbitmq-server" ;;
	curl | jq | openssl | zsh) echo "$1" ;;
	nginx | haproxy | pgbouncer | postfix | systemd) echo "$1" ;;
	knot) echo "knot" ;;
	node | node20) echo "nodejs npm" ;;
	python) echo "python3-aiohttp flit python3-pip" ;;
	pytest) echo "python3-aiohttp python3-pytest" ;;
	python-lint) echo "python3-aiohttp flake8 mypy" ;;
	uwsgi) echo "uwsgi-core uwsgi-plugin-python3" ;;
	chromium) echo "chromium-headless-shell" ;;
	patroni) echo "patroni etcd-server python3-etcd" ;;
	kafka) echo "kcat python3-confluent-kafka" ;;
	java) echo "default-jdk-headless maven" ;;
	php) echo "php-cli php-curl" ;;
	rsyslog) echo "rsyslog-kafka" ;;
	promtool) echo "prometheus" ;;
	nspawn) echo "systemd-container debootstrap apt-utils iproute2" ;;
	podman) echo "podman runc catatonit busybox-static iptables netavark aardvark-dns" ;;
	faketime) echo "libfaketime" ;;
	cc) echo "gcc libc6-dev" ;;
	*) echo "need.sh: unknown program $1" >&2 && return 2 ;;
	esac
}

versions="PostgreSQL 15 or newer, Node 18.18 or newer, Node 20 or newer for the TypeScript SDK, Python 3.11 or newer"

# Copies of this script take turns. They do so before checking, because a program exists before its package is configured.
can_install=false
if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
	can_install=true
	apt_state=/var/lib/apt dpkg_path=$PATH
	eval "$(apt-config shell apt_state Dir::State/d dpkg_path DPkg::Path)"
	exec 9<"$apt_state"
	flock 9
fi

missing=""
for program in "$@"; do
	list=$(packages "$program")
	has "$program" || missing="$missing $list"
done
[ -n "$missing" ] || exit 0

if ! $can_install; then
	echo "These packages are needed (their names on Debian; $versions):$missing" >&2
	echo "Install them, then run this again." >&2
	exit 1
fi
echo "installing:$missing" >&2
# Where needrestart is installed, it would restart running services afterwards.
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
wrappers=$(cd "$(dirname "$0")/noservices" && pwd)
# Otherwise Postfix would be configured as this machine's mail server.
[[ $missing != *postfix* ]] || echo "postfix postfix/main_mailer_type select No configuration" | debconf-set-selections
apt-get update -qq >&2 9<&-
# shellcheck disable=SC2086 # a list of words
apt-get install -y -qq --no-install-recommends --no-remove -o DPkg::Lock::Timeout=600 -o DPkg::Path="$wrappers:$dpkg_path" $missing >&2 9<&-
for program in "$@"; do
	has "$program" || { echo "need.sh: $program is still missing after the installation ($versions)" >&2; exit 1; }
done
