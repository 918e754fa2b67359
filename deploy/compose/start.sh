#!/bin/sh
# Builds and starts the Compose stack, creates a login and a demo tenant, and sends a first message. It needs only Docker.
# Running it again keeps all data, passwords and keys.
set -eu
cd "$(dirname "$0")"
email=admin@queengate.localhost

docker compose version >/dev/null || { echo "start.sh needs Docker with Compose: https://docs.docker.com/get-docker/" >&2 && exit 1; }
./secrets.sh
docker compose up -d --build --wait

# field NAME prints a string from the indented JSON on standard input.
field() { sed -n 's/^ *"'"$1"'": "\(.*\)",\{0,1\}$/\1/p'; }

# The password and the key are stored only as hashes, so each is printed before the next step can fail.
operator=$(docker compose exec -T gateway-1 queengate operator --email $email --if-missing </dev/null)
password=$(echo "$operator" | field password)
printf '\n  dashboard  http://127.0.0.1:8080/dashboard/\n'
if [ -n "$password" ]; then
	printf '  login      %s\n  password   %s\n' $email "$password"
else
	printf '  login      unchanged; for a new password, run in %s:\n' "$PWD"
	printf '             docker compose exec gateway-1 queengate operator --email %s\n' $email
fi

tenant=$(docker compose --progress quiet run --rm --no-deps -T bootstrap </dev/null)
key=$(echo "$tenant" | sed -n '/"name": "full"/,$p' | field key)
if [ -z "$key" ]; then
	printf '  API key    unchanged; create more in the dashboard\n'
	exit
fi
printf '  API key    %s\n\n' "$key"

queenctl() { QUEENCTL_KEY=$key docker compose exec -T -e QUEENCTL_KEY gateway-1 queenctl --url http://127.0.0.1:8080 "$@" </dev/null; }

# The gateway needs a moment to load the new cell and reach its brokers.
tries=0
until queenctl queues list >/dev/null 2>&1 || [ $((tries += 1)) -ge 30 ]; do sleep 1; done
queenctl push hello '{"greeting": "Hello, Queengate"}' >/dev/null
echo "The queue hello has its first message:"
queenctl tail hello
printf '\nTo stop everything and keep the data, run in %s: docker compose down\n' "$PWD"
