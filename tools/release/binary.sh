#!/bin/sh
# Gives a binary its release name in dist, and packages it if it is for FreeBSD.
#
# Usage: binary.sh BINARY VERSION OS ARCH
set -eu
name=dist/keel-$3-$4
cp "$1" "$name"
if [ "$3" = freebsd ]; then
	go run ./tools/freebsdpkg -version "$2" -time "$SOURCE_DATE_EPOCH" "$1" >"$name.pkg"
fi
