#!/bin/sh
# Builds the Keel that the upgrade tests start from, in CACHE/earlier-keel: its binary keel, its image.tar, and
# its directories deploy and tools. The checkout must have its history.
#
# Usage: earlier.sh CACHE
set -eu

# The first commit whose stored formats have versions. After a release, this is the tag of that release.
commit=9dd60ba04eab1c0843b2bf9a7dc1c5bf207d3a73

target=$1/earlier-keel
[ "$(cat "$target/.complete" 2>/dev/null)" != $commit ] || exit 0

cd "$(dirname "$0")/../.."
if ! git -c safe.directory='*' cat-file -e "$commit^{commit}" 2>/dev/null; then
	echo "the upgrade tests need the commit $commit: run git fetch --unshallow" >&2
	exit 1
fi

source=$(mktemp -d)
trap 'rm -rf "$source"' EXIT

git -c safe.directory='*' archive $commit | tar -x -C "$source"
make -C "$source" build image VERSION=v0.9.0 IMAGE_FILE=image.tar IMAGE_ARCH="$(go env GOARCH)" >&2

rm -rf "$target"
mkdir -p "$target"
mv "$source/bin/keel" "$source/image.tar" "$source/deploy" "$source/tools" "$target"
echo $commit >"$target/.complete"
