#!/bin/sh
# Administers a simulated cluster in the current directory. Its caller ends the daemons.
set -eux
echo '{jail-agent: {metrics-addr: "0", health-addr: "0"}, controlplane: {metrics-addr: "0", health-addr: "0"}}' >keel.yaml
export KEEL_CONFIG="$PWD/keel.yaml" KEEL_CONTEXT=cp/operator.json
await() { until eval "$1" >/dev/null 2>&1; do sleep 0.2; done 2>/dev/null; }
fails() { # fails TEXT COMMAND...
	text=$1
	shift
	if "$@" >out 2>&1; then exit 1; fi
	cat out
	grep -q "$text" out
}
on_a() { env -u KEEL_CONTEXT KEEL_SOCKET=a/socket/agent keel "$@"; }
spec='image: base/app, command: [/app], resources: {cpu: 0.1, memory: 8M}, restartPolicy: Always'
jail() { echo "{apiVersion: keel/v1, kind: Jail, metadata: {name: $1}, spec: {$spec, ${2:-}}}" >"$1.yaml"; }
jail db 'volumes: [{name: data, mountPath: /data, size: 1M}]'
jail local
jail late
echo "{apiVersion: keel/v1, kind: Service, metadata: {name: web}, spec: {replicas: 2, port: 80, minReadySeconds: 0, template: {$spec}}}" >web.yaml

keel controlplane --state-dir cp --addr 127.0.76.21:0 --heartbeat-interval 100ms >join.txt &
controlplane=$!
await 'grep token join.txt'
server=$(awk '/--join/ {print $4}' join.txt) token=$(keel cluster token)
grep -q -e '--token TOKEN$' join.txt # a log gets no token
for node in a b; do
	keel jail-agent --driver memory --state-dir $node --socket $node/socket/agent --node-id $node --min-ready 0s \
		--advertise-addr 127.0.0.1:0 --join "$server" --token "$token" &
	await "test -S $node/socket/agent"
	keel jail-agent memory image base/app --state-dir $node
	token=$(keel cluster token)
done

fails drift keel diff -f web.yaml
keel apply -f web.yaml --dry-run | grep would
echo '{apiVersion: keel/v1, kind: Ingress, metadata: {name: site}, spec: {host: example.com, backend: {service: web, port: 80}, tls: {email: a@example.com}}}' >site.yaml
fails 'no service "web"' keel apply -f site.yaml --dry-run
keel apply -f site.yaml -f web.yaml --dry-run
sed s/80/81/ site.yaml | fails 'port 80, not 81' keel apply -f - -f web.yaml --dry-run
keel apply -f db.yaml --node a --wait
keel apply -f web.yaml --wait
keel diff -f web.yaml -f db.yaml
keel apply -f db.yaml | grep unchanged
keel logs db | grep started
keel logs service/web | grep '^.web-1. .*started'
keel exec service/web -- /connect web:80 </dev/null | grep '^10.78'
fails 'no service' keel exec service/other -- /connect web:80
keel restart db --wait | grep changed
keel rollout restart service/web
keel rollout status service/web | grep 'complete: revision 2'
keel rollout undo service/web
fails 'run keel rollout restart service/web' keel restart service/web
keel rollout restart service/web
keel rollout status service/web
keel rollout history service/web | grep '^4 (current) .* Complete'
keel get events web | grep 'UpdateStarted.*revision 3: a return to revision 1'
keel cluster token --node a >/dev/null
test "$(for _ in 1 2; do on_a exec db -- /connect web:80 </dev/null; done | sort -u | grep -c '^10.78')" = 2
fails 'no such host' on_a exec db -- /connect other:80 </dev/null
on_a apply -f local.yaml
fails 'another owner' on_a apply -f db.yaml
fails 'belongs to the cluster' keel delete jail/db --socket a/socket/agent
fails together keel get jails --socket a/socket/agent --context-file "$KEEL_CONTEXT"
fails 'in use' keel volume rm data --yes
await 'keel get nodes -o wide | grep local'
fails 'cannot move: db, local' keel cluster drain a
keel delete jail/db
fails 'its volume is on a' keel apply -f db.yaml
keel volume rm data --yes
keel apply -f db.yaml --wait
keel get volumes | grep 'data  *b'
keel cluster uncordon a
jail web
keel apply -f web.yaml --wait
fails ambiguous keel delete web
keel delete jail/web
keel delete web | grep service/web

token=$(keel cluster token --role operator)
keel delete token "$(keel get tokens | awk '/operator/ {print $1}')"
fails invalid keel cluster login eve --context-file eve.json --join "$server" --token "$token"

# The same documents on one host and in the cluster. The Secret is applied first, wherever it stands.
secret() { echo "{apiVersion: keel/v1, kind: Secret, metadata: {name: till}, stringData: {$1}}" >secret.yaml; }
jail till 'env: [{name: A, valueFrom: {secretKeyRef: {name: till, key: password}}}, {name: B, value: ""}]'
for keel in on_a keel; do
	secret 'password: first-hunter2'
	fails 'secret till does not exist' $keel apply -f till.yaml --dry-run
	fails 'secret till does not exist' $keel apply -f till.yaml
	$keel apply -f till.yaml -f secret.yaml --dry-run
	$keel apply -f till.yaml -f secret.yaml --wait
	$keel diff -f till.yaml -f secret.yaml
	secret 'password: second-hunter2'
	fails 'another value' $keel diff -f secret.yaml
	if grep hunter2 out; then exit 1; fi
	$keel apply -f secret.yaml --wait -o json | grep 'update jail/till'
	$keel diff -f till.yaml -f secret.yaml
	$keel get secrets | grep '^till  *password  *jail/till'
	fails 'in use' $keel delete secret till
	sed s,keel/v1,v1, secret.yaml | fails 'does not support delete' $keel delete -f -
	$keel delete -f secret.yaml -f till.yaml --wait
done
keel cluster label a disk=ssd zone=1
keel cluster label a zone- | grep changed
keel get nodes a -o wide | grep ' disk=ssd '

keel cluster login bob --context-file bob.json --join "$server" --token "$(keel cluster token --role viewer)"
keel get jails --node b --context-file bob.json | grep ^db
keel get jails --node a --context-file bob.json >list
if grep ^local list; then exit 1; fi # that jail belongs to the host, not to the cluster
fails 'may not' keel delete jail/db --context-file bob.json
fails 'may not' keel exec db --context-file bob.json -- /connect web:80
fails 'may not' keel cluster label a disk=hdd --context-file bob.json
fails 'may not' keel restart db --context-file bob.json
keel get identities bob -o yaml | grep -A 1 ^creators: | grep admin-
keel cluster revoke bob
fails revoked keel get nodes --context-file bob.json

fails 'as root on the host' keel cluster export snapshot --state-dir laptop
keel cluster export snapshot --state-dir cp
keel get members | grep Leader
keel apply -f late.yaml --node a --wait
kill $controlplane
wait $controlplane
fails 'not empty' keel cluster import snapshot --state-dir cp
head -c -4 snapshot >partial
fails 'unexpected EOF' keel cluster import partial --state-dir restored
echo 'controlplane: {state-dir: restored}' >restored.yaml
keel cluster import snapshot --config restored.yaml | grep restored/cluster.db
keel controlplane --state-dir restored --addr "$server" --heartbeat-interval 100ms &
await 'keel get nodes a | grep AwaitingApproval'
on_a get jail/late
keel cluster approve a
await '! on_a get jail/late'
on_a delete local
keel apply -f db.yaml --wait | grep unchanged
