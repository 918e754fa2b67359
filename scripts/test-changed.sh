#!/usr/bin/env bash
# Runs the system tests of the areas that a change touches. test/areas.txt defines the areas. Use `make test/changed`.
#   SINCE      the commit before the change; default: where this branch left its upstream, or else main
#   AREAS      names the areas, instead of a change
#   DRY_RUN=1  only prints the areas, test files and targets
set -euo pipefail
shopt -s extglob
cd "$(dirname "$0")/.."

table=$(grep '^[a-z]' test/areas.txt)
all_areas=$(cut -d ' ' -f 1 <<<"$table" | uniq)

# areas_of KIND FILE prints the areas that have a pattern of that kind for the file.
areas_of() {
	local fields pattern
	while read -ra fields; do
		[ "${fields[1]}" = "$1" ] || continue
		for pattern in "${fields[@]:2}"; do
			# shellcheck disable=SC2053 # a pattern
			[[ $2 != $pattern ]] || echo "${fields[0]}"
		done
	done <<<"$table"
}

changed_areas() {
	local base files file areas
	base=${SINCE:-$(git merge-base HEAD '@{upstream}' 2>/dev/null || git merge-base HEAD main)} || exit
	files=$(git diff --name-only --no-renames "$base" -- && git ls-files --others --exclude-standard) || exit
	[ -n "$files" ] || { echo "nothing has changed since ${base:0:12}: set SINCE to the commit before your change" >&2 && exit 2; }
	while read -r file; do
		if [[ $file == *_test.go ]]; then
			areas_of tests "$file"
		else
			areas=$(areas_of changes "$file")
			echo "${areas:-$all_areas}"
		fi
	done <<<"$files"
}

areas=${AREAS:-$(changed_areas)}
areas=$(xargs -rn 1 <<<"$areas" | sort -u)
[ -n "$areas" ] || exec echo "The change touches no system test."
if unknown=$(grep -vxF -e "$all_areas" <<<"$areas"); then
	echo "unknown area $unknown: choose from $(xargs <<<"$all_areas")" >&2 && exit 2
fi

system_files=$(LIST_FILES=1 scripts/gotest.sh system)
FILES=""
while read -r file; do
	if areas_of tests "${file#"$PWD/"}" | grep -xF -e "$areas" >/dev/null; then FILES+=${FILES:+$'\n'}$file; fi
done <<<"$system_files"
targets=$(awk -v areas=" $(xargs <<<"$areas") " '$2 == "targets" && index(areas, " " $1 " ") { for (i = 3; i <= NF; i++) print $i }' <<<"$table" | sort -u)

echo "Areas: $(xargs <<<"$areas")"
[ -z "${DRY_RUN:-}" ] || exec printf '%s\n' "$FILES" "$targets"
status=0
[ -z "$FILES" ] || FILES=$FILES make --no-print-directory test/system-go || status=$?
# shellcheck disable=SC2086 # a list of words
[ -z "$targets" ] || make --no-print-directory --keep-going $targets || status=$?
exit $status
