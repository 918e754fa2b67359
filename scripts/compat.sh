#!/usr/bin/env bash
# Checks this tree against every release: the exported Go API, then routes, settings, metrics and stored data.
# Each release is built once and kept in queengate/releases under the user's cache folder, which is safe to delete.
set -euo pipefail
cd "$(dirname "$0")/.."

# Oldest first: a release's position is the version of its stored formats.
releases=(02adfe1 528cc83 97016f5 f6faec9 3acd358 46c8941)
apidiff=$(go tool -modfile=tools/go.mod -n apidiff)

# write_api TREE FOLDER writes the exported API of both modules of a source tree to the folder.
write_api() {
	local harness=$1/test/reliability
	[ -d "$harness" ] || harness=$1/deploy/rel # up to 0.4.0
	(cd "$1" && "$apidiff" -m -w "$2/product.api" "$(go list -m)")
	(cd "$harness" && "$apidiff" -m -w "$2/reliability.api" "$(go list -m)")
}

# build_release COMMIT FOLDER fills a new folder with a release's source, API files and programs.
build_release() (
	mkdir "$2"
	git archive "$1" | tar -x -C "$2"
	# Only the release's own packages are compiled without optimization, so its dependencies come from Go's build cache.
	GOFLAGS="$(go env GOFLAGS) -buildvcs=false '-gcflags=$(go list -m)/...=-N -l -dwarf=false'"
	export GOFLAGS GOGC=400
	go -C "$2" build -ldflags=-s -o . ./cmd/...
	write_api "$2" "$2"
)

# apidiff identifies a type by its package's path, but applications cannot name an internal package. This filter drops a
# reported change only if its two sides differ in nothing but the move from internal to internal/controlplane after 0.4.0.
without_moved_types() {
	awk '{
		change = $0
		moved = sub(/^- [^ ]+: changed from /, "", change) && gsub("/internal/controlplane/", "/internal/", change)
		if (!(moved && split(change, side, " to ") == 2 && side[1] == side[2])) print
	}'
}

# The key covers everything but the commit that decides what build_release writes.
key=$({ go env GOVERSION GOOS GOARCH GOFLAGS GOEXPERIMENT CGO_ENABLED && cat tools/go.mod && declare -f build_release write_api; } | git hash-object --stdin)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/queengate/releases/${key:0:12}
mkdir -p "$cache"
work=$(mktemp -d "$cache/tmp.XXXXXX")
trap 'rm -rf "$work"' EXIT
trees=()

write_api . "$work"
for release in "${releases[@]}"; do
	old=$cache/$release
	if [ ! -d "$old" ]; then
		git cat-file -e "$release^{commit}" || { echo "commit $release is missing: run git fetch --unshallow" >&2; exit 1; }
		echo "building release $release" >&2
		build_release "$release" "$work/$release"
		# The rename is atomic. It fails if a concurrent run has stored the same release.
		mv "$work/$release" "$cache/" || [ -d "$old" ]
	fi
	for module in product reliability; do
		# apidiff exits with 0 whatever it finds.
		broken=$("$apidiff" -m -incompatible "$old/$module.api" "$work/$module.api" 2> >(grep -v '^Ignoring internal' >&2) | without_moved_types)
		[ -z "$broken" ] || { printf 'incompatible changes to the %s module since %s:\n%s\n' "$module" "$release" "$broken" >&2; exit 1; }
	done
	trees+=("$old")
done

QUEENGATE_TEST_RELEASES=$(IFS=:; echo "${trees[*]}") scripts/gotest.sh compat -parallel 3
