#!/usr/bin/env bash
# Tests the TypeScript SDK on conda-forge's builds of Node; the arguments go to go test. Run it with `make test/node`.
#   NODE_RELEASES   major versions; default: the maintained ones. "+undici" loads that package first, which replaces Node's dispatcher
set -euo pipefail
cd "$(dirname "$0")/.."
command -v micromamba >/dev/null || { echo "micromamba is needed to install Node" >&2; exit 1; }

# A new folder gets the newest build of each release. micromamba caches its downloads.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
for release in ${NODE_RELEASES:-22 24 24+undici 26}; do
	major=${release%+undici} options=""
	[ "$major" = "$release" ] || options="--require \"$PWD/sdk/conformance/testdata/undici/node_modules/undici/index.js\""
	[ -d "$work/$major" ] || micromamba create -q -y -p "$work/$major" --override-channels -c conda-forge "nodejs=$major" >&2
	echo "Node $release: $("$work/$major/bin/node" --version)"
	PATH=$work/$major/bin:$PATH NODE_OPTIONS=$options PACKAGES=./sdk/conformance \
		scripts/gotest.sh system -count 1 -run '^TestTypeScript$|^TestConformance$/^node$' "$@"
done
