#!/usr/bin/env bash
# Runs the pinned golangci-lint, installing it into the cache folder first: conda-forge's build if micromamba is there, or else from source,
# which takes some minutes.
set -euo pipefail
version=2.12.2
prefix=${XDG_CACHE_HOME:-$HOME/.cache}/queengate/golangci-lint-$version
if [ ! -x "$prefix/bin/golangci-lint" ]; then
	{ command -v micromamba >/dev/null && micromamba create -q -y -p "$prefix" --override-channels -c conda-forge "golangci-lint=$version" >&2; } ||
		GOBIN=$prefix/bin go install "github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v$version"
fi
exec "$prefix/bin/golangci-lint" "$@"
