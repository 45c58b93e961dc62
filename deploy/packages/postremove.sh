#!/bin/sh
# Even a purge keeps /etc/keel and Keel's state, which includes the volumes of jails.
set -eu
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi
