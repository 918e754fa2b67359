#!/usr/bin/env bash
# Runs the recovery report on two versions, each with its own SDKs, and lists the figures that got worse. Use `make rel-compare`.
# OLD and NEW are commits or tags, by default the last release and this checkout. Arguments go to `rel recovery`.
set -euo pipefail
cd "$(dirname "$0")/.."

# shellcheck source=scripts/releases.sh
. scripts/releases.sh

# prepare REVISION builds a version's server and TypeScript SDK, and sets $tree to its folder.
prepare() {
	local commit modules=$PWD/sdk/typescript/node_modules
	commit=$(git rev-parse --verify --short=7 "$1^{commit}")
	cache_release "$commit"
	tree=$cache/$commit
	[ ! -d "$tree/sdk/typescript/dist" ] || return 0
	"$modules/.bin/tsc" --project "$tree/sdk/typescript" --outDir "$work/dist" --noCheck --declaration false --typeRoots "$modules/@types"
	mv "$work/dist" "$tree/sdk/typescript/"
}

prepare "${OLD:-${releases[-1]}}"
versions=(-baseline "$tree")
if [ -n "${NEW:-}" ]; then
	prepare "$NEW"
	versions+=(-product "$tree" -binary "$tree/queengate")
fi
go -C test/reliability run ./cmd/rel recovery "${versions[@]}" "$@"
