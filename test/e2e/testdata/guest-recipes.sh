#!/bin/sh
# Runs in a QEMU guest on each boot; see TestSoakGuestRecipes.

apply() { keel apply --skip-rollout --stability-window 0s "$@"; }
fails() { if "$@"; then return 1; fi; }

check_kernel() {
	test -z "$(swapon --show)"
	test "$(sysctl -n net.bridge.bridge-nf-call-iptables net.ipv4.ip_forward | xargs)" = '1 1'
	grep overlay /proc/filesystems
	conntrack --count
	fails setpriv --reuid 65534 dmesg
	test "$(su - -c 'umask; ulimit -Hc' | xargs)" = '0027 0'
	fails modprobe tipc
	cp /bin/true /dev/shm
	fails /dev/shm/true
	test "$(cat '/srv/my data/file')" = kept
}

if [ -d configs ]; then
	# Everything took effect at boot, without Keel.
	while systemctl list-jobs | grep iscsid; do sleep 1; done
	check_kernel
	test "$(apply -f configs | grep -c ^unchanged)" = 4

	tgtd
	until tgtadm --mode target --op new --tid 1 --targetname iqn.2026-01.test:disk; do sleep 1; done
	truncate -s 8M /lun
	mkfs.ext2 -q -L remote /lun
	tgtadm --mode logicalunit --op new --tid 1 --lun 1 --backing-store /lun
	tgtadm --mode target --op bind --tid 1 --initiator-address ALL
	modprobe sd_mod
	iscsiadm --mode discovery --type sendtargets --portal 127.0.0.1 --login
	until [ -b /dev/sda ]; do sleep 1; done

	echo '/opt/debs 127.0.0.1(ro,fsid=0,no_subtree_check)' >/etc/exports
	systemctl start nfs-server
	apply -f - <<END
{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: remote}, spec: {resources: [
  {type: mount, params: {path: /srv/nfs, source: "127.0.0.1:/", fstype: nfs, options: ro}},
  {type: mount, params: {path: /srv/iscsi, source: LABEL=remote, fstype: ext4, options: nofail}}]}}
END
	test -f /srv/nfs/Packages
	test -d /srv/iscsi/lost+found
	umount /srv/nfs
	exit
fi

echo 'deb [trusted=yes] file:/opt/debs ./' >/etc/apt/sources.list
mkdir configs
cp recipes/kubeadm-node.yaml recipes/os-hardening.yaml recipes/storage-clients.yaml configs
cat >configs/data.yaml <<END
{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: data}, spec: {resources: [
  {type: kmod, params: {module: loop}},
  {type: command, params: {creates: /disk, command: mkfs.ext4 -q /disk 8M}},
  {type: mount, params: {path: /srv/my data, source: /disk, fstype: ext4, options: "loop,nodev"}},
  {type: file, params: {path: /srv/my data/file, content: kept}}]}}
END
apply -f - <<END
{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: swap}, spec: {resources: [
  {type: command, params: {creates: /swap file, command: "fallocate -l 4M /new; chmod 600 /new; mkswap /new; mv /new '/swap file'"}},
  {type: swap, params: {path: /swap file}}]}}
END
swapoff -a
swapon -a
swapon --show | grep 'swap file'

# A failed update restores modules, a module's sysctl, and swap with its priority.
swapoff -a
swapon --priority 7 '/swap file'
modprobe dccp
fallocate -l 4M '/more swap'
mkswap '/more swap'
mkdir failing
cat >failing/undo.yaml <<END
{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: undo}, spec: {rollout: {unhealthySeconds: 300}, resources: [
  {type: kmod, params: {module: dccp, ensure: absent}},
  {type: kmod, params: {module: br_netfilter}},
  {type: sysctl, params: {key: net.bridge.bridge-nf-call-iptables, value: "0"}},
  {type: swap, params: {path: /swap file, ensure: absent}},
  {type: swap, params: {path: /more swap}},
  {name: last, type: command, params: {command: "false", creates: /never, undo: "true"}}]}}
END
keel node-agent --source dir --config-dir failing --host-root / --once 2>&1 | tee output
grep 'undo: rolled back: apply last' output
test "$(swapon --show=NAME,PRIO --noheadings | xargs)" = '/swap file 7'
grep ^dccp /proc/modules
fails grep ^br_netfilter /proc/modules

apply -f configs
check_kernel
sync
reboot -ff
