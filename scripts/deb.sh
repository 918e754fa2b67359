#!/usr/bin/env bash
# Builds the Debian package from compiled programs: deb.sh PROGRAMS VERSION GOARCH OUTPUT, with folders relative to the checkout.
set -euo pipefail
cd "$(dirname "$0")/.."

# apt orders packages by version. 1.2.0~rc1 < 1.2.0 < 1.2.0+3.gabc1234; before the first tag, the commit's time decides.
if [[ $2 =~ ^v?[0-9]+\. ]]; then
	version=$(sed -E 's/^v//; s/-([0-9]+)-g/+\1.g/; s/-dirty$/+dirty/; s/-/~/g' <<<"$2")
else
	version="0~git$(TZ=UTC git log -1 --date=format-local:%Y%m%d%H%M%S --format=%cd 2>/dev/null || true).${2//-/+}"
fi
nfpm=$(go -C tools/nfpm tool -n nfpm)
PROGRAMS=$1 VERSION=$version ARCH=$3 "$nfpm" package --config deploy/debian/nfpm.yaml --packager deb --target "$4/"
