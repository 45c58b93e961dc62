#!/bin/sh
# A removal stops and disables the services. Jails keep running, and all state stays.
set -eu
# An upgrade runs this script too, with "upgrade" (dpkg) or 1 (rpm).
[ "$1" = remove ] || [ "$1" = 0 ] || exit 0
command -v systemctl >/dev/null || exit 0

set -- keel-node-agent.service keel-jail-agent.service keel-controlplane.service keel-spec-apply.service keel-spec-check.timer \
	keel-alert.timer keel-upgrade.timer
systemctl disable "$@" keel-update@.timer || true
if [ -d /run/systemd/system ]; then
	systemctl stop 'keel-update@*.timer' "$@" || true
fi
