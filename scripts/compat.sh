#!/usr/bin/env bash
# Checks this tree against the last release: the exported Go API, then routes, settings, metrics and stored data.
set -euo pipefail
cd "$(dirname "$0")/.."

release=02adfe1
git cat-file -e "$release^{commit}" || { echo "commit $release is missing: run git fetch --unshallow" >&2; exit 1; }
old=$(mktemp -d)
trap 'rm -rf "$old"' EXIT
git archive "$release" | tar -x -C "$old"

apidiff=$(go tool -modfile=tools/go.mod -n apidiff)
for dir in . deploy/rel; do
	module=$(go -C "$dir" list -m)
	(cd "$old/$dir" && "$apidiff" -m -w "$old/api" "$module")
	# apidiff exits with 0 whatever it finds.
	broken=$(cd "$dir" && "$apidiff" -m -incompatible "$old/api" "$module" 2> >(grep -v '^Ignoring internal' >&2))
	[ -z "$broken" ] || { printf 'incompatible changes to %s since %s:\n%s\n' "$module" "$release" "$broken" >&2; exit 1; }
done

go -C "$old" build -o queengate ./cmd/queengate
QUEENGATE_TEST_RELEASE=$old go test -tags compat -run '^TestRelease' ./test/e2e
