#!/bin/sh
# The operator's job: it takes a recursive snapshot, holds it, and sends it on. "stop" removes all traces.
set -eu

forget() {
	zfs release -r job "zroot/keel@job-$1"
	zfs destroy -r "zroot/keel@job-$1"
}

last=$(cat /root/job 2>/dev/null || echo 0)

if [ "${1:-}" = stop ]; then
	for number in $(zfs list -H -o name -t snapshot zroot/keel | sed -n 's/.*@job-//p'); do
		forget "$number"
	done

	rm -f /root/job
	[ "$last" = 0 ] || zfs destroy -R zroot/replicas/keel
	exit
fi

next=$((last + 1))
zfs snapshot -r "zroot/keel@job-$next"
zfs hold -r job "zroot/keel@job-$next"

[ "$last" = 0 ] || set -- -I "@job-$last"
zfs send -Rw "$@" "zroot/keel@job-$next" | zfs receive -Fu -x mountpoint zroot/replicas/keel
echo "$next" >/root/job
fsync /root/job # a power cut may follow

for volume in $(zfs list -H -o name -d 1 zroot/keel/volumes); do
	zfs list "zroot/replicas/${volume#zroot/}@job-$next" >/dev/null
done

[ "$last" = 0 ] || forget "$last"
