#!/bin/sh
# Uses the services of deploy/freebsd as an operator does, with stand-ins for rc.subr, daemon
# and pwait of FreeBSD. The jails are simulated. It is PID 1 of its own namespaces.
#
# Usage: services.sh STAND-INS RC.D KEEL, where the first two are relative paths
set -eu
stand_ins=$1
services=$2

# The mounts below may hide the checkout, but do not affect relative paths and open files.
exec 3<"$3"

mount --make-rprivate /
mount -t proc none /proc
mount -t tmpfs none /run
mount -t tmpfs none /var
mkdir /run/etc /run/sbin /run/bin /var/db
ln -s /run /var/run
cp "$stand_ins/rc.subr" /run/etc
cp "$stand_ins/daemon" "$stand_ins/pwait" /run/sbin
cat <&3 >/run/bin/keel
exec 3<&-
chmod 755 /run/sbin/* /run/bin/keel
: >/run/etc/rc.conf
mount --bind /run/etc /etc
mount --bind /run/sbin /usr/sbin
mount --bind /run/bin /usr/local/bin

# Each command is printed with its output and its exit status. N is a process ID.
show() {
	echo "\$ $*"
	status=0
	"$@" >/run/output 2>&1 || status=$?
	sed -E '/^Waiting: /d; s/pid([ =])[0-9]+/pid\1N/' /run/output
	[ $status = 0 ] || echo "exit $status"
}
service() { # as service(8) does
	script=$1
	shift
	env -i HOME=/ PATH=/sbin:/bin:/usr/sbin:/usr/bin sh "$services/$script" "$@"
}
wait_until() {
	tries=0
	until "$@" >/run/waiting 2>&1; do
		tries=$((tries + 1))
		[ $tries -lt 1000 ] || { echo "this never happened: $*"; cat /run/waiting /run/*.log; exit 1; }
		sleep 0.05
	done
}
say() { echo "# $*"; }
same() { [ "$1" = "$2" ] || { echo "got $2, want $1"; exit 1; }; }
agents() { grep -las '^/usr/local/bin/keel' /proc/[0-9]*/cmdline | cut -d / -f 3; }
started() { keel get web -o yaml | grep startedAt; }
PATH=$PATH:/usr/local/bin

show service keel_jail_agent start
cat >/etc/rc.conf <<END
keel_jail_agent_enable=YES
keel_jail_agent_driver=memory
keel_jail_agent_pool=tank
keel_jail_agent_min_ready=1s
keel_jail_agent_metrics_addr=0
keel_jail_agent_health_addr=0
keel_controlplane_backend=kubernetes
keel_controlplane_kubeconfig=/nowhere
END
show service keel_jail_agent status
show service keel_jail_agent start
wait_until keel get jails
show service keel_jail_agent start
show service keel_jail_agent status

keel jail-agent memory image base/x --pool tank
cat >/run/web.yaml <<END
apiVersion: keel/v1
kind: Jail
metadata: {name: web}
spec:
  image: base/x
  command: [/bin/sleep, 1d]
  network: {vnet: true, bridge: keel0, address: 10.0.131.20/24}
  resources: {cpu: 1, memory: 64M}
  restartPolicy: Always
END
show keel apply -f /run/web.yaml --wait
jail=$(started)
daemon=$(cat /run/keel_jail_agent.pid)

say "the agent is killed"
agent=$(agents)
kill -9 "$agent"
wait_until keel get web
[ "$(agents)" != "$agent" ]
same "$daemon" "$(cat /run/keel_jail_agent.pid)"
same "$jail" "$(started)"

show service keel_jail_agent restart
wait_until keel get web
[ "$(cat /run/keel_jail_agent.pid)" != "$daemon" ]
same "$jail" "$(started)"

say "the host shuts down"
rc_shutdown=reboot sh "$services/keel_jail_agent" stop
show service keel_jail_agent start
wait_until keel apply -f /run/web.yaml --wait
[ "$jail" != "$(started)" ]

show service keel_jail_agent stop
same "" "$(agents)$(cat /run/keel_jail_agent.pid 2>/dev/null)"
show service keel_jail_agent stop
show service keel_jail_agent status

say "a service that fails at once, and is stopped while daemon waits to start it again"
show service keel_controlplane onestart
wait_until test -e /run/keel_controlplane.waits
show service keel_controlplane stop
same "" "$(agents)$(cat /run/keel_controlplane.pid 2>/dev/null)"
