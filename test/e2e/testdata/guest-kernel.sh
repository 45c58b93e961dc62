#!/bin/sh
# Runs in a QEMU guest on each boot; see TestGuest_kernelSettings.

# declare_config NAME TYPE PARAMS
declare_config() {
	echo "{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: $1}, spec: {type: $2, params: {$3}}}" >"configs/$1.yaml"
}

if [ -d configs ]; then
	# Everything took effect at boot, without Keel.
	test "$(sysctl -n vm.swappiness kernel.kexec_load_disabled kernel.yama.ptrace_scope | xargs)" = '7 0 1'
	test "$(cat /sys/module/nbd/parameters/nbds_max /sys/module/loop/parameters/max_part | xargs)" = '3 7'
	test ! -e /sys/module/cuse
	if modprobe cuse; then exit 1; fi
	systemctl is-active systemd-sysctl.service
	keel diff -f configs
	exit
fi

mkdir configs
modprobe -a cuse loop
exec 3</dev/cuse
sysctl kernel.kexec_load_disabled=1 kernel.yama.ptrace_scope=3
declare_config swappiness sysctl 'key: vm.swappiness, value: "7"'
declare_config nbd kmod 'module: nbd, parameters: nbds_max=3'
declare_config kexec sysctl 'key: kernel.kexec_load_disabled, value: "0"'
declare_config ptrace sysctl 'key: kernel.yama.ptrace_scope, value: "1"'
declare_config cuse kmod 'module: cuse, ensure: absent'
declare_config loop kmod 'module: loop, parameters: max_part=7'
declare_config dummy kmod 'module: dummy, parameters: numdummies=2'
if keel apply -f configs >output; then exit 1; fi
cat output
for name in kexec ptrace cuse loop; do
	grep " $name: .*reboot required" output
done
grep 'dummy: .*/modprobe.d/systemd.conf overrides' output
test "$(sysctl -n vm.swappiness) $(cat /sys/module/nbd/parameters/nbds_max)" = '7 3'
rm configs/dummy.yaml
sync
reboot -ff
