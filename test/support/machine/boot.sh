# PID 1 of a test host until it becomes systemd. It runs in new namespaces and sets up
# the mounts of a container manager, see systemd's CONTAINER_INTERFACE. Package machine
# sets the upper-case variables.
mount --make-rprivate /
mount -t overlay -o "$OVERLAY" overlay "$ROOT"
cd "$ROOT" || exit
mount -t proc -o nosuid,nodev,noexec proc proc
# These belong to the whole machine.
mount --bind proc/sys proc/sys
mount --bind proc/sys/net proc/sys/net
mount -o remount,bind,ro,nosuid,nodev,noexec proc/sys
[ ! -e proc/sysrq-trigger ] || mount --bind /dev/null proc/sysrq-trigger
mount -t sysfs -o ro,nosuid,nodev,noexec sysfs sys
[ ! -d sys/module/apparmor ] || mount -t tmpfs -o ro tmpfs sys/module/apparmor
unified=sys/fs/cgroup
if [ -n "$V1_CGROUPS" ]; then
	mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
	while IFS=: read -r _ controllers _; do
		[ -n "$controllers" ] || continue
		mkdir "sys/fs/cgroup/${controllers#name=}"
		mount -t cgroup -o "$controllers" cgroup "sys/fs/cgroup/${controllers#name=}"
	done <proc/1/cgroup
	unified=sys/fs/cgroup/unified
	mkdir $unified
	mount -o remount,bind,ro sys/fs/cgroup
fi
mount -t cgroup2 -o nosuid,nodev,noexec cgroup2 $unified
mount -t tmpfs -o nosuid,nodev,mode=755 tmpfs run
# The kernel's modules and debugging belong to the whole machine too.
mkdir -p run/systemd/system
for unit in systemd-modules-load.service sys-kernel-config.mount sys-kernel-debug.mount sys-kernel-tracing.mount; do
	ln -s /dev/null run/systemd/system/$unit
done
# So does the clock, which timedatectl could otherwise move, even by setting the time zone.
mkdir run/systemd/system/systemd-timedated.service.d
printf '[Service]\nCapabilityBoundingSet=~CAP_SYS_TIME\n' >run/systemd/system/systemd-timedated.service.d/shared-clock.conf
# The host shares the machine's disk, and no test may depend on how full that is. A test that fills a
# disk mounts a small one, for which this threshold is the default.
mkdir run/systemd/system/keel-jail-agent.service.d
printf '[Service]\nEnvironment=KEEL_JAIL_AGENT_LOW_DISK_SPACE=512M\n' >run/systemd/system/keel-jail-agent.service.d/shared-disk.conf
mount -t tmpfs -o nosuid,nodev,mode=1777 tmpfs tmp
mount -t tmpfs -o nosuid,mode=755 tmpfs dev
for d in null zero full random urandom tty; do
	: >dev/$d
	mount --bind /dev/$d dev/$d
done
mkdir dev/pts dev/shm
mount -t devpts -o nosuid,noexec,newinstance,ptmxmode=0666,mode=620,gid=5 devpts dev/pts
mount -t tmpfs -o nosuid,nodev,mode=1777 tmpfs dev/shm
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
ln -s /proc/self/fd/0 dev/stdin
ln -s /proc/self/fd/1 dev/stdout
ln -s /proc/self/fd/2 dev/stderr
if [ "$CONTAINERS" = true ]; then
	# The kubelet insists on writing these machine-wide sysctls. Give it copies.
	for key in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
		cat proc/sys/$key >"$DISK/${key##*/}"
		mount --bind "$DISK/${key##*/}" proc/sys/$key
	done
	ln -s null dev/kmsg
	# A user namespace may only mount proc or sysfs if there is one that nothing covers.
	mkdir -m 700 run/uncovered run/uncovered/proc run/uncovered/sys
	mount -t sysfs -o ro,nosuid,nodev,noexec sysfs run/uncovered/sys
	mount -t proc -o nosuid,nodev,noexec proc run/uncovered/proc
	# An overlay cannot hold another overlay's upper directory.
	for dir in lib/containerd lib/kubelet db/keel; do
		mkdir -p "$DISK/$dir" var/$dir
		mount --bind "$DISK/$dir" var/$dir
	done
fi
echo "$NAME" >etc/hostname
hostname "$NAME"
mkdir -p run/host-old
pivot_root . run/host-old
umount -l /run/host-old
rmdir /run/host-old
mount --make-rshared /
exec /usr/bin/env -i container=other PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin /lib/systemd/systemd --log-target=console --show-status=no
