#!/usr/bin/env bash
# Runs a command with conda-forge's PostgreSQL on its PATH: with-postgres.sh MAJOR COMMAND... Tests use the newest one they find.
# Calls can be nested, and each names its programs' folder in POSTGRES_BIN_<MAJOR>.
set -euo pipefail
command -v micromamba >/dev/null || { echo "micromamba is needed to install PostgreSQL $1" >&2; exit 1; }

# Under root the server runs as another user, who may have no access to the checkout. micromamba caches its downloads.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 711 "$work"
micromamba create -q -y -p "$work/postgres" --override-channels -c conda-forge "postgresql=$1" >&2
export PATH=$work/postgres/bin:$PATH "POSTGRES_BIN_$1=$work/postgres/bin"
unset QUEENGATE_TEST_POSTGRES
postgres --version >&2
"${@:2}"
