#!/bin/sh
# Installs the packages of debian-packages.txt, which tests need beside Go, as root on Debian.
set -eu
here=$(dirname "$0")

[ "$(id -u)" = 0 ] || { echo "make parts: run it as root" >&2; exit 1; }
command -v apt-get >/dev/null || { echo "make parts: needs Debian; other systems skip the tests that need parts" >&2; exit 1; }

# Only what is missing: a machine that has everything needs no network.
missing=
for p in $(cat "$here/debian-packages.txt"); do
	dpkg-query -W -f '${db:Status-Status}\n' "$p" 2>/dev/null | grep -qx installed || missing="$missing $p"
done
if [ -n "$missing" ]; then
	apt-get -q -o DPkg::Lock::Timeout=300 update
	DEBIAN_FRONTEND=noninteractive apt-get -q -y -o DPkg::Lock::Timeout=300 \
		install --no-install-recommends $missing </dev/null
fi
