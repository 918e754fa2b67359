#!/usr/bin/env bash
# Checks this tree against every release: the exported Go API, then routes, settings, metrics and stored data.
set -euo pipefail
cd "$(dirname "$0")/.."

# shellcheck source=scripts/releases.sh
. scripts/releases.sh

# apidiff identifies a type by its package's path, but applications cannot name an internal package. This filter drops a
# reported change only if its two sides differ in nothing but the move from internal to internal/controlplane after 0.4.0.
without_moved_types() {
	awk '{
		change = $0
		moved = sub(/^- [^ ]+: changed from /, "", change) && gsub("/internal/controlplane/", "/internal/", change)
		if (!(moved && split(change, side, " to ") == 2 && side[1] == side[2])) print
	}'
}

trees=()

write_api . "$work"
for release in "${releases[@]}"; do
	old=$cache/$release
	cache_release "$release"
	for module in product reliability; do
		# apidiff exits with 0 whatever it finds.
		broken=$("$apidiff" -m -incompatible "$old/$module.api" "$work/$module.api" 2> >(grep -v '^Ignoring internal' >&2) | without_moved_types)
		[ -z "$broken" ] || { printf 'incompatible changes to the %s module since %s:\n%s\n' "$module" "$release" "$broken" >&2; exit 1; }
	done
	trees+=("$old")
done

QUEENGATE_TEST_RELEASES=$(IFS=:; echo "${trees[*]}") scripts/gotest.sh compat -parallel 3
