#!/bin/sh
# Creates CACHE/PACKAGE: Debian's package of that name, unpacked and not installed, so that
# no service of it ever starts. Installs the libraries that it needs. Does nothing if
# the directory is up to date.
#
# Usage: unpack.sh CACHE PACKAGE
set -eu
cache=$1
package=$2
dir=$cache/$package
sum=$(cksum <"$0" | tr ' ' -)
mkdir -p "$cache"
exec 9>"$dir.lock"
flock 9
[ "$(cat "$dir/.complete" 2>/dev/null)" != "$sum" ] || exit 0

# Build in a temporary directory, so that an interrupted build is never used.
temp=$dir.tmp
rm -rf "$temp"
trap 'rm -rf "$temp"' EXIT
mkdir "$temp"
(
	cd "$temp"
	fetch() { apt-get -qq -o APT::Sandbox::User=root download "$package"; }
	fetch || { apt-get -q -o DPkg::Lock::Timeout=300 update && fetch; }
	missing=
	for p in $(dpkg-deb -f "$package"_*.deb Depends | tr ',' '\n' | sed -n '/libjs-/d; s/^ *\(lib[^ ]*\).*/\1/p'); do
		dpkg-query -W -f '${db:Status-Status}\n' "$p" 2>/dev/null | grep -qx installed || missing="$missing $p"
	done
	if [ -n "$missing" ]; then
		DEBIAN_FRONTEND=noninteractive apt-get -q -y -o DPkg::Lock::Timeout=300 \
			install --no-install-recommends $missing </dev/null
	fi
	dpkg-deb -x "$package"_*.deb .
	rm "$package"_*.deb
)
echo "$sum" >"$temp/.complete"
rm -rf "$dir"
mv "$temp" "$dir"
echo "built $dir"
