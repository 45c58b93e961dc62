#!/bin/sh
# Shows a NodeConfig on its way from kubectl apply to the file, the restart and the
# status, and a configuration for Kata Containers, with a real API server and Debian
# hosts booted in namespaces. It runs tests that print each step. It needs root and the files that make parts builds in CACHE.
#
# Usage: cluster.sh CACHE
set -eu
cd "$(dirname "$0")"
if [ "$(id -u)" != 0 ] || [ ! -e "${KUBEBUILDER_ASSETS:-$1/bin}/kube-apiserver" ]; then
	printf '\n# To also see a node managed through a real API server, run make parts run as root on Debian.\n'
	exit 0
fi
printf '\n# Now the agent manages a booted host through a real API server. This takes a few minutes:\n'
out=$(mktemp)
trap 'rm -f "$out"' EXIT
node=TestKube_fromApplyToTheRestartAndTheStatus
kata=TestKata_restarts
if ! go test -count=1 -v -run "^$node\$|^$kata\$/^pods_end_at_its_stop\$|^$kata\$/^controller\$" . >"$out" 2>&1; then
	cat "$out" >&2
	exit 1
fi
show() { sed -n "/^=== RUN   $1\$/,/^--- /p" "$out" | sed -n -E -e 's/^    kube_story_linux_test.go:[0-9]+: //p' -e 's/^    kata_linux_test.go:[0-9]+: //p' -e 's/^        //p'; }
show $node
printf '\n# A configuration for Kata Containers on a node with a stand-in for k0s:\n'
show $kata
