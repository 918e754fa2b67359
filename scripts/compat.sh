#!/usr/bin/env bash
# Checks this tree against every release: the exported Go API, then routes, settings, metrics and stored data.
set -euo pipefail
cd "$(dirname "$0")/.."

# Oldest first: a release's position is the version of its stored formats.
releases=(02adfe1 528cc83 97016f5 f6faec9)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
apidiff=$(go tool -modfile=tools/go.mod -n apidiff)
trees=()

for release in "${releases[@]}"; do
	git cat-file -e "$release^{commit}" || { echo "commit $release is missing: run git fetch --unshallow" >&2; exit 1; }
	old=$work/$release
	mkdir "$old"
	git archive "$release" | tar -x -C "$old"
	[ ! -d "$old/deploy/rel" ] || { mkdir -p "$old/test" && mv "$old/deploy/rel" "$old/test/reliability"; } # its folder up to 0.4.0
	for dir in . test/reliability; do
		module=$(go -C "$dir" list -m)
		(cd "$old/$dir" && "$apidiff" -m -w "$old/api" "$module")
		# apidiff exits with 0 whatever it finds.
		broken=$(cd "$dir" && "$apidiff" -m -incompatible "$old/api" "$module" 2> >(grep -v '^Ignoring internal' >&2))
		[ -z "$broken" ] || { printf 'incompatible changes to %s since %s:\n%s\n' "$module" "$release" "$broken" >&2; exit 1; }
	done
	go -C "$old" build -o . ./cmd/...
	trees+=("$old")
done

QUEENGATE_TEST_RELEASES=$(IFS=:; echo "${trees[*]}") scripts/testenv.sh go test -tags compat -run '^TestRelease' ./test/e2e
