#!/bin/sh
# Shows Keel managing a copy of an example root with NodeConfigs in a directory, and the
# jails of a simulated host. It does not change this machine. It needs bin/keel, or another binary in the directory
# $KEEL_BIN. It runs as any user and without a network. A test compares its output with
# the docs.
set -eu
umask 022 # the output shows the modes of files
top=$(cd "$(dirname "$0")/../.." && pwd)
PATH=${KEEL_BIN:-$top/bin}:$PATH

scratch=$(mktemp -d)
agent=
trap '[ -z "$agent" ] || { kill $agent || :; wait; } 2>/dev/null; rm -rf "$scratch"' EXIT
cd "$scratch"
cp -R "$top/test/fixtures/roots/debian" root
cp -R "$top/docs/examples/nodeconfigs" nodeconfigs
cp "$top/docs/examples/jails/web.yaml" .
chmod -R u=rwX,go=rX .

# Ignore this machine's settings. The log repeats the output, so show only warnings.
cat >keel.yaml <<'EOF'
node-agent: {log-level: warn}
jail-agent: {log-level: warn, node-id: demo, min-ready: 0s, metrics-addr: "0", health-addr: "0"}
controlplane: {log-level: error, metrics-addr: "0", health-addr: "0"}
EOF
export KEEL_CONFIG="$scratch/keel.yaml"

say() { printf '\n# %s\n' "$*"; }
show() {
	printf '$ %s\n' "$*"
	"$@"
}
pass() {
	show keel node-agent --source=dir --config-dir nodeconfigs --state-dir state --host-root root --once
}
check() { # check EXIT COMMAND…: print it, and check its exit code
	want=$1
	shift
	got=0
	show "$@" || got=$?
	echo "exit $got"
	[ "$got" = "$want" ] || { echo "want exit $want" >&2; exit 1; }
}

say "nodeconfigs declares five settings, which root does not have yet. Pass 1:"
pass

say "Pass 2 finds nothing to change:"
pass

say "Somebody edits a file by hand. keel diff finds it:"
file=root/etc/motd
echo "\$ echo 'Out of order' >$file"
echo 'Out of order' >"$file"
check 14 keel diff -f nodeconfigs/motd.yaml --root root

say "Pass 3 fixes it:"
pass
check 0 keel diff -f nodeconfigs/motd.yaml --root root

say "An appliance is described by one instance spec. A fresh image has no FQDN yet:"
mkdir -p appliance/etc
echo blog >appliance/etc/hostname
echo '127.0.1.1 blog' >appliance/etc/hosts
echo '{version: 1, instance: {hostname: blog, fqdn: blog.example.org}}' >blog.yaml
export KEEL_SPEC=blog.yaml
fqdn() { check "$1" keel diff --root appliance >diff.txt && sed "/: not declared/d; s,$(pwd -P)/,,; s,$PWD/,," diff.txt; }
fqdn 13
show keel spec apply --system-only --root appliance
fqdn 0

say "A manual edit is drift. The dry run shows the correction, and apply makes it:"
echo "\$ echo '127.0.1.1 shop.example.org blog' >appliance/etc/hosts"
echo '127.0.1.1 shop.example.org blog' >appliance/etc/hosts
fqdn 14
show keel spec apply --system-only --root appliance --dry-run
show keel spec apply --system-only --root appliance
fqdn 0

say "The last apply can be undone:"
show keel undo --root appliance
show cat appliance/etc/hosts

say "Jails are declared too. An agent manages those of a host, here of a simulated one with one image:"
export KEEL_SOCKET=run/agent.sock
echo "\$ keel jail-agent --driver memory --state-dir jails --socket run/agent.sock &"
keel jail-agent --driver memory --state-dir jails --socket run/agent.sock &
agent=$!
until [ -S run/agent.sock ] || ! kill -0 "$agent" 2>/dev/null; do sleep 0.1; done
show keel jail-agent memory image base/15.0-web --state-dir jails
show keel apply -f web.yaml

say "Its command crashes, and the agent starts it again:"
show keel jail-agent memory crash web --state-dir jails
for _ in $(seq 300); do # the agent checks every five seconds
	keel get jails web -o yaml | grep -q '^restarts: 1' && break
	sleep 0.1
done
show keel get
show keel logs web

say "A deleted jail leaves its volumes:"
show keel delete jails web
show keel get volumes

say "A control plane schedules services across hosts. Three simulated ones join it:"
export KEEL_CONTEXT=cluster/operator.json
await() {
	for _ in $(seq 300); do
		eval "$1" >/dev/null 2>&1 && return
		sleep 0.2
	done
	echo "timed out: $1" >&2
	exit 1
}
keel controlplane --state-dir cluster --addr 127.0.0.1:0 --heartbeat-interval 200ms --node-timeout 4s >join.txt &
agent="$agent $!"
await 'grep token join.txt'
for node in node-1 node-2 node-3; do
	keel jail-agent --driver memory --state-dir $node --socket $node/socket/agent --node-id $node --log-level error \
		--advertise-addr 127.0.0.1:0 --join "$(awk '/--join/ {print $4}' join.txt)" --token "$(keel cluster token)" &
	agent="$agent $!"
	await "test -S $node/socket/agent"
	keel jail-agent memory image base/15.0-web --state-dir $node
done
for node in node-1 node-2 node-3; do
	await "keel get nodes $node -o yaml | grep base/15.0-web"
done
cat >service.yaml <<'EOF'
apiVersion: keel/v1
kind: Service
metadata: {name: web}
spec:
  replicas: 3
  port: 80
  template: {image: base/15.0-web, command: [/usr/local/sbin/nginx], resources: {cpu: 0.25, memory: 64M}, restartPolicy: Always}
EOF
show keel apply -f service.yaml --wait 2>/dev/null
show keel get jails

say "node-3 fails, and its replica moves:"
kill $!
await 'keel get jails web-2 | grep "node-[12].*true"'
show keel get nodes
show keel get jails
