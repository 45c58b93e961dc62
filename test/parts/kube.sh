#!/bin/sh
# Provides the Kubernetes binaries for tests in CACHE/kube-KEY. It builds the tools that
# test/kube/go.mod lists, and unpacks etcd from Debian's package without installing its
# service. KEY is a hash of this script and the pinned modules. The script does nothing
# if that directory exists.
#
# Usage: kube.sh CACHE
set -eu
cache=$1
here=$(cd "$(dirname "$0")" && pwd)
modules=$here/../kube

# package parts computes the same.
key=$(cat "$here/kube.sh" "$modules/go.mod" "$modules/go.sum" | sha256sum | cut -c 1-16)
mkdir -p "$cache"
cache=$(cd "$cache" && pwd)
dir=$cache/kube-$key
[ ! -e "$dir" ] || exit 0
exec 9>"$cache/kube.lock"
flock 9
[ ! -e "$dir" ] || exit 0

# Build in a temporary directory, so that an interrupted build is never used.
rm -rf "$cache"/kube-*.tmp
temp=$(mktemp -d "$cache/kube-$key.XXXXXX.tmp")
trap 'rm -rf "$temp"' EXIT
chmod 755 "$temp"

mkdir "$temp/deb"
(
	cd "$temp/deb"
	fetch() { apt-get -qq -o APT::Sandbox::User=root download etcd-server; }
	fetch || { apt-get -q -o DPkg::Lock::Timeout=300 update && fetch; }
	dpkg-deb -x etcd-server_*.deb .
)
mv "$temp/deb/usr/bin/etcd" "$temp/etcd"
rm -rf "$temp/deb"

# Without the stamps the server reports v0.0.0-master.
cd "$modules"
export GOWORK=off CGO_ENABLED=0
version=$(go list -m -f '{{.Version}}' k8s.io/kubernetes)
minor=${version#v*.}
stamps=
for p in k8s.io/component-base/version k8s.io/client-go/pkg/version; do
	stamps="$stamps -X $p.gitVersion=$version -X $p.gitMajor=1 -X $p.gitMinor=${minor%%.*}"
done
echo "building Kubernetes $version; the first time takes minutes"
go build -trimpath -buildvcs=false -ldflags "-s -w$stamps" -o "$temp/" tool
mv "$temp" "$dir"
echo "built $dir"
