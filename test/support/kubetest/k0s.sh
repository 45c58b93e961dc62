#!/bin/sh
# Stands in for the worker of k0s 1.34, and fails as it does: it merges the drop-ins when it
# starts, respawns a containerd that exits, starts the kubelet only once containerd answers, and
# otherwise stays active for 100 s before it gives up.
set -u

log() {
	printf 'time="%s" level=%s msg="%s" component=containerd%s\n' "$(date '+%F %T')" "$1" "$2" "${3:-}"
}

supervise_containerd() {
	while :; do
		containerd -c /run/k0s.toml 2>&1 | sed -u 's/"/\\"/g; s/.*/level=info msg="&" component=containerd stream=stderr/'
		log warning 'Failed to wait for process'
		log info 'respawning in 5s'
		log info 'Started to wait'
		sleep 5
	done
}

supervise_kubelet() {
	while :; do
		kubelet --config /var/lib/kubelet/config.yaml --kubeconfig /etc/kubernetes/kubelet.conf
		sleep 5
	done
}

# children prints the descendants of a process. Shims have detached, so pods survive.
children() {
	for pid in $(pgrep -P "$1"); do
		echo "$pid"
		children "$pid"
	done
}

stop() {
	pids=$(children $$)
	# shellcheck disable=SC2086 # a list
	kill $pids 2>/dev/null
	for pid in $pids; do
		while kill -0 "$pid" 2>/dev/null && ! grep -qs '^State:.Z' "/proc/$pid/status"; do sleep 0.1; done
	done
	exit "$1"
}

trap 'stop 0' TERM

{
	cat /etc/containerd/config.toml
	grep -hsv ^version /etc/k0s/containerd.d/*.toml
} >/run/k0s.toml

supervise_containerd &

deadline=$(($(date +%s) + 100))
until ctr --connect-timeout 1s plugins ls 2>/dev/null | grep -q ' cri .* ok'; do
	if [ "$(date +%s)" -ge "$deadline" ]; then
		echo 'Error: failed to start worker components: failed to ping containerd'
		stop 1
	fi
	sleep 0.5
done

supervise_kubelet &
wait
