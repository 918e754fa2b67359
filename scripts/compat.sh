#!/usr/bin/env bash
# Builds the releases, and runs a group of tests that needs them: compat.sh [--last] GROUP [FLAG...]
# With --last, only the last release is built and tested.
set -euo pipefail
cd "$(dirname "$0")/.."

# shellcheck source=scripts/releases.sh
. scripts/releases.sh

only=""
if [ "$1" = --last ]; then
	only=${releases[-1]}
	shift
fi

# The list has an entry for each format version, which is empty if its release is left out.
trees=()
for release in "${releases[@]}"; do
	if [[ -n $only && $release != "$only" ]]; then
		trees+=("")
	else
		cache_release "$release"
		trees+=("$cache/$release")
	fi
done

QUEENGATE_TEST_RELEASES=$(IFS=:; echo "${trees[*]}") scripts/gotest.sh "$@"
