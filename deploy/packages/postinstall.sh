#!/bin/sh
# An installation starts nothing. An upgrade restarts the services that are running.
set -eu
[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload || true

# dpkg passes "configure OLD-VERSION", and rpm the number of installed versions.
case $1:${2:-} in
configure:?* | [2-9]:) ;;
*) exit 0 ;;
esac

restart() {
	if [ -x /usr/sbin/policy-rc.d ]; then
		/usr/sbin/policy-rc.d "$1" restart || [ $? = 104 ] || return 0
	fi
	systemctl try-restart "$@" || echo "keel: $1 did not restart: see journalctl -u $1" >&2
}
restart keel-controlplane.service
restart keel-jail-agent.service
# The node agent may be running this upgrade, and would wait for it before it stops.
restart keel-node-agent.service --no-block
