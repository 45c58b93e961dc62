#!/bin/sh
# Writes the man pages, completions and units of the deb and rpm packages to DIR.
#
# Usage: package-files.sh DIR
set -eu
go run ./tools/gendocs "$1"
gzip -9n "$1"/man/*.1
mkdir "$1/systemd"
for unit in deploy/systemd/*; do
	sed 's|/usr/local/bin/keel|/usr/bin/keel|g' "$unit" >"$1/systemd/${unit##*/}"
done
