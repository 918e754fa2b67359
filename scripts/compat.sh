#!/usr/bin/env bash
# Builds the releases, and runs the tests that need them: the last release's public names, its programs beside today's, and the
# stored data of every release. With --quick, only the first and the last release are built and tested.
set -euo pipefail
cd "$(dirname "$0")/.."

# shellcheck source=scripts/releases.sh
. scripts/releases.sh

# The list has an entry for each format version, which is empty if its release is left out.
trees=()
for release in "${releases[@]}"; do
	if [[ ${1:-} == --quick && $release != "${releases[0]}" && $release != "${releases[-1]}" ]]; then
		trees+=("")
	else
		cache_release "$release"
		trees+=("$cache/$release")
	fi
done

QUEENGATE_TEST_RELEASES=$(IFS=:; echo "${trees[*]}") scripts/gotest.sh compat -parallel 3
