#!/bin/sh
# Makes a new host look like one that was in use before Keel came.
set -eu

echo 'the key of the tests' >/root/pool.key
zfs create -o encryption=on -o keyformat=passphrase -o keylocation=file:///root/pool.key -o pbkdf2iters=100000 \
	-o mountpoint=/zroot/keel zroot/keel
zfs create -o mountpoint=none zroot/replicas
sysrc zfskeys_enable=YES

# pf starts with the next boot. The high ports are those of a cluster.
cat >/etc/pf.conf <<'END'
block in all
pass on lo0
pass out
pass in proto tcp to port { 22, 80, 7620:7627 }
pass in proto udp to port 7621
END
sysrc pf_enable=YES

# At its first start, it takes the name servers out of resolv.conf, and forwards to them.
sysrc local_unbound_enable=YES
