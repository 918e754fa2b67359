#!/bin/sh
# Manages the keys and passwords of compose.yaml, in secrets/ beside this file.
#
#   secrets.sh               creates them; running it again is safe
#   secrets.sh rotate NAME   replaces one in the running stack, restarting one service at a time
#
# If a rotation is interrupted, run it again. Do not remove a file to renew it: the database depends on its old value.
set -eu
cd "$(dirname "$0")"

fail() { echo "secrets.sh: $*" >&2 && exit 1; }

# The PostgreSQL image has OpenSSL, for machines that lack it or whose version lacks Ed25519.
ssl() {
	if openssl genpkey -algorithm ed25519 >/dev/null 2>&1; then
		openssl "$@"
	else
		docker run --rm -i --network none --entrypoint openssl postgres:17-bookworm "$@"
	fi
}
private_key() { ssl genpkey -algorithm ed25519 </dev/null; }
public_key() { printf '%s\n' "$1" | ssl pkey -pubout; }
random() { od -An -v -N32 -tx1 /dev/urandom | tr -d ' \n'; }
dsn() { echo "postgres://queen:$1@postgres:5432/queen?sslmode=disable"; }

# save NAME TEXT overwrites a file in place, because containers mount it. Their user must be able to read it; the folder's mode
# keeps this machine's other users out.
save() {
	printf '%s\n' "$2" >"secrets/$1.new" # a full disk fails here, before the old value is gone
	[ ! -e "secrets/$1" ] || chmod 644 "secrets/$1"
	cat "secrets/$1.new" >"secrets/$1"
	chmod 444 "secrets/$1"
	rm "secrets/$1.new"
}

lost_cell_key() {
	fail "secrets/cell.key is missing. Restore it from a backup: it may also encrypt stored certificates, webhook secrets" \
		"and TOTP secrets. To replace it, see docs/operations/key-rotation.md."
}

create() {
	mkdir -p secrets
	chmod 700 secrets
	if [ -e secrets/postgres.password ] || [ -e secrets/postgres.dsn ]; then
		[ -s secrets/cell.key ] || lost_cell_key
		for name in postgres.password mesh.secret; do
			[ -s secrets/$name ] || fail "secrets/$name is missing, and the stack still uses it. Restore it, or run: $0 rotate $name"
		done
		if [ ! -e secrets/acme.storage_keys ]; then
			# Release 0.3.0 had no such file, and could not read what a new key encrypts.
			save acme.storage_keys ""
			echo "secrets/acme.storage_keys was missing and is now empty, so the cell key encrypts stored secrets. If you had that file, restore it." >&2
		fi
	else
		key=$(private_key)
		[ -s secrets/cell.key ] || save cell.key "$key"
		for name in acme.storage_keys mesh.secret postgres.password; do
			[ -s secrets/$name ] || save $name "$(random)"
		done
	fi
	password=$(cat secrets/postgres.password)
	[ -s secrets/postgres.dsn ] || save postgres.dsn "$(dsn "$password")"
	grep -qF ":$password@" secrets/postgres.dsn ||
		fail "secrets/postgres.password differs from the password in postgres.dsn. To change the database's password, run: $0 rotate postgres.password"
	# During a rotation cell.pub has several keys.
	public=$(public_key "$(cat secrets/cell.key)")
	grep -qsF "$(echo "$public" | sed -n 2p)" secrets/cell.pub || save cell.pub "$public"
	# Only a running stack can create this key, so the operator has to write it into the file.
	[ -e secrets/prometheus.key ] || { echo "put-an-operator-key-here" >secrets/prometheus.key && chmod 644 secrets/prometheus.key; }
	echo "secrets are in $PWD/secrets"
}

restart() {
	for service; do
		docker compose restart --timeout 95 "$service" # stop_grace_period, so that no engine skips the drain
		docker compose exec -T "$service" queengate probe --wait 2m >/dev/null </dev/null
	done
}

# rotate_list NAME SERVICE... rotates a list of keys, of which the first is used and all are accepted.
rotate_list() {
	list=$1 new=$(random) old=
	shift
	[ ! -e "secrets/$list" ] || old=$(cat "secrets/$list")
	if [ -n "$old" ]; then
		save "$list" "$old,$new"
		restart "$@"
		save "$list" "$new,$old"
		restart "$@"
		# A gateway re-encrypts when it starts. This catches what others encrypted with the old key during the rollout.
		[ "$list" != acme.storage_keys ] || restart "$1"
	fi
	save "$list" "$new"
	restart "$@"
}

# keep NAME copies a key that older database backups need.
keep() { [ ! -s "secrets/$1" ] || cp -p "secrets/$1" "secrets/$1.until-$(date -u +%Y%m%dT%H%M%SZ)"; }

# shellcheck disable=SC2086 # $brokers and $gateways are lists of words
rotate() {
	[ -d secrets ] || fail "there are no secrets yet: run $0"
	services=$(docker compose config --services)
	brokers=$(echo "$services" | grep '^broker-' | sort) gateways=$(echo "$services" | grep '^gateway-' | sort)
	case $1 in
	postgres.password)
		password=$(random)
		echo "ALTER ROLE queen PASSWORD '$password'" | docker compose exec -T postgres psql -q -v ON_ERROR_STOP=1 -U queen queen
		save postgres.password "$password"
		save postgres.dsn "$(dsn "$password")"
		restart $brokers $gateways
		[ -z "$(docker compose --profile metrics ps -q postgres-exporter)" ] || docker compose --profile metrics restart postgres-exporter
		;;
	mesh.secret) rotate_list mesh.secret $brokers ;;
	acme.storage_keys)
		keep acme.storage_keys
		rotate_list acme.storage_keys $gateways
		;;
	cell.key)
		# Stored secrets must move to a storage key while the old cell key can still decrypt them.
		if [ -s secrets/cell.key ]; then
			grep -qs . secrets/acme.storage_keys || save acme.storage_keys "$(random)"
			restart $gateways ${gateways%%[[:space:]]*}
		else
			grep -qs . secrets/acme.storage_keys || lost_cell_key
		fi
		keep cell.key
		key=$(private_key)
		public=$(public_key "$key")
		accepted=$(cat secrets/cell.pub)
		save cell.pub "$(printf '%s\n' "$accepted" "$public")"
		restart $brokers
		save cell.key "$key"
		restart $gateways
		save cell.pub "$public"
		restart $brokers
		;;
	esac
	echo "rotated $1; back up $PWD/secrets"
}

case "$*" in
"") create ;;
"rotate postgres.password" | "rotate mesh.secret" | "rotate acme.storage_keys" | "rotate cell.key") rotate "$2" ;;
*) fail "usage: $0 [rotate postgres.password|mesh.secret|acme.storage_keys|cell.key]" ;;
esac
