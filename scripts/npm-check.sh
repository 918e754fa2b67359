#!/usr/bin/env bash
# Runs `npm run check` in a folder, unless the same files have passed it on this machine: npm-check.sh FOLDER
# The folder must import nothing from outside. ESLint's own cache would miss a type that has changed in another file.
set -euo pipefail
cd "$(dirname "$0")/.."
key() {
	{
		node --version
		git ls-files --cached --others --exclude-standard -z "$1" .editorconfig | sort -z | xargs -0 cksum 2>&1 || true # a file may be deleted
	} | git hash-object --stdin
}
passed=${XDG_CACHE_HOME:-$HOME/.cache}/queengate/npm-check
before=$(key "$1")
[[ -n ${NO_CACHE:-} || ! -f $passed/$before ]] || exec echo "$1 (cached)"
npm --prefix "$1" run check
mkdir -p "$passed"
[ "$(key "$1")" != "$before" ] || touch "$passed/$before"
