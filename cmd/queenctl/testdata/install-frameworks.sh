#!/usr/bin/env bash
# Unpacks Laravel, Rails and their interpreters from a release of Debian into a folder: install-frameworks.sh RELEASE FOLDER.
# It installs nothing on the machine. The programs in FOLDER/bin run in a mount namespace, in which FOLDER/usr replaces /usr.
set -euo pipefail
release=$1
mkdir -p "$2"
cd "$2"

# shellcheck disable=SC2016 # apt expands it
mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' | grep '/debian/$' | sed -n 1p) ||
	{ echo "The adapters' tests need Debian, because they download from its mirror." >&2 && exit 1; }
mkdir -p apt/{lists,archives}/partial apt/empty
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $release main" >apt/sources.list
apt=(
	apt-get -qq -o Dir::Etc::SourceList="$PWD/apt/sources.list" -o Dir::Etc::SourceParts="$PWD/apt/empty"
	-o Dir::State="$PWD/apt" -o Dir::State::status=/dev/null -o Dir::Cache="$PWD/apt" -o APT::Sandbox::User="$(id -un)"
)
"${apt[@]}" update --error-on=any
"${apt[@]}" install -y --download-only --no-install-recommends dash php-cli php-fpm php-curl php-sqlite3 php-laravel-framework \
	ruby-railties ruby-activejob ruby-activerecord ruby-actionmailer ruby-sqlite3 puma

# Older packages put files in /lib and /bin, which are links into /usr on the machine.
mkdir -p root/usr/{bin,sbin,lib,lib64} bin
ln -s usr/{bin,sbin,lib,lib64} root/
for package in apt/archives/*.deb; do
	dpkg-deb --fsys-tarfile "$package" | tar -x -C root --keep-directory-symlink --no-same-owner
done
printf '%s\n' apt/archives/{php-laravel-framework,php*.*-fpm,ruby-activejob,ruby,puma}_*.deb | xargs -n 1 dpkg-deb --show
mv root/usr .
rm -rf apt root

# Debian moves Laravel's default configuration from the place where Laravel reads it.
ln -s php/Illuminate/config usr/share/config

# PHP gets Debian's default settings, and the extensions that Laravel and the test application need.
mkdir usr/php.d
cp usr/lib/php/*/php.ini-production usr/php.d/defaults.ini
printf 'extension=%s\n' pdo pdo_sqlite ctype curl dom iconv intl mbstring posix tokenizer >usr/php.d/extensions.ini
echo zend_extension=opcache >>usr/php.d/extensions.ini

# wrap NAME PROGRAM... writes bin/NAME. The program keeps the wrapper's process id, so signals reach it.
wrap() {
	cat >"bin/$1" <<-WRAPPER
		#!/bin/sh
		export PHP_INI_SCAN_DIR="/usr/php.d:\${PHP_INI_SCAN_DIR:-/usr/php.d/none}"
		[ "\$(id -u)" = 0 ] || rootless='--map-current-user --keep-caps'
		exec unshare --mount \${rootless:-} sh -c 'mount --bind "\${0%/*}/../usr" /usr && exec "\$@"' "\$0" ${*:2} "\$@"
	WRAPPER
	chmod +x "bin/$1"
}
wrap php /"$(echo usr/bin/php[0-9]*)"
wrap php-fpm /"$(echo usr/sbin/php-fpm[0-9]*)"
wrap ruby /usr/bin/ruby
wrap puma /usr/bin/ruby /usr/bin/puma
