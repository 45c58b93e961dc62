#!/bin/sh
# Runs make test as a newcomer would: as an ordinary user, in a source archive of HEAD, without
# parts. It needs root, who must have run make test before.
#
# Usage: unprivileged.sh [COMMAND...]   to run something else
set -eu

[ $# -gt 0 ] || set -- make test

# The mounts below are in a namespace of their own, and gone before their directory is removed.
if [ -z "${KEEL_UNPRIVILEGED_HOME:-}" ]; then
	home=$(mktemp -d)
	trap 'rm -rf "$home"' EXIT

	KEEL_UNPRIVILEGED_HOME=$home unshare --mount "$0" "$@"
	exit
fi

home=$KEEL_UNPRIVILEGED_HOME
user=nobody
group=$(id -g $user)

as_user() {
	# -count=1, because Go's cache of test results does not record who ran a test.
	setpriv --reuid $user --regid "$group" --clear-groups env -i \
		HOME="$home" PATH="$home/goroot/bin:/usr/local/bin:/usr/bin:/bin" \
		GOCACHE="$home/cache" GOMODCACHE="$home/modules" GOPROXY=off GOFLAGS=-count=1 "$@"
}

(cd "$home" && mkdir keel goroot modules cache upper work)
chown $user "$home" "$home/keel"

# The user reuses what root has downloaded and compiled, but cannot change it.
export CGO_ENABLED=0 GOFLAGS='-trimpath -buildvcs=false'
go list -export -test work >/dev/null
GOWORK=off go -C tools/dev list -export gotest.tools/gotestsum >/dev/null

mount --bind -o ro "$(go env GOROOT)" "$home/goroot"
mount --bind -o ro "$(go env GOMODCACHE)" "$home/modules"
mount -t overlay -o "lowerdir=$(go env GOCACHE),upperdir=$home/upper,workdir=$home/work" overlay "$home/cache"
chown $user "$home/cache" "$home/cache"/*

# The worst of two common umasks: the group may write, as with 002, and no one else read, as with 077.
umask 057

git -c safe.directory='*' archive HEAD | as_user tar -x -C "$home/keel"
cd "$home/keel"
as_user "$@"
