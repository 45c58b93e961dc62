#!/bin/sh
# Says what to install if Go is missing or too old, or if git is missing. The Makefile runs this
# script before anything else, so that its advice is the first output.
#
# Usage: prerequisites.sh GO
set -eu
go=$1
needed=$(sed -n 's/^go //p' go.mod)

if ! command -v "$go" >/dev/null; then
	echo "make: $go is not in PATH. Install Go $needed or later from https://go.dev/dl." >&2
	echo "If Go is installed already, add it to PATH: export PATH=/usr/local/go/bin:\$PATH" >&2
	exit 1
fi

# An older Go may be able to download the version that go.mod names, so try it before refusing it.
if ! error=$("$go" list -m 2>&1); then
	installed=$(GOTOOLCHAIN=local "$go" version | sed 's/^go version go\([0-9.]*\).*/\1/')
	older=$(printf '%s\n' "$installed" "$needed" | sort -t . -k 1,1n -k 2,2n -k 3,3n | head -n 1)

	if [ "$older" != "$needed" ]; then
		echo "make: Keel needs Go $needed or later, but $go is Go $installed." >&2
		echo "Install a newer Go from https://go.dev/dl, and put it first in PATH: export PATH=/usr/local/go/bin:\$PATH" >&2
	fi

	printf '%s\n' "$error" >&2
	exit 1
fi

# Keel builds without git, so this is only a note. A nested make does not repeat it.
if ! command -v git >/dev/null && [ "${MAKELEVEL:-1}" -le 1 ]; then
	echo 'make: git is not in PATH, so keel will report its version as unknown.' >&2
	echo 'To change that, install git: apt-get install git' >&2
fi
