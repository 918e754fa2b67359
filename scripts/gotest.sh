#!/usr/bin/env bash
# Runs one group of Go tests: gotest.sh GROUP [FLAG...]. GROUP is "default" or a build tag. The flags go to go test.
#
# `go test -tags system` runs the default group too. This script runs only the tests in the files that the tag adds.
#   PACKAGES        limits the run to these packages
#   FILES           limits the run to these files of a tagged group, given as lines with absolute paths
#   TEST_SEED       decides the order of tests and the cases of property tests; default: 1, the order of the source
#   TEST_FULL=1     compiles as a release does
#   NO_CACHE=1      uses no cached result
#   TEST_REPORTS    names a folder that receives the output of go test -json
#   LIST_FILES=1    prints the group's files instead of running them
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
group=$1
shift

race=false
[[ " $* " != *" -race "* ]] || race=true
GOFLAGS=$("$root/scripts/goflags.sh")
export GOFLAGS
# A group may use the helpers of the cheaper groups.
case $group in
adapters | celery | django | dotnet | long | rust) helpers=system ;;
compat) helpers=system,long ;;
*) helpers="" ;;
esac
tags=$group,$helpers
# Smoke tests need the helpers of other groups. With the linters' tags, they also reuse the packages that those have compiled.
[ "$group" != smoke ] || compile_tags=$(sed -n 's/^ALL_TAGS := //p' "$root/Makefile")

test_files() {
	# shellcheck disable=SC2016,SC2086 # a Go template, and a list of words
	go list -find -race=$race -tags "$1" -f '{{range .TestGoFiles}}{{$.Dir}}/{{println .}}{{end}}{{range .XTestGoFiles}}{{$.Dir}}/{{println .}}{{end}}' ${PACKAGES:-./...}
}

export TEST_SEED=${TEST_SEED:-1}
export RAPID_SEED=${RAPID_SEED:-$TEST_SEED}
flags=(-vet=off -ldflags=-s -timeout 2h) # the tests of a package also wait for cores that other packages hold
[ "$TEST_SEED" = 1 ] || flags+=(-shuffle="$TEST_SEED")
files=$(test_files "$helpers")
if [ "$group" != default ]; then
	files=$(test_files "$tags" | grep -vxF -e "$files") || { echo "no test file has the build tag $group" >&2; exit 1; }
	[ -z "${FILES:-}" ] || files=$(grep -xF -e "$FILES" <<<"$files")
	names=$(tr '\n' '\0' <<<"$files" | xargs -0 sed -nE 's/^func ((Test|Fuzz|Example)[^(]*)\(.*/\1/p' | paste -sd '|' -)
	flags+=(-tags "${compile_tags:-$tags}" -run "^($names)\$")
fi
[ -z "${LIST_FILES:-}" ] || exec echo "$files"

if $race; then
	# The detector slows computation tenfold, so bcrypt stays uninstrumented and properties draw fewer cases. By default it also
	# makes every process sleep for a second before it exits.
	GOFLAGS+=" -gcflags=golang.org/x/crypto/blowfish=-race=false"
	export RAPID_CHECKS=${RAPID_CHECKS:-15} GORACE=${GORACE:-atexit_sleep_ms=0}
fi
export GOGC=${GOGC:-400}
gotestsum=$(go -C "$root/tools" tool -n gotestsum)
# run NAME FLAG_OR_PACKAGE...
run() { "$gotestsum" --format pkgname --hide-summary skipped ${TEST_REPORTS:+--jsonfile "$TEST_REPORTS/$1-$$.json"} -- "${flags[@]}" "${@:2}"; }

# Only the ordinary run of the default group uses cached results. Other flags, such as -update, can write to the checkout.
# shellcheck source=scripts/testcache.sh
. "$root/scripts/testcache.sh"
ordinary_flags='^( ?(-short|-race|-p [0-9]+|-parallel [0-9]+))*$'
[[ $group == default && $TEST_SEED,$RAPID_SEED == 1,1 && $* =~ $ordinary_flags &&
	-z ${NO_CACHE:-}${QUEENGATE_TEST_POSTGRES:-}${QUEENGATE_TEST_REDIS:-} ]] || uncached='.*'

# The packages with the most test files take longest, so they start first.
fresh=() cacheable=()
while read -r _ dir; do
	if [[ ${dir#"$root/"} =~ $uncached ]]; then fresh+=("$dir"); else cacheable+=("$dir"); fi
done < <(grep -o '.*/' <<<"$files" | sed 's|/$||' | sort | uniq -c | sort -rn)

status=0
[ ${#fresh[@]} = 0 ] || run "$group" -count=1 "$@" "${fresh[@]}" || status=$?
# The pattern matches no test. It is there because Go makes it part of the cache's key.
[ ${#cacheable[@]} = 0 ] || run "$group-cacheable" -skip "^$(machine_key)\$" "$@" "${cacheable[@]}" || status=$?
exit $status
