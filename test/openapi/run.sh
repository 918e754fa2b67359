#!/usr/bin/env bash
# Runs Schemathesis against both OpenAPI documents of a temporary server: run.sh [REGEX]. The expression selects operations, such as
# "POST /api/v1/push". QUEENGATE_BIN names a server binary to use instead of building one. It needs Linux with user namespaces.
set -euo pipefail
cd "$(dirname "$0")/../.."

if [ ! bin/schemathesis/.packages -nt test/openapi/requirements.txt ]; then
	rm -rf bin/schemathesis
	PYTHON_MODULES=pip scripts/python.sh -m pip install --quiet --no-deps --disable-pip-version-check --root-user-action ignore \
		--target bin/schemathesis -r test/openapi/requirements.txt
	touch bin/schemathesis/.packages
fi
if [ -z "${QUEENGATE_BIN:-}" ]; then
	export QUEENGATE_BIN=$PWD/bin/queengate
	go build -o "$QUEENGATE_BIN" ./cmd/queengate
fi

# fuzz.py pins every address that it knows of. The network namespace has only a loopback, so a new route that takes an address
# cannot make the server contact another host either. PostgreSQL is reached through its Unix socket.
export PYTHONPATH=$PWD/bin/schemathesis
exec env -u QUEENGATE_TEST_POSTGRES go run ./test/openapi/withpostgres unshare --net --map-root-user \
	sh -c 'ip link set lo up && exec scripts/python.sh -B test/openapi/fuzz.py "$@"' sh "$@"
