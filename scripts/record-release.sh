#!/usr/bin/env bash
# Records the commit that is checked out as a release, and starts the next version. Use `make record-release NEXT=VERSION`.
set -euo pipefail
cd "$(dirname "$0")/.."

fail() { echo "$1" >&2 && exit 1; }
next=${1:-}
version=$(sed -n 's/^version: //p' deploy/helm/queengate/Chart.yaml)
commit=$(git rev-parse --short=7 HEAD)
read -r _ previous < <(tail -n 1 scripts/releases.txt)

[[ $next =~ ^[0-9]+\.[0-9]+\.[0-9]+$ ]] || fail "NEXT must be the next version, in the form 1.2.0"
! grep -qx "## $next\( .*\)\?" CHANGELOG.md || fail "NEXT must be a new version, but CHANGELOG.md already has $next"
grep -qx "## $version" CHANGELOG.md || fail "CHANGELOG.md says that $version is in development: check out the released commit"
[ -z "$(git status --porcelain)" ] || fail "the checkout has uncommitted changes, which are not part of the release"

# The database, statements and chart values that later versions are tested against.
go test ./broker/store -run '^TestTheBaselineIsRecorded$' -baseline "$commit"
rm "broker/store/testdata/statements-$previous.json"
cp deploy/helm/queengate/values.yaml "deploy/testdata/values-$commit.yaml"
echo "$version $commit" >>scripts/releases.txt

generation=$(grep -vc '^#' scripts/releases.txt)
perl -pi -e "s/^const generation = .*/const generation = $generation/" migrations/generation.go

perl -pi -e "s/\Q$version\E/$next/g" deploy/helm/queengate/Chart.yaml docs/guides/installing-sdks.md sdk/python/queengate/_version.py \
	sdk/typescript/src/version.ts
perl -pi -e "s/^version = .*/version = \"$next\"/" sdk/python/pyproject.toml
for package in . sdk/typescript; do npm --prefix $package version --no-git-tag-version "$next" >/dev/null; done

perl -0pi -e "s|^## |## $next (in development)\n\n### Upgrade checklist\n\n## |m" CHANGELOG.md
echo "Recorded $commit as $version, and started $next. Commit the result; RELEASING.md has the remaining steps."
