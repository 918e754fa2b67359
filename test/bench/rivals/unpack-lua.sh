#!/usr/bin/env bash
# Unpacks Debian's packages of nginx's Lua module into bin/nginx-lua. Installing them would replace the machine's LuaJIT and nginx.
set -euo pipefail
into=$(cd "$(dirname "$0")/../../.." && pwd)/bin/nginx-lua
[ ! -d "$into" ] || exit 0
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
apt-get download -qq libnginx-mod-http-{lua,ndk} lua-resty-{core,lrucache} lua-nginx-redis lua-cjson libluajit2-5.1-{2,common} libpcre3
for deb in *.deb; do dpkg -x "$deb" root; done
[ ! -d root/lib ] || cp -a root/lib root/usr # so that all shared libraries are in one folder
mkdir -p "$(dirname "$into")"
mv root "$into"
